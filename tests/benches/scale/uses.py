"""Ordinary uses of filters, each with its control. Most filters pass a tenth."""

import json
import random
import struct
import uuid
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from .standalone import Message

# Source: Pulsar's `Schema.Type`.
JSON, AVRO = 2, 4


class Data(NamedTuple):
    # Takes a generator, and whether the message shall pass.
    message: Callable[[random.Random, bool], Message]
    batch_size: int = 100
    compression: str = "NONE"
    schema: tuple[int, str] | None = None
    # How often the recorded messages are repeated.
    repeats: int = 20


class Use(NamedTuple):
    data: Data
    binding: dict[str, object]
    passing_one_in: int = 10
    # A required binding of the same topic.
    required: dict[str, object] | None = None
    topic: str = "t"


class Row(NamedTuple):
    use: Use
    control: Use
    # The highest acceptable ratio of their CPU times.
    target: float | None = None


def cel(data: Data, expression: str) -> Use:
    return Use(data, {"filters": [{"class": "weir.Cel", "config": {"expression": expression}}]})


def redact(data: Data, config: dict[str, object]) -> Use:
    filters = [{"class": "weir.Redact", "config": config}]
    return Use(data, {"required": f"r{uuid.uuid4().hex[:8]}", "filters": filters}, 1)


def _json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def _kind(passes: bool) -> str:
    return "alert" if passes else "usual"


def _words(generator: random.Random, size: int) -> str:
    lengths = (generator.randint(2, 9) for _ in range(size * 2 // 13))
    return " ".join("".join(generator.choices("etaoinshrdlucmfw", k=length)) for length in lengths)


def _log(size: int, generator: random.Random, passes: bool) -> Message:
    text = _words(generator, size) + " Connection refused" * passes
    return _json({"kind": _kind(passes), "text": text}), {"kind": _kind(passes)}


def _order(generator: random.Random, passes: bool) -> Message:
    prices = [*(generator.randrange(100, 9000) / 100 for _ in range(39)), 999.5 if passes else 1.5]
    item = {"sku": f"S{generator.randrange(10**6):06}", "name": _words(generator, 20), "quantity": 2}
    return _json({"kind": _kind(passes), "items": [{**item, "price": price} for price in prices]}), {}


def _event(generator: random.Random, passes: bool) -> Message:
    seconds = 1_735_689_600 + generator.randrange(10**8) / 1000 * (1 if passes else -1)
    day = f"{2025 if passes else 2024}-06-{generator.randrange(10, 29)}T12:00:00Z"
    shop = "s3" if passes else f"t{generator.randrange(1000)}"
    return _json({"kind": _kind(passes), "seconds": seconds, "at": day, "note": "x" * 120}), {"shop": shop}


def _headers(generator: random.Random, passes: bool) -> Message:
    others = {f"header-{n}": f"{generator.randrange(10**9):012}" for n in range(19)}
    return b"x" * 200, {"kind": _kind(passes), **others}


def _record(fields: dict[str, object]) -> str:
    declared = [{"name": name, "type": kind} for name, kind in fields.items()]
    return json.dumps({"type": "record", "name": "R", "fields": declared})


def _wide(width: int) -> Data:
    def message(generator: random.Random, passes: bool) -> Message:
        others = {f"field{n}": generator.randrange(1000) for n in range(1, width)}
        return _json({"field0": int(passes), **others}), {}

    schema = _record({f"field{n}": "long" for n in range(width)})
    return Data(message, 10, schema=(JSON, schema), repeats=2)


def _readings(kind: str) -> Data:
    def message(generator: random.Random, passes: bool) -> Message:
        values = [*(generator.randrange(9000) / 100 for _ in range(39)), 999.5 if passes else 1.5]
        # One block of 40 items, and the end of the list.
        return b"\x50" + struct.pack(f"<40{kind[0]}", *values) + b"\0", {}

    return Data(message, schema=(AVRO, _record({"values": {"type": "array", "items": kind}})), repeats=5)


def _in_list(size: int) -> Use:
    return cel(EVENTS, "properties.shop in [" + ",".join(f"'s{n}'" for n in range(size)) + "]")


def _in_map(size: int) -> Use:
    entries = ",".join(f"'s{n}':1" for n in range(size))
    return cel(EVENTS, "{" + entries + "}[?properties.shop].orValue(0) > 0")


def _single(compression: str) -> Data:
    return SMALL._replace(compression=compression)


def _allowing(paths: int) -> Use:
    return redact(_wide(200)._replace(schema=None), {"allow": [f"field{n}" for n in range(paths)]})


LOGS, SMALL = Data(partial(_log, 1024)), Data(partial(_log, 570), 1)
ORDERS, EVENTS, HEADERS = Data(_order, 50, repeats=4), Data(_event, repeats=50), Data(_headers)
PROPERTY, FIELD = "properties.kind == 'alert'", "payload.kind == 'alert'"
WHOLE, ANY_READING = "size(payload) > 1 && payload.field0 == 1", "payload.values.exists(x, x > 500)"
MASK: dict[str, object] = {"fields": [{"path": "kind", "action": "keep-last", "count": 1}]}
HIDE_NAMES = {"class": "weir.Redact", "config": {"fields": [{"path": "items[*].name", "action": "remove"}]}}
PATTERN = "(?i)connection (refused|reset)|timed out"

ROWS = {
    "matches on 1 KiB; a field": Row(cel(LOGS, f"payload.text.matches('{PATTERN}')"), cel(LOGS, FIELD), 3),
    "lowerAscii and contains on 1 KiB; a field": Row(
        cel(LOGS, "payload.text.lowerAscii().contains('connection refused')"), cel(LOGS, FIELD)
    ),
    "exists over 40 items; a field": Row(
        cel(ORDERS, "payload.items.exists(item, item.price > 500)"), cel(ORDERS, FIELD), 7.5
    ),
    "size of 40 items; a field": Row(
        cel(ORDERS, f"size(payload.items) > 9 && {FIELD}"), cel(ORDERS, FIELD), 3
    ),
    "exists_one over 40 items; a field": Row(
        cel(ORDERS, "payload.items.exists_one(item, item.price > 500)"), cel(ORDERS, FIELD)
    ),
    "map over 40 items; a field": Row(
        cel(ORDERS, "999.5 in payload.items.map(item, item.price)"), cel(ORDERS, FIELD)
    ),
    "literal list of 400; of 4": Row(_in_list(400), _in_list(4), 2),
    "literal map of 200; of 4": Row(_in_map(200), _in_map(4), 2),
    "optional field with orValue; a field": Row(
        cel(EVENTS, "payload.?kind.orValue('') == 'alert'"), cel(EVENTS, FIELD)
    ),
    "time as RFC 3339 text; a field": Row(
        cel(EVENTS, "payload.at > timestamp('2025-01-01T00:00:00Z')"), cel(EVENTS, FIELD)
    ),
    "time as seconds with a fraction; a field": Row(
        cel(EVENTS, "payload.seconds > 1735689600"), cel(EVENTS, FIELD)
    ),
    "40 Avro floats; doubles": Row(
        cel(_readings("float"), ANY_READING), cel(_readings("double"), ANY_READING)
    ),
    "whole JSON with a schema of 500 fields; of 50": Row(cel(_wide(500), WHOLE), cel(_wide(50), WHOLE), 12),
    "unbatched ZSTD, a property; uncompressed": Row(cel(_single("ZSTD"), PROPERTY), cel(SMALL, PROPERTY), 2),
    "unbatched ZSTD, a field; uncompressed": Row(cel(_single("ZSTD"), FIELD), cel(SMALL, FIELD), 3.5),
    **{
        f"unbatched {name}, a field; uncompressed": Row(cel(_single(name), FIELD), cel(SMALL, FIELD))
        for name in ("LZ4", "SNAPPY", "ZLib")
    },
    **{
        f"unbatched {name}, a mask; uncompressed": Row(
            redact(_single(name)._replace(repeats=5), MASK), redact(SMALL._replace(repeats=5), MASK)
        )
        for name in ("ZSTD", "ZLib")
    },
    "ZLib batches, a mask; LZ4": Row(
        redact(ORDERS._replace(compression="ZLib"), MASK),
        redact(ORDERS._replace(compression="LZ4"), MASK),
        2.2,
    ),
    "a filter behind a redaction of 40 items; the filter alone": Row(
        cel(ORDERS, FIELD)._replace(required={"required": "names", "filters": [HIDE_NAMES]}),
        cel(ORDERS, FIELD),
    ),
    "that redaction of all messages; the filter alone": Row(
        Use(ORDERS, {"required": "all-names", "filters": [HIDE_NAMES]}, 1), cel(ORDERS, FIELD)
    ),
    "allow list of 190 of 200 fields; of 4": Row(_allowing(190), _allowing(4)),
    "allow-properties, 2 of 20; a filter on one that passes all": Row(
        redact(HEADERS, {"allow-properties": ["kind", "header-0"]}),
        cel(HEADERS, "properties.kind != ''")._replace(passing_one_in=1),
        2.5,
    ),
    # This row must be last, because the gateway then looks for retries and dead letters in every topic.
    "no binding once a role is exempt; relaying it unread": Row(
        Use(HEADERS, {"topic": "other", "required": "r", "except-roles": ["a"], "filters": [HIDE_NAMES]}, 1),
        # The gateway does not look for them in a system topic.
        Use(HEADERS, {}, 1, topic="__change_events"),
        2,
    ),
}
