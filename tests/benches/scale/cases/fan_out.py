"""CPU time for each of many live subscriptions of one topic, relative to one alone.

Filters on a property parse no payloads, and those on the subscription's name need nothing from a message.
Their costs bound what sharing the parsing and the decompression between subscriptions can gain.
One subscription bears all fixed costs, such as waking threads, so the ratios are below 1 without any sharing.

Each subscription decompresses and parses for itself. A cache shared by 20 of them would save only an eighth
of the CPU time, and would cost a single subscription a quarter more.
"""

import contextlib
import json
import random
import time
from typing import Any, NamedTuple

import servers

from ..bench import Bench
from ..report import Figures, table
from ..standalone import Message, Publisher

SUBSCRIPTIONS = 1, 20
MESSAGES, WARM_UP_MESSAGES = 30_000, 1_000
MESSAGES_PER_SECOND = 5_000
BATCH_SIZE = 100
BUCKETS = 100


class Filter(NamedTuple):
    label: str
    # `{}` is the number of the subscription.
    expression: str
    passes_bucket: bool = True


FILTERS = [
    Filter("a payload field, passing 1%", "payload.bucket == {}"),
    Filter("a property, passing 1%", 'properties.bucket == "{}"'),
    Filter("the subscription's name, passing nothing", 'subscription == "other-{}"', passes_bucket=False),
]


def on_pulsar(bench: Bench) -> str:
    generator, measured = random.Random(1), bench.scaled(MESSAGES)
    messages = [order(number, generator) for number in range(WARM_UP_MESSAGES + measured)]
    columns: dict[int, Figures] = {count: {} for count in SUBSCRIPTIONS}
    for index, kind in enumerate(FILTERS):
        for count, figures in columns.items():
            seconds = measure(bench, f"public/default/fan-out-{index}-{count}", kind, count, messages)
            figures[f"CEL on {kind.label}"] = seconds * 1e6 / measured / count
    size = sum(len(payload) for payload, _ in messages) / len(messages)
    note = (
        f"{measured:,} JSON messages of {size:.0f} bytes in LZ4 batches of {BATCH_SIZE}, "
        f"published at up to {MESSAGES_PER_SECOND:,} a second."
    )
    return table("CPU µs for each message and subscription, on a real Pulsar", "subscriptions", columns, note)


def order(number: int, generator: random.Random) -> Message:
    bucket = generator.randrange(BUCKETS)
    items = [
        {
            "sku": f"SKU-{generator.randrange(100_000):05}",
            "quantity": generator.randint(1, 9),
            "price": generator.randrange(1_000, 10_000) / 100,
            "warehouse": generator.choice(["rotterdam", "hamburg", "valencia"]),
        }
        for _ in range(4)
    ]
    customer = generator.randrange(1_000_000)
    payload = {
        "id": number,
        "created": 1_700_000_000_000 + number * 37,
        "status": generator.choice(["placed", "paid", "shipped"]),
        "customer": {"id": customer, "email": f"customer-{customer}@example.com", "tier": "standard"},
        "address": {"street": f"{customer % 900} Harbour Road", "city": "Amsterdam", "country": "NL"},
        "payment": {"type": "card", "currency": "EUR"},
        "items": items,
        "bucket": bucket,
    }
    return json.dumps(payload).encode(), {"bucket": str(bucket)}


def measure(bench: Bench, topic: str, kind: Filter, count: int, messages: list[Message]) -> float:
    """Returns the CPU seconds for the messages after the warm-up, until all are acknowledged."""
    received: list[list[bytes]] = [[] for _ in range(count)]

    def receive(consumer: Any, message: Any) -> None:
        received[int(consumer.subscription_name())].append(message.data())
        consumer.acknowledge(message)

    def backlog() -> int:
        subscriptions = bench.pulsar.call_topic("GET", topic, "stats?getPreciseBacklog=true")["subscriptions"]
        return sum(subscription["msgBacklog"] for subscription in subscriptions.values())

    def deliver(part: list[Message]) -> None:
        with contextlib.closing(bench.pulsar.publisher(topic, BATCH_SIZE)) as publisher:
            publish_steadily(publisher, part)
        servers.until("an empty backlog", lambda: backlog() == 0)

    with bench.gateways(bench.pulsar, 1) as [gateway], contextlib.ExitStack() as consumers:
        for name in map(str, range(count)):
            gateway.bind(kind.expression.format(name), topic=topic, subscription=name)
            consumers.callback(gateway.client.subscribe(topic, name, message_listener=receive).close)
        deliver(messages[:WARM_UP_MESSAGES])
        started = gateway.cpu_seconds()
        deliver(messages[WARM_UP_MESSAGES:])
        seconds = gateway.cpu_seconds() - started
    for bucket, payloads in enumerate(received):
        passing = [payload for payload, properties in messages if properties["bucket"] == str(bucket)]
        assert payloads == (passing if kind.passes_bucket else []), f"wrong messages for {bucket} of {topic}"
    return seconds


def publish_steadily(publisher: Publisher, messages: list[Message]) -> None:
    started = time.monotonic()
    for first in range(0, len(messages), BATCH_SIZE):
        time.sleep(max(0, started + first / MESSAGES_PER_SECOND - time.monotonic()))
        publisher.send(messages[first : first + BATCH_SIZE])
