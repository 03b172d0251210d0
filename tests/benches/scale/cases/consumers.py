"""Many consumers of one topic with a CEL payload filter. Each has its own Exclusive subscription."""

import contextlib
import json
import time
from collections.abc import Callable, Iterator

from ..bench import Bench
from ..client import Client
from ..gateway import MIB, Gateway
from ..network import Counts
from ..relay import CountingRelay
from ..report import Figures, table
from ..stand_in import StandIn

STAND_IN_CONSUMERS, PULSAR_CONSUMERS = 10_000, 1_000
CONNECTIONS = 10
CONCURRENT_SUBSCRIBES = 100
STAND_IN_ROUNDS = 5
MINUTE_ROUNDS = 12

Publish = Callable[[list[bytes]], None]


class Audience:
    """The consumers of one gateway."""

    def __init__(self, gateway: Gateway, topic: str, publish: Publish) -> None:
        self._address, self._topic, self._publish, self._round = gateway.address, topic, publish, 0
        self._consumers: dict[Client, list[int]] = {}
        gateway.bind("payload.priority > 7", topic=topic)

    def subscribe(self, count: int) -> None:
        for index in range(CONNECTIONS):
            client = Client(self._address)
            consumers = self._consumers[client] = []
            names = [f"consumer-{number}" for number in range(index, count, CONNECTIONS)]
            for first in range(0, len(names), CONCURRENT_SUBSCRIBES):
                consumers += client.subscribe(self._topic, names[first : first + CONCURRENT_SUBSCRIBES])

    def deliver(self) -> None:
        """Publishes a message that is rejected and one that passes. Consumers must get only the second."""
        self._round += 1
        payloads = [json.dumps({"round": self._round, "priority": priority}).encode() for priority in (1, 9)]
        self._publish(payloads)
        for client, consumers in self._consumers.items():
            received = sorted(client.receive() for _ in consumers)
            assert received == [(consumer, payloads[1]) for consumer in consumers], "wrong messages"

    def close(self) -> None:
        for client in self._consumers:
            client.close()


def on_stand_in(bench: Bench) -> str:
    largest = bench.scaled(STAND_IN_CONSUMERS)
    columns = {count: measure_resources(bench, count) for count in (largest // 10, largest)}
    return table("consumers with a payload filter, on a STAND-IN broker and admin API", "consumers", columns)


def measure_resources(bench: Bench, count: int) -> Figures:
    with (
        contextlib.closing(StandIn()) as stand_in,
        bench.gateways(stand_in, 1) as [gateway],
        contextlib.closing(
            Audience(gateway, "persistent://public/default/many", stand_in.publish)
        ) as audience,
    ):
        gateway.settle()
        heap, before, started = gateway.heap_bytes(), stand_in.counts.copy(), gateway.cpu_seconds()
        audience.subscribe(count)
        subscribed = gateway.cpu_seconds()
        audience.deliver()
        first = gateway.cpu_seconds()
        for _ in range(STAND_IN_ROUNDS):
            audience.deliver()
        ended, counts = gateway.cpu_seconds(), stand_in.counts.since(before)
        return {
            "CPU s: subscribing": subscribed - started,
            "CPU s: the first delivery to each": first - subscribed,
            f"CPU s: {STAND_IN_ROUNDS} more deliveries to each": ended - first,
            "CPU s: total": ended - started,
            "memory: resident, MiB": gateway.resident_bytes() / MIB,
            "memory: heap growth, MiB": (gateway.heap_bytes() - heap) / MIB,
            "extra broker connections": counts.broker_connections - CONNECTIONS,
            "admin requests": counts.admin_requests,
        }


def on_pulsar(bench: Bench) -> str:
    """Both sizes share the same minute, each with a gateway and a topic of its own."""
    largest = bench.scaled(PULSAR_CONSUMERS)
    with contextlib.ExitStack() as stack:
        runs = {size: stack.enter_context(subscribed(bench, size)) for size in (largest // 10, largest)}
        starts = {size: counts.copy() for size, (_, counts) in runs.items()}
        started = time.monotonic()
        for number in range(1, MINUTE_ROUNDS + 1):
            time.sleep(max(0, started + 60 * number / MINUTE_ROUNDS - time.monotonic()))
            for audience, _ in runs.values():
                audience.deliver()
        note = (
            f"The minute had {MINUTE_ROUNDS} deliveries to each, and took {time.monotonic() - started:.0f} s."
        )
        columns = {
            size: traffic(starts[size], counts.since(starts[size])) for size, (_, counts) in runs.items()
        }
    return table("consumers with a payload filter, on a real Pulsar", "consumers", columns, note)


@contextlib.contextmanager
def subscribed(bench: Bench, count: int) -> Iterator[tuple[Audience, Counts]]:
    """Yields consumers that have had their first message, and their gateway's traffic since it was ready."""
    topic = f"persistent://public/default/many-{count}"
    with (
        contextlib.closing(bench.pulsar.publisher(topic)) as publisher,
        contextlib.closing(CountingRelay(bench.pulsar)) as relay,
        bench.gateways(relay, 1) as [gateway],
        contextlib.closing(
            Audience(gateway, topic, lambda payloads: publisher.send((payload, {}) for payload in payloads))
        ) as audience,
    ):
        relay.counts = Counts()
        audience.subscribe(count)
        audience.deliver()
        yield audience, relay.counts


def traffic(start: Counts, minute: Counts) -> Figures:
    return {
        "until the first delivery: extra broker connections": start.broker_connections - CONNECTIONS,
        "until the first delivery: admin requests": start.admin_requests,
        "in the next minute: extra broker connections": minute.broker_connections,
        "in the next minute: admin connections": minute.admin_connections,
        "in the next minute: admin requests": minute.admin_requests,
    }
