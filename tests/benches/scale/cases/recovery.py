"""The duplicates, time and memory of a recovery on two gateways, for two numbers of messages."""

import collections
import contextlib
import json
import random
import signal
import subprocess
import time
from typing import Any

import pulsar
import servers

from ..bench import Bench
from ..gateway import MIB, Gateway
from ..report import Figures, table

MESSAGES = 100_000, 1_000_000
MISSED, BATCH_SIZE = 100, 100

# A random half passes, which is the hardest set to remember.
RIGHT = "payload.wanted"
WRONG = "payload.wanted && !payload.missed"


def on_pulsar(bench: Bench) -> str:
    columns = {messages: measure(bench, messages) for messages in map(bench.scaled, MESSAGES)}
    note = f"JSON in batches of {BATCH_SIZE}; a random half is wanted, and {MISSED} of those are missed."
    return table("A recovery on two gateways, on a real Pulsar", "messages", columns, note)


class Subscription:
    """A Shared subscription with a consumer on each gateway, which has read behind the wrong filter."""

    def __init__(self, bench: Bench, gateways: list[Gateway], topic: str, name: str) -> None:
        self.bench, self.gateways, self.topic, self.name = bench, gateways, topic, name
        self.received: collections.Counter[int] = collections.Counter()
        bench.pulsar.call_topic("PUT", topic, f"subscription/{name}", {"ledgerId": -1, "entryId": -1})
        for expression in RIGHT, WRONG:
            gateways[0].bind(expression, topic=topic, subscription=name)
        self.drain()

    def receive(self, consumer: Any, message: Any) -> None:
        self.received[json.loads(message.data())["n"]] += 1
        consumer.acknowledge(message)

    def drain(self) -> None:
        with contextlib.ExitStack() as stack:
            for gateway in self.gateways:
                shared = pulsar.ConsumerType.Shared
                consumer = gateway.client.subscribe(
                    self.topic, self.name, shared, message_listener=self.receive
                )
                stack.callback(consumer.close)
            servers.until("an empty backlog", self.is_drained)

    def is_drained(self) -> bool:
        return bool(self.bench.pulsar.subscription(self.topic, self.name)["msgBacklog"] == 0)

    def recover(self, wanted: set[int]) -> tuple[float, int]:
        """Returns the seconds that the rollback takes, and the number of duplicates."""
        command = [self.bench.binary, "filter", "rollback", "--topic", self.topic, "-s", self.name]
        started = time.monotonic()
        subprocess.run(
            [*command, "--rewind", "--url", self.gateways[0].admin], check=True, capture_output=True
        )
        seconds = time.monotonic() - started
        self.drain()
        assert self.received.keys() == wanted, f"{len(wanted - self.received.keys())} messages are lost"
        return seconds, self.received.total() - len(wanted)


def publish(bench: Bench, topic: str, messages: int) -> set[int]:
    """Returns the numbers of the wanted messages."""
    generator = random.Random(1)
    wanted = set(generator.sample(range(messages), messages // 2))
    missed = set(generator.sample(sorted(wanted), MISSED))
    bench.pulsar.call_topic("PUT", topic, "subscription/keep")
    with contextlib.closing(bench.pulsar.publisher(topic, BATCH_SIZE)) as publisher:
        orders = ({"n": n, "wanted": n in wanted, "missed": n in missed} for n in range(messages))
        publisher.send((json.dumps(order).encode(), {}) for order in orders)
    return wanted


def restart(gateway: Gateway, how: signal.Signals) -> None:
    gateway.stop(how)
    gateway.start(gateway.binary)


def measure(bench: Bench, messages: int) -> Figures:
    topic = f"public/default/recovery-{messages}"
    wanted = publish(bench, topic, messages)
    with bench.gateways(bench.pulsar, 2) as gateways:
        running = Subscription(bench, gateways, topic, "running")
        before = max(gateway.heap_bytes() for gateway in gateways)
        seconds, duplicates = running.recover(wanted)
        grown = max(gateway.heap_bytes() for gateway in gateways) - before

        restarted = Subscription(bench, gateways, topic, "restarted")
        for gateway in gateways:
            restart(gateway, signal.SIGTERM)
        _, after_restart = restarted.recover(wanted)

        killed = Subscription(bench, gateways, topic, "killed")
        remembered = sum(gateway.metric("weir_remembered_acks_bytes") for gateway in gateways)
        restart(gateways[1], signal.SIGKILL)
        _, after_kill = killed.recover(wanted)
    return {
        "seconds for weir filter rollback --rewind": seconds,
        "KiB of remembered acknowledgements, on both gateways": remembered / 1024,
        "MiB by which a gateway's heap grows in the recovery": grown / MIB,
        "duplicates": duplicates,
        "duplicates after a clean restart of both": after_restart,
        "duplicates after a kill of one": after_kill,
    }
