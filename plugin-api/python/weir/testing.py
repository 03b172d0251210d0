"""Runs extensions in unit tests, without a component or a server. Exceptions reach the test."""

import json
import os
import re
import time
from collections.abc import Iterable, Mapping
from typing import Any, Self, TypedDict, Unpack

from . import _table
from ._filter import Filter, Reading, Verdict, to_verdict
from ._lister import Lister, Mode, Request, TopicSet
from ._message import PATH_TYPES, SCHEMA_FIELDS, Message, Schema, Slot
from ._sample_paths import cell_at
from ._transform import Changes, Transform, to_changes

__all__ = ["MessageValues", "apply", "evaluate", "list_topics", "put_table"]

# The local time zone of every extension.
if hasattr(time, "tzset"):
    os.environ["TZ"] = "UTC"
    time.tzset()


class MessageValues(TypedDict, total=False):
    """The content of a test message. What is left out is missing, except that the payload is empty."""

    properties: Mapping[str, str]
    subscription_properties: Mapping[str, str]
    consumer_properties: Mapping[str, str]
    payload: object
    """Bytes, text, or any other value, which is written as JSON."""
    decoded_payload: object
    """Any value that JSON can hold, in which paths are found. By default it is the payload, read as JSON."""
    decoded_key: object
    """Likewise. By default it is the key."""
    schema: Schema
    key: str
    ordering_key: bytes
    topic: str
    producer: str
    publish_time: int
    event_time: int
    sequence_id: int
    subscription: str
    consumer: str
    role: str
    redelivery_count: int
    rocketmq_message_id: str
    rocketmq_queue: int
    rocketmq_offset: int
    replicated_from: str
    deliver_at_time: int


def evaluate(filter: Filter, config: object = None, **values: Unpack[MessageValues]) -> Verdict:
    """Returns the verdict on one message. `config` is an instance of the filter's dataclass."""
    return to_verdict(_call(filter, config, values))


def apply(transform: Transform, config: object = None, **values: Unpack[MessageValues]) -> Changes:
    """Returns a transform's changes to one message."""
    return to_changes(_call(transform, config, values))


def _call(extension: Reading, config: object, values: MessageValues) -> object:
    if unknown := values.keys() - MessageValues.__optional_keys__:
        raise TypeError(f"a message has no {', '.join(sorted(unknown))}")
    config = extension.config_type.convert({}) if config is None else config
    payload = _to_bytes(values.get("payload", b""))
    cells: dict[str, Any] = {**values, "payload": payload}
    is_decoded = "decoded_payload" in values
    cells["decoded_payload"] = (
        json.dumps(values["decoded_payload"]) if is_decoded else payload.decode(errors="replace")
    )
    if is_decoded or "payload" not in values:
        cells["document"] = json.dumps(values.get("decoded_payload")).encode()
    cells["decoded_key"] = json.dumps(values.get("decoded_key", values.get("key")))
    if "schema" in values:
        cells.update(zip(SCHEMA_FIELDS, values["schema"], strict=True))
    message = Message([(slot, [_cell(slot, cells)]) for slot in extension.slots(config)], lambda _: payload)
    return extension.function(message) if config is None else extension.function(message, config)


def _to_bytes(payload: object) -> bytes:
    if isinstance(payload, bytes):
        return payload
    return (payload if isinstance(payload, str) else json.dumps(payload, separators=(",", ":"))).encode()


def _cell(slot: Slot, cells: Mapping[str, Any]) -> object:
    if path_type := PATH_TYPES.get(slot.group):
        return cell_at(slot.name, path_type, cells.get("document", cells["payload"]))
    if slot.group == "fields" and slot.name.endswith("properties"):
        has_owner = slot.name != "consumer_properties" or slot.name in cells or "consumer" in cells
        return json.dumps(dict(cells.get(slot.name, {}))) if has_owner else None
    if slot.group == "fields":
        return cells.get(slot.name)
    if slot.group != "numbers":
        return cells.get(slot.group, {}).get(slot.name)
    text = cells.get("properties", {}).get(slot.name, "")
    return int(text) if re.fullmatch("[+-]?[0-9]+", text) and -(2**63) <= int(text) < 2**63 else None


def list_topics(
    lister: Lister,
    topics: Mapping[str, Mapping[str, str]],
    config: object = None,
    *,
    properties: Mapping[str, str] | None = None,
    role: str | None = None,
    namespace: str = "public/default",
    mode: Mode = "PERSISTENT",
) -> list[str]:
    """Returns the sorted names that a client would see.

    `topics` maps short or full names to topic properties. The result spells the names as `topics` does.
    """
    config = lister.config_type.convert({}) if config is None else config
    domains = {"PERSISTENT": [""], "NON_PERSISTENT": ["non-"], "ALL": ["", "non-"]}[mode]
    scope = tuple(f"{domain}persistent://{namespace}/" for domain in domains)
    given = {name if "://" in name else scope[0] + name: name for name in topics}
    host = _Host({full: topics[name] for full, name in given.items() if full.startswith(scope)})
    answer = lister.answer(Request(namespace, mode, properties or {}, role), host, config)
    return sorted(given.get(full, full) for full in TopicSet(host, answer) if full.startswith(scope))


class _Names(frozenset[str]):
    def intersect(self, other: Self) -> Self:
        return type(self)(self & other)

    def unite(self, other: Self) -> Self:
        return type(self)(self | other)

    def without(self, other: Self) -> Self:
        return type(self)(self - other)


class _Host:
    def __init__(self, topics: Mapping[str, Mapping[str, str]]) -> None:
        self._topics = topics

    def all(self) -> _Names:
        return _Names(self._topics)

    def with_property(self, key: str, value: str) -> _Names:
        return _Names(name for name, properties in self._topics.items() if properties.get(key) == value)

    def matching(self, pattern: str) -> _Names:
        matches = re.compile(pattern).fullmatch
        return _Names(name for name in self._topics if matches(name.partition("://")[2]))

    def named(self, names: bytes) -> _Names:
        return _Names(names.decode().split("\n") if names else ())

    def names(self, of: _Names, start: int, limit: int) -> bytes:
        return "\n".join(sorted(of)[start : start + limit]).encode()

    def in_table(self, table: str, column: str, value: str, topic_column: str) -> _Names:
        keys = [key for key in _tables.rows(table) if _tables.table_cell(table, key, column) == value]
        named = {(_tables.table_cell(table, key, topic_column) or "") for key in keys}
        spellings = {name: {name, name.partition("://")[2], name.rpartition("/")[2]} for name in self._topics}
        return _Names(name for name in self._topics if named & spellings[name])


def put_table(name: str, rows: Iterable[Mapping[str, object]], *, key: str) -> None:
    """Sets the rows of a table. `key` names the key column."""
    lower = [{column.lower(): cell for column, cell in row.items()} for row in rows]
    _tables.all[name] = {str(row[key.lower()]): row for row in lower}


class _Tables:
    def __init__(self) -> None:
        self.all: dict[str, dict[str, dict[str, object]]] = {}

    def rows(self, table: str) -> dict[str, dict[str, object]]:
        if table not in self.all:
            raise LookupError(f"the table {table} does not exist; call weir.testing.put_table")
        return self.all[table]

    def declare_table(self, table: str, columns: str) -> None:
        """A test puts its tables after it has imported the extension."""

    def table_row(self, table: str, key: str) -> str | None:
        row = self.rows(table).get(key)
        return None if row is None else json.dumps(row)

    def table_cell(self, table: str, key: str, column: str) -> str | None:
        rows = self.rows(table)
        if column and rows and all(column.lower() not in row for row in rows.values()):
            raise LookupError(f"the table {table} has no column {column!r}")
        if key not in rows:
            return None
        cell = rows[key].get(column.lower()) if column else ""
        return cell if cell is None or isinstance(cell, str) else json.dumps(cell, separators=(",", ":"))


_tables = _Tables()
_table.connect(_tables)
