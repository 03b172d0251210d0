"""The stock Python client's rows of the payload test. `payload_filters.py` describes the output.

Usage: payload_driver.py URL TOPIC-PREFIX DIRECTORY [ROW...]. The directory has the descriptor sets and sample orders.
"""

import base64
import dataclasses
import datetime
import decimal
import enum
import json
import math
import os
import pathlib
import queue
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed

import common
import pulsar
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
    text_format,
)
from pulsar import schema as schemas

CONCURRENT_ROWS = 4
TIMEOUT_SECONDS = 120
NOON = datetime.datetime(2025, 6, 1, 12, tzinfo=datetime.UTC)


def notation(value):
    """Returns a decoded value in the notation of `decoded-payload`."""
    match value:
        case schemas.Record():
            return {name: notation(getattr(value, name)) for name in value._fields}
        case dict():
            return {name: notation(item) for name, item in value.items()}
        case list():
            return [notation(item) for item in value]
        case enum.Enum():
            return value.name
        case bytes():
            return base64.b64encode(value).decode()
        case datetime.date():
            return value.isoformat().replace("+00:00", "Z")
        case decimal.Decimal():
            return float(value)
        case float() if not math.isfinite(value):
            return json.dumps(value)
    return value


@dataclasses.dataclass
class Row:
    """One topic: what producers write to it, and conditions on the values that a consumer decodes."""

    name: str
    # Pairs of a schema and its values, where None is a tombstone. The consumer has the last schema.
    writers: list
    # For each filter, the same condition in Python, or the reason with which the filter must fail.
    conditions: dict
    # Returns what a peek must show for a decoded value. With None, that is not compared.
    shown: Callable | None = notation

    def write(self, client, topic):
        """Sends the values, each writer's first singly and then as a batch. Returns their number."""
        count, results = 0, queue.SimpleQueue()
        for schema, values in self.writers:
            for is_batched in False, True:
                producer = client.create_producer(
                    topic, schema=schema, batching_enabled=is_batched, batching_max_publish_delay_ms=3_600_000
                )
                for value in values:
                    producer.send_async(value, lambda result, _id: results.put(result), properties={"n": str(count)})
                    count += 1
                producer.flush()
                if is_batched and values is self.writers[-1][1]:
                    producer.send_async(values[0], lambda result, _id: results.put(result), properties={"n": "end"})
                    producer.flush()
                producer.close()
        for _ in range(count + 1):
            if (result := results.get(timeout=TIMEOUT_SECONDS)) != pulsar.Result.Ok:
                raise RuntimeError(f"cannot publish to {topic}: {result}")
        return count

    def run(self, client, topic):
        """Writes and reads the topic, and returns the row's line of output."""
        count = self.write(client, topic)
        consumer = client.subscribe(
            topic, "typed", schema=self.writers[-1][0], initial_position=pulsar.InitialPosition.Earliest
        )
        read = [consumer.receive(TIMEOUT_SECONDS * 1000) for _ in range(count)]
        values = [None if message.has_null_value() else message.value() for message in read]
        consumer.close()
        messages = [
            {"n": message.properties()["n"]} | ({"decoded-payload": self.shown(value)} if self.shown else {})
            | ({"value": json_format.MessageToDict(value)} if hasattr(value, "DESCRIPTOR") else {})
            for message, value in zip(read, values, strict=True)
        ]
        conditions = [
            {"filter": cel, "matches": [bool(condition(value)) for value in values]}
            if callable(condition)
            else {"filter": cel, "failure": condition}
            for cel, condition in self.conditions.items()
            if "PAYLOADS_WITHOUT_CONDITIONS" not in os.environ
        ]
        return {"topic": topic, "evolves": len(self.writers) > 1, "messages": messages, "conditions": conditions}


class Status(enum.Enum):
    # The numbers are not the positions.
    NEW = 1
    PAID = 5
    SHIPPED = 0


class Line(schemas.Record):
    sku = schemas.String()
    quantity = schemas.Integer(required=True)


class Order(schemas.Record):
    amount = schemas.Integer()
    serial = schemas.Long()
    ratio = schemas.Double()
    gift = schemas.Boolean()
    note = schemas.String()
    lines = schemas.Array(Line())
    counts = schemas.Map(schemas.Long())


class Shipment(schemas.Record):
    status = Status


class OldAccount(schemas.Record):
    amount = schemas.Integer()


class Account(schemas.Record):
    region = schemas.String(default="eu", required_default=True)
    amount = schemas.Long()
    comment = schemas.String(required_default=True)


def orders(name, schema):
    lines = [Line(sku="a", quantity=2), Line(quantity=9)]
    values = [
        Order(amount=8, serial=2**53 + 1, ratio=0.1 + 0.2, gift=True, note="zoë 😀", lines=lines, counts={"x": 3}),
        Order(serial=2**53, ratio=math.nan, lines=[], counts={}),
        Order(amount=-3, ratio=-math.inf, note=""),
    ]
    conditions = {
        "has(payload.amount) && payload.amount > 7 && payload.gift": lambda it: (it.amount or 0) > 7 and it.gift,
        "payload.serial == 9007199254740993": lambda it: it.serial == 2**53 + 1,
        "payload.ratio > 0.3 || payload.ratio < -1e300": lambda it: it.ratio > 0.3 or it.ratio < -1e300,
        "payload.note == 'zoë 😀' || payload.note == null": lambda it: it.note in ("zoë 😀", None),
        "has(payload.lines) && payload.lines.exists(line, line.sku == null)": lambda it: any(
            line.sku is None for line in it.lines or []
        ),
        "has(payload.counts.x)": lambda it: "x" in (it.counts or {}),
    }
    return Row(name, [(schema(Order), values)], conditions)


def evolution(name, schema):
    writers = [
        (schema(OldAccount), [OldAccount(amount=8), OldAccount(amount=1)]),
        (schema(Account), [Account(amount=2**40, region="us", comment="new"), Account(amount=9)]),
    ]
    conditions = {
        "payload.region == 'eu' && payload.amount > 7": lambda it: it.region == "eu" and it.amount > 7,
        "payload.comment == null": lambda it: it.comment is None,
    }
    return Row(name, writers, conditions)


def defined(*fields):
    """Returns an Avro schema from its definition. Its values are dictionaries."""
    return schemas.AvroSchema(None, {"type": "record", "name": "Event", "fields": list(fields)})


def logical_types():
    schema = defined(
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "day", "type": ["null", {"type": "int", "logicalType": "date"}]},
        {
            "name": "price",
            "type": {"type": "fixed", "name": "P", "size": 8, "logicalType": "decimal", "precision": 9, "scale": 2},
        },
        {"name": "either", "type": ["long", "string", "bytes"]},
    )
    later = NOON + datetime.timedelta(milliseconds=1)
    values = [
        {"at": NOON, "day": NOON.date(), "price": decimal.Decimal("19.99"), "either": 7},
        {"at": later, "day": None, "price": decimal.Decimal("-0.05"), "either": "7"},
        {"at": later, "day": datetime.date(1969, 12, 31), "price": decimal.Decimal(0), "either": b"\xff"},
    ]
    conditions = {
        "payload.at > timestamp('2025-06-01T12:00:00Z')": lambda it: it["at"] > NOON,
        "has(payload.day) && payload.day.getFullYear() == 1969": lambda it: it["day"] and it["day"].year == 1969,
        "payload.price == -0.05": lambda it: it["price"] == decimal.Decimal("-0.05"),
        "payload.either == 7 || payload.either == b'\\xff'": lambda it: it["either"] in (7, b"\xff"),
    }
    return Row("avro-logical", [(schema, values)], conditions)


def resolution():
    """The second version renames a field, drops a symbol and adds a list."""
    color = {"type": "enum", "name": "Color", "default": "OTHER"}
    older = defined(
        {"name": "customer", "type": "string"},
        {"name": "color", "type": color | {"symbols": ["RED", "TEAL", "OTHER"]}},
    )
    newer = defined(
        {"name": "color", "type": color | {"symbols": ["OTHER", "RED"]}},
        {"name": "buyer", "type": "string", "aliases": ["customer"]},
        {"name": "tags", "type": {"type": "array", "items": "string"}, "default": ["old"]},
    )
    writers = [
        (older, [{"customer": "ann", "color": "RED"}, {"customer": "bob", "color": "TEAL"}]),
        (newer, [{"buyer": "ann", "color": "OTHER", "tags": []}, {"buyer": "eve", "color": "RED", "tags": ["new"]}]),
    ]
    conditions = {
        "payload.buyer == 'ann'": lambda it: it["buyer"] == "ann",
        "payload.color == 'OTHER'": lambda it: it["color"] == "OTHER",
        "'old' in payload.tags": lambda it: "old" in it["tags"],
    }
    return Row("avro-resolution", writers, conditions)


def protobuf_version(path):
    """Returns the schema of one definition of shop.Order, and its sample orders."""
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(path.with_suffix(".binpb").read_bytes()).file:
        pool.Add(file)
    order = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))
    lines = path.with_suffix(".txt").read_text(encoding="utf-8").splitlines()
    return schemas.ProtobufNativeSchema(order), [text_format.Parse(line, order()) for line in lines]


def protobuf_rows(directory):
    v1, v2 = protobuf_version(directory / "v1"), protobuf_version(directory / "v2")
    first = {
        "payload.amount == 0 && payload.status == 'NEW'": lambda it: it.amount == 0 and it.status == it.NEW,
        "payload.total.cents == 9007199254740993": lambda it: it.total.cents == 2**53 + 1,
        "payload.placed < timestamp('1970-01-01T00:00:00Z')": lambda it: it.placed.ToNanoseconds() < 0,
        "has(payload.card) || has(payload.discount)": lambda it: it.HasField("card") or it.HasField("discount"),
    }
    second = {
        "payload.buyer == 'ann' && payload.region == ''": lambda it: it.buyer == "ann" and it.region == "",
        "payload.status != 'SETTLED'": lambda it: it.status != it.SETTLED,
    }
    return [Row("protobuf-native", [v1], first, None), Row("protobuf-native-evolution", [v1, v2], second, None)]


def rows(directory):
    shipments = [Shipment(status=Status.PAID), Shipment(status=Status.SHIPPED), Shipment(status=Status.NEW)]
    return [
        orders("avro", schemas.AvroSchema),
        orders("json", schemas.JsonSchema),
        Row(
            "avro-enum",
            [(schemas.AvroSchema(Shipment), [*shipments, Shipment()])],
            {"payload.status == 'PAID'": lambda it: it.status is Status.PAID},
        ),
        # The payload has a member's number, and the definition only its symbol, so nothing relates the two.
        Row(
            "json-enum",
            [(schemas.JsonSchema(Shipment), shipments)],
            {"payload.status == 5": lambda it: it.status.value == 5, "payload.status == 'PAID'": "number"},
            lambda it: {"status": it.status.value},
        ),
        evolution("avro-evolution", schemas.AvroSchema),
        evolution("json-evolution", schemas.JsonSchema),
        logical_types(),
        resolution(),
        *protobuf_rows(directory),
        Row(
            "string",
            [(schemas.StringSchema(), ["zoë", "", None, "42"])],
            {"payload in ['zoë', '42']": lambda it: it in ("zoë", "42"), "payload == null": lambda it: it is None},
        ),
        Row(
            "bytes",
            [(schemas.BytesSchema(), [b"apple", b"", None, b'{"amount": 8}'])],
            {
                "payload_text == ''": lambda it: it == b"",
                "payload_text != null && payload_text.contains('mount')": lambda it: it and b"mount" in it,
            },
            None,
        ),
    ]


def main(url, prefix, directory, *names):
    chosen = [row for row in rows(pathlib.Path(directory)) if row.name in names or not names]
    client = common.client(url)
    with ThreadPoolExecutor(CONCURRENT_ROWS) as threads:
        running = [threads.submit(row.run, client, prefix + row.name) for row in chosen]
        for row in as_completed(running):
            common.say(**row.result())
    client.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
