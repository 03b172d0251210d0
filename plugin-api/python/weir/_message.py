"""The filter's view of one message, limited to the fields that the filter declared."""

import builtins
import json
from collections.abc import Callable, Iterable
from typing import Any, Literal, NamedTuple

from ._columns import Column

Field = Literal[
    "payload",
    "schema",
    "key",
    "ordering_key",
    "topic",
    "producer",
    "publish_time",
    "event_time",
    "sequence_id",
    "subscription",
    "consumer",
    "role",
    "redelivery_count",
    "properties",
    "subscription_properties",
    "consumer_properties",
    "rocketmq_message_id",
    "rocketmq_queue",
    "rocketmq_offset",
    "replicated_from",
    "deliver_at_time",
]

# Not part of `Field`, because a filter that declares one of these fails on messages that cannot be decoded.
DecodedField = Literal["decoded_payload", "decoded_key"]

SCHEMA_FIELDS = ("schema_type", "schema_definition", "schema_version")

# The arguments of `weir.filter` that declare paths, and their types in the contract.
PATH_TYPES = {
    "payload_texts": "text",
    "payload_numbers": "i64",
    "payload_floats": "f64",
    "payload_bools": "bool",
    "payload_values": "json",
}

_decode_json = json.JSONDecoder().decode


class Slot(NamedTuple):
    """A field that a filter reads. `group` is the argument of `weir.filter` that declares it."""

    group: str
    name: str
    is_optional: bool = False


class Schema(NamedTuple):
    """The schema that a message was written with."""

    type: str
    """Pulsar's name of the schema type, such as `AVRO` or `JSON`."""
    definition: bytes
    """The definition. Cache parsed schemas by this value, because versions are counted per topic."""
    version: int


class UndeclaredFieldError(BaseException):
    """The filter read a field that it did not declare.

    This is a bug in the filter. It is not an `Exception`, so that a handler for bad payloads cannot turn it
    into a rejection of every message.
    """

    def __init__(self, group: str, name: str) -> None:
        super().__init__(f"{name!r} is not declared: add it to {group}=[...] in @weir.filter")


class Message:
    """The message that is being evaluated. The object is reused, so keep its values instead of itself."""

    # The accessors by name repeat their lookup, because a call to a helper would double their cost.

    def __init__(self, columns: Iterable[tuple[Slot, Column[Any]]], fetch: Callable[[int], bytes]) -> None:
        self._row = 0
        self._fetch = fetch
        self._payload_texts: dict[str, Column[str]] = {}
        self._payload_numbers: dict[str, Column[int]] = {}
        self._payload_floats: dict[str, Column[float]] = {}
        self._payload_bools: dict[str, Column[bool]] = {}
        self._payload_values: dict[str, Column[str]] = {}
        self._properties: dict[str, Column[str]] = {}
        self._numbers: dict[str, Column[int]] = {}
        self._subscription_properties: dict[str, Column[str]] = {}
        self._consumer_properties: dict[str, Column[str]] = {}
        self._fields: dict[str, Column[Any]] = {}
        for (group, name, _), column in columns:
            getattr(self, "_" + group)[name] = column

    def payload_text(self, path: str) -> str | None:
        """Returns a string of the payload, or `None` if it is absent or null."""
        try:
            return self._payload_texts[path][self._row]
        except KeyError:
            raise UndeclaredFieldError("payload_texts", path) from None

    def payload_number(self, path: str) -> int | None:
        """Returns an integer of the payload, or `None` if it is absent or null."""
        try:
            return self._payload_numbers[path][self._row]
        except KeyError:
            raise UndeclaredFieldError("payload_numbers", path) from None

    def payload_float(self, path: str) -> float | None:
        """Returns a number of the payload, or `None` if it is absent or null."""
        try:
            return self._payload_floats[path][self._row]
        except KeyError:
            raise UndeclaredFieldError("payload_floats", path) from None

    def payload_bool(self, path: str) -> bool | None:
        """Returns a bool of the payload, or `None` if it is absent or null."""
        try:
            return self._payload_bools[path][self._row]
        except KeyError:
            raise UndeclaredFieldError("payload_bools", path) from None

    def payload_value(self, path: str) -> Any:
        """Returns any value of the payload, such as a list, in JSON's types. It is `None` if it is absent."""
        if path not in self._payload_values:
            raise UndeclaredFieldError("payload_values", path)
        return _decode_json(self._payload_values[path][self._row] or "null")

    def property(self, name: str) -> str | None:
        """Returns a property, or `None` if the producer did not set it."""
        try:
            return self._properties[name][self._row]
        except KeyError:
            raise UndeclaredFieldError("properties", name) from None

    def number(self, name: str) -> int | None:
        """Returns a property as an integer, or `None` if it is missing or not a 64-bit decimal integer."""
        try:
            return self._numbers[name][self._row]
        except KeyError:
            raise UndeclaredFieldError("numbers", name) from None

    def subscription_property(self, name: str) -> str | None:
        """Returns a property of the subscription, or `None` if it is not set."""
        try:
            return self._subscription_properties[name][self._row]
        except KeyError:
            raise UndeclaredFieldError("subscription_properties", name) from None

    def consumer_property(self, name: str) -> str | None:
        """Returns a property of the consumer, or `None` if it is not set."""
        try:
            return self._consumer_properties[name][self._row]
        except KeyError:
            raise UndeclaredFieldError("consumer_properties", name) from None

    @builtins.property
    def payload(self) -> bytes:
        """The decompressed payload. A large one is copied from the host on each access."""
        payload: bytes | None = self._field("payload")
        return self._fetch(self._row) if payload is None else payload

    def text(self) -> str:
        """Returns the payload as text. Raises `ValueError` if it is not UTF-8."""
        return self.payload.decode()

    def json(self) -> Any:
        """Returns the parsed payload. Raises `ValueError` if it is not JSON."""
        return _decode_json(self.payload.decode())

    def decoded_payload(self) -> Any:
        """Returns the payload as weir decodes it with its schema, in JSON's types. A tombstone is `None`."""
        return _decode_json(self._field("decoded_payload") or "null")

    def decoded_key(self) -> Any:
        """Returns the key of a key/value schema likewise. Any other key is text, or `None`."""
        return _decode_json(self._field("decoded_key") or "null")

    @builtins.property
    def schema(self) -> Schema | None:
        """The schema that the producer used, or `None` if it used none."""
        if SCHEMA_FIELDS[0] not in self._fields:
            raise UndeclaredFieldError("fields", "schema")
        kind, definition, version = map(self._field, SCHEMA_FIELDS)
        return None if kind is None else Schema(kind, definition or b"", version or 0)

    @builtins.property
    def key(self) -> str | None:
        """The partition key."""
        return self._field("key")

    @builtins.property
    def ordering_key(self) -> bytes | None:
        """The ordering key."""
        return self._field("ordering_key")

    @builtins.property
    def topic(self) -> str | None:
        """The full topic name."""
        return self._field("topic")

    @builtins.property
    def producer(self) -> str | None:
        """The producer's name."""
        return self._field("producer")

    @builtins.property
    def publish_time(self) -> int | None:
        """The publish time, in milliseconds since the Unix epoch."""
        return self._field("publish_time")

    @builtins.property
    def event_time(self) -> int | None:
        """The event time, in milliseconds since the Unix epoch."""
        return self._field("event_time")

    @builtins.property
    def sequence_id(self) -> int | None:
        """The producer's sequence id."""
        return self._field("sequence_id")

    @builtins.property
    def subscription(self) -> str | None:
        """The subscription's name."""
        return self._field("subscription")

    @builtins.property
    def consumer(self) -> str | None:
        """The name of the consumer that would receive the message."""
        return self._field("consumer")

    @builtins.property
    def role(self) -> str | None:
        """The consumer's authenticated role, or `None` if authentication is off."""
        return self._field("role")

    @builtins.property
    def redelivery_count(self) -> int | None:
        """How often a consumer has received the message and requested redelivery."""
        return self._field("redelivery_count")

    @builtins.property
    def properties(self) -> dict[str, str]:
        """All properties. One that is declared by name is much cheaper."""
        return self._map("properties") or {}

    @builtins.property
    def subscription_properties(self) -> dict[str, str]:
        """All properties of the subscription."""
        return self._map("subscription_properties") or {}

    @builtins.property
    def consumer_properties(self) -> dict[str, str] | None:
        """All properties of the consumer, or `None` if there is no consumer."""
        return self._map("consumer_properties")

    @builtins.property
    def rocketmq_message_id(self) -> str | None:
        """The id of a RocketMQ message, as its consumer sees it."""
        return self._field("rocketmq_message_id")

    @builtins.property
    def rocketmq_queue(self) -> int | None:
        """The number of a RocketMQ message's queue."""
        return self._field("rocketmq_queue")

    @builtins.property
    def rocketmq_offset(self) -> int | None:
        """The offset of a RocketMQ message in its queue."""
        return self._field("rocketmq_offset")

    @builtins.property
    def replicated_from(self) -> str | None:
        """The cluster from which Pulsar has replicated the message."""
        return self._field("replicated_from")

    @builtins.property
    def deliver_at_time(self) -> int | None:
        """The time until which a Pulsar message is delayed, in milliseconds since the Unix epoch."""
        return self._field("deliver_at_time")

    def _map(self, name: str) -> dict[str, str] | None:
        entries: dict[str, str] | None = _decode_json(self._field(name) or "null")
        return entries

    def _field(self, name: str) -> Any | None:
        try:
            return self._fields[name][self._row]
        except KeyError:
            raise UndeclaredFieldError("fields", name) from None
