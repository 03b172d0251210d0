"""The gateway's main job on real input, as a test and as a benchmark.

The flights of nycflights13 are published as JSON, with one payload in a thousand corrupted. A Key_Shared subscription has
a stock consumer on each of two gateway instances. Exactly the intact late flights must arrive, in order for each carrier.
The corrupted ones must be in quarantine, and the backlog must reach zero.

With --rounds, it also compares the rate with that of an intact topic. The first round is a warm-up and is not counted.
"""

import argparse
import contextlib
import json
import random
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

import pulsar
import servers
from drivers.flights import delay, flights

EXPRESSION = "payload.dep_delay != null && payload.dep_delay > 60"
TARGET_RATIO = 0.8
CORRUPTIONS = [
    lambda payload: payload[: len(payload) // 2],
    lambda payload: bytes(byte ^ 0x80 for byte in payload),
    lambda payload: payload.replace(b'"dep_delay"', b'"dep_de1ay"'),
    lambda payload: json.dumps({**json.loads(payload), "dep_delay": "late"}).encode(),
    lambda _payload: b"",
]


class Flights:
    """A topic of flights, and the results that its subscriptions must have."""

    def __init__(self, cluster, topic, count, corrupted_count):
        self.cluster, self.topic, self.late, self.corrupted = cluster, topic, {}, {}
        rows, results = set(random.Random(1).sample(range(count), corrupted_count)), set()
        producer = cluster.client.create_producer(
            topic,
            send_timeout_millis=servers.TIMEOUT_SECONDS * 1000,
            compression_type=pulsar.CompressionType.LZ4,
            block_if_queue_full=True,
            batching_enabled=True,
            batching_type=pulsar.BatchingType.KeyBased,
            # Batches end by size, so that both topics of the benchmark have the same ones.
            batching_max_publish_delay_ms=60_000,
        )
        for row, flight in flights(0, count):
            payload = json.dumps({**flight, "dep_delay": delay(flight)}).encode()
            if row in rows:
                payload = self.corrupted[row] = CORRUPTIONS[len(self.corrupted) % len(CORRUPTIONS)](payload)
            elif (delay(flight) or 0) > 60:
                self.late.setdefault(flight["carrier"], []).append((row, payload))
            producer.send_async(payload, lambda result, _: results.add(result), {"row": str(row)}, flight["carrier"])
        producer.flush()
        producer.close()
        assert results == {pulsar.Result.Ok}, results
        self.late_count = sum(map(len, self.late.values()))

    def consume(self, gateways, subscription):
        """Checks a new subscription. Returns the seconds from subscribing until the last late flight arrived."""
        received, started = [], time.perf_counter()
        options = {"consumer_type": pulsar.ConsumerType.KeyShared, "initial_position": pulsar.InitialPosition.Earliest}
        consumers = [
            gateway.client.subscribe(self.topic, subscription, consumer_name=str(index), **options)
            for index, gateway in enumerate(gateways)
        ]

        def receive(consumer):
            while len(received) < self.late_count or self.cluster.subscription(self.topic, subscription)["msgBacklog"]:
                idle = time.perf_counter() - (received[-1][0] if received else started)
                assert idle < servers.TIMEOUT_SECONDS, f"stalled after {len(received)} of {self.late_count} flights"
                with contextlib.suppress(pulsar.Timeout):
                    message = consumer.receive(200)
                    received.append((time.perf_counter(), consumer, message))
                    consumer.acknowledge(message)

        with ThreadPoolExecutor() as threads:
            list(threads.map(receive, consumers))
        for consumer in consumers:
            consumer.close()
        times, receivers, messages = zip(*received, strict=True)
        assert set(receivers) == set(consumers), "an instance delivered nothing"
        self.verify(messages, self.cluster.read(f"{self.topic}-{subscription}-WEIR-DLQ"))
        return max(times) - started

    def verify(self, messages, letters):
        assert len(messages) == self.late_count, f"{len(messages)} flights arrived instead of {self.late_count}"
        for carrier, expected in self.late.items():
            found = [content(message) for message in messages if message.partition_key() == carrier]
            assert found == expected, (
                f"{carrier}: wrong order, or wrong rows {dict(found).keys() ^ dict(expected).keys()}"
            )
        found = sorted(map(content, letters))
        assert found == list(self.corrupted.items()), (
            f"quarantined {[row for row, _ in found]}, not {list(self.corrupted)}"
        )


def content(message):
    return int(message.properties()["row"]), message.data()


def report(name, values, verdict=""):
    print(f"{name:<58}{statistics.median(values):>10.2f}  ({min(values):.2f} to {max(values):.2f})  {verdict}")


def benchmark(arguments, gateways, intact, dirty):
    """Returns whether the target is met."""
    rounds = [[one.consume(gateways, f"round-{n}") for one in (intact, dirty)] for n in range(arguments.rounds + 1)][1:]
    ratios = [intact_seconds / dirty_seconds for intact_seconds, dirty_seconds in rounds]
    is_met = statistics.median(ratios) >= TARGET_RATIO
    report("flights, 0.1% corrupted, thousands per second", [arguments.count / seconds / 1000 for _, seconds in rounds])
    verdict = f"target {TARGET_RATIO}.. {'met' if is_met else 'MISSED'}"
    report("flights, 0.1% corrupted, rate relative to intact ones", ratios, verdict)
    return is_met


def main(arguments, stack):
    cluster = servers.Cluster(arguments)
    stack.callback(cluster.client.close)
    namespace = stack.enter_context(cluster.namespace("flights"))
    settings = cluster.gateway_settings(stack.enter_context(tempfile.TemporaryDirectory(prefix="weir-state-")))
    gateways = [stack.enter_context(contextlib.closing(servers.Weir(arguments.weir, settings))) for _ in range(2)]
    gateways[0].bind(EXPRESSION, pattern=f"{namespace}/(dirty|intact)")
    dirty = Flights(cluster, f"{namespace}/dirty", arguments.count, round(arguments.count / 1000))
    if arguments.rounds:
        return benchmark(arguments, gateways, Flights(cluster, f"{namespace}/intact", arguments.count, 0), dirty)
    dirty.consume(gateways, "late")
    print(f"{arguments.count} flights: {dirty.late_count} delivered, {len(dirty.corrupted)} quarantined, no backlog")
    return True


parser = argparse.ArgumentParser(description=__doc__)
servers.add_arguments(parser)
parser.add_argument("--count", type=int, default=336_776, help="the number of flights; all by default")
parser.add_argument("--rounds", type=int, default=0)
with contextlib.ExitStack() as resources:
    is_passed = main(parser.parse_args(), resources)
sys.exit(0 if is_passed else 1)
