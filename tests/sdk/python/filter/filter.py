"""The conformance filter, which does what the property `do` says."""

import importlib
import logging
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Any, get_args
from zoneinfo import ZoneInfo

import weir

# For the cases in interpreter.jsonl.
for library in "dateutil.parser", "dateutil.tz", "pytz":
    importlib.import_module(library)

BUILT = datetime.now(UTC)


@dataclass
class Config:
    label: str = "none"
    limit: int = 5

    def __post_init__(self) -> None:
        if self.limit < 0:
            raise ValueError("limit must not be negative")
        if self.label == "table":
            self.plans = weir.Table("plans", ["tier"])


cache: list[bytearray] = []


def spin(number: int) -> None:
    while number:
        number |= 1


def look_up(plans: weir.Table, name: str, message: weir.Message) -> str | int | None:
    key: Any = message.number("number") if name == "table-cell" else message.property("text")
    if name == "table-has":
        return int(key in plans)
    return plans.get(key, "tier") if name == "table-cell" else (plans.row(key) or {}).get("tier")


def values(message: weir.Message, config: Config) -> dict[str, str | int | bytes | None]:
    schema = message.schema
    is_decoded = config.label == "decoded"
    return {
        "decoded-payload": message.decoded_payload() if is_decoded else None,
        "decoded-key": message.decoded_key() if is_decoded else None,
        "label": config.label,
        "limit": config.limit,
        "text": message.property("text"),
        "größe": message.property("größe"),
        "number": message.number("number"),
        "tier": message.subscription_property("tier"),
        "zone": message.consumer_property("zone"),
        "key": message.key,
        "ordering-key": message.ordering_key,
        "topic": message.topic,
        "producer": message.producer,
        "publish-time": message.publish_time,
        "event-time": message.event_time,
        "sequence-id": message.sequence_id,
        "payload": message.payload,
        "subscription": message.subscription,
        "consumer": message.consumer,
        "role": message.role,
        "redelivery-count": message.redelivery_count,
        "schema-type": schema.type if schema else None,
        "schema-definition": schema.definition if schema else None,
        "schema-version": schema.version if schema else None,
        "properties": pairs(message.properties),
        "subscription-properties": pairs(message.subscription_properties),
        "consumer-properties": pairs(message.consumer_properties),
        "rocketmq-message-id": message.rocketmq_message_id,
        "rocketmq-queue": message.rocketmq_queue,
        "rocketmq-offset": message.rocketmq_offset,
        "replicated-from": message.replicated_from,
        "deliver-at-time": message.deliver_at_time,
    }


def pairs(entries: dict[str, str] | None) -> str | None:
    if entries is None:
        return None
    return ",".join(f"{name}={entries[name]}" for name in sorted(entries.keys() - {"do", "want"}))


def zone(name: str) -> tzinfo:
    try:
        return ZoneInfo(name)
    except Exception:
        return UTC


def render(value: str | int | bytes | None) -> str:
    if isinstance(value, bytes):
        return f"{len(value)}:{sum(value)}"
    return "missing" if value is None else str(value)


def paths(*declared: str) -> Callable[[Config], list[str]]:
    return lambda config: list(declared) if config.label == "paths" else []


def path_values(message: weir.Message) -> dict[str, str | int | bytes | None]:
    text = message.payload_text("a.text")
    number, flag = message.payload_float("float"), message.payload_bool("flag")
    return {
        "path-text": text,
        "path-number": message.payload_number('a["the number"]'),
        "path-float": None if number is None else int(number * 4),
        "path-bool": {True: 1, False: 0, None: None}[flag],
        "path-value": message.payload_value("value"),
    }


@weir.filter(
    "conformance.Filter",
    properties=["do", "want", "text", "größe"],
    numbers=["number"],
    payload_texts=paths(weir.optional("a.text")),
    payload_numbers=paths(weir.optional('a["the number"]')),
    payload_floats=paths(weir.optional("float"), "float"),
    payload_bools=paths(weir.optional("flag")),
    payload_values=paths(weir.optional("value")),
    subscription_properties=["tier"],
    consumer_properties=["zone"],
    fields=lambda config: (
        get_args(weir.Field) + (get_args(weir.DecodedField) if config.label == "decoded" else ())
    ),
)
def conform(message: weir.Message, config: Config) -> bool | weir.Verdict:
    text = message.property("text")
    match message.property("do"):
        case "accept":
            return weir.ACCEPT
        case "reschedule":
            return weir.reschedule(timedelta(milliseconds=message.number("number") or 0))
        case "cache":
            cache.append(bytearray(message.number("number") or 0))
        case "spin":
            spin(message.number("number") or 0)
        case "throw":
            raise RuntimeError("thrown on purpose")
        case "log":
            logging.info("info: %s", text)
            logging.warning("warn: %s", text)
            logging.error("error: %s", text)
        case "print":
            print("printed:", text)
        case "clock":
            return 0 <= datetime.now(UTC).timestamp() - (message.number("number") or 0) < 3600
        case "local-hour":
            local = datetime.fromtimestamp((message.event_time or 0) / 1000, zone(text or ""))
            return local.hour == message.number("number")
        case "eval":
            # For tests of how the interpreter behaves in the sandbox.
            scope: dict[str, Any] = {"message": message, "result": True, "built": BUILT}
            exec(text or "", scope)
            result: bool = scope["result"]
            return result
        case name:
            known = path_values(message) if name and name.startswith("path-") else values(message, config)
            if name and name.startswith("table-"):
                known[name] = look_up(config.plans, name, message)
            if name not in known:
                return False
            if (got := render(known[name])) != message.property("want"):
                raise ValueError(f"got {got}")
    return True
