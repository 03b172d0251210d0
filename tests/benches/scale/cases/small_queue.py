"""Deliveries to a stock consumer with a small receiver queue, a selective filter and a distant broker."""

import contextlib
import time

import pulsar
import servers

from ..bench import Bench
from ..gateway import Gateway
from ..relay import CountingRelay
from ..report import Figures, table

ROUND_TRIP_SECONDS = 0.01
RECEIVER_QUEUES = 1, 10
# The backlog for each batch size.
BACKLOGS = {1: 30_000, 100: 60_000}
PASSING_ONE_IN = 100
# A consumer stops at its first message after this time, or at the end of the backlog.
READ_SECONDS = 3


def on_pulsar(bench: Bench) -> str:
    columns: dict[int, Figures] = {queue: {} for queue in RECEIVER_QUEUES}
    bench.pulsar.create_namespace("public/small-queue")
    with (
        contextlib.closing(CountingRelay(bench.pulsar, ROUND_TRIP_SECONDS)) as relay,
        bench.gateways(relay, 1) as [gateway],
    ):
        for batch_size, backlog in BACKLOGS.items():
            topic = f"persistent://public/small-queue/batches-of-{batch_size}"
            numbers = range(bench.scaled(backlog))
            with contextlib.closing(bench.pulsar.publisher(topic, batch_size)) as publisher:
                publisher.send((b"%d" % n, {"bucket": str(n % PASSING_ONE_IN)}) for n in numbers)
            form = "unbatched" if batch_size == 1 else f"batches of {batch_size}"
            for queue, figures in columns.items():
                gateway.bind('properties.bucket == "0"', topic=topic, subscription=f"filtered-{queue}")
                plain = rate(gateway, topic, f"plain-{queue}", queue, numbers)
                filtered = rate(gateway, topic, f"filtered-{queue}", queue, numbers[::PASSING_ONE_IN])
                figures[f"{form}: unfiltered"] = plain
                figures[f"{form}: with a 1% filter"] = filtered
                figures[f"{form}: filtered, relative to unfiltered"] = filtered / plain
    title = f"deliveries a second, Exclusive, from a real Pulsar {ROUND_TRIP_SECONDS * 1000:.0f} ms away"
    return table(title, "receiver queue", columns)


def rate(gateway: Gateway, topic: str, subscription: str, queue: int, expected: range) -> float:
    """Returns the deliveries a second after the first one, which also waits for the subscription."""
    consumer = gateway.client.subscribe(
        topic,
        subscription,
        consumer_type=pulsar.ConsumerType.Exclusive,
        initial_position=pulsar.InitialPosition.Earliest,
        receiver_queue_size=queue,
    )
    times = []
    with contextlib.closing(consumer):
        for number in expected:
            message = consumer.receive(servers.TIMEOUT_SECONDS * 1000)
            times.append(time.perf_counter())
            assert int(message.data()) == number, f"{subscription} got {message.data()} instead of {number}"
            consumer.acknowledge(message)
            if times[-1] - times[0] > READ_SECONDS:
                break
    return (len(times) - 1) / (times[-1] - times[0])
