"""The load time, memory and lookup cost of a table, for two numbers of rows."""

import contextlib
import json
import pathlib
import random
import statistics
import subprocess
import tempfile
import time
from typing import Any

import servers

from ..bench import Bench
from ..gateway import MIB, Gateway
from ..report import Figures, table

ROWS = 100_000, 1_000_000
MESSAGES, BATCH_SIZE = 300_000, 100
ROUNDS, SUBSCRIPTIONS, REPLACEMENTS = 5, 20, 100
FIRST_ID = 10_000_000

# Both pass the one message in a hundred whose customer is 0. Every other lookup finds a row.
CONSTANT, LOOKUP = "payload.customer == 0", '!(payload.customer in table("customers"))'


def on_pulsar(bench: Bench) -> str:
    columns = {rows: measure(bench, rows) for rows in map(bench.scaled, ROWS)}
    note = f"{bench.scaled(MESSAGES):,} JSON messages in batches of {BATCH_SIZE}; medians of {ROUNDS} rounds."
    return table("A lookup table of three columns, on a real Pulsar", "rows", columns, note)


def put(bench: Bench, gateway: Gateway, file: pathlib.Path, rows: int, version: int) -> float:
    """Returns the seconds that the command takes."""
    lines = (
        f"{FIRST_ID + row},tier-{(row + version) % 977},2026-01-{row % 28 + 1:02}\n" for row in range(rows)
    )
    file.write_text("id,tier,since\n" + "".join(lines))
    command = [bench.binary, "table", "put", "customers", str(file), "--key=id", "--force"]
    started = time.monotonic()
    subprocess.run([*command, "--url", gateway.admin], check=True, capture_output=True)
    return time.monotonic() - started


def scan(bench: Bench, gateway: Gateway, topic: str, name: str, expression: str) -> float:
    """Returns the gateway's CPU seconds for a new subscription to get through the topic."""
    path = f"subscription/{name}"
    bench.pulsar.call_topic("PUT", topic, path, {"ledgerId": -1, "entryId": -1})
    gateway.bind(expression, topic=topic, subscription=name)
    received: list[Any] = []

    def receive(consumer: Any, message: Any) -> None:
        received.append(message)
        consumer.acknowledge(message)

    started = gateway.cpu_seconds()
    with contextlib.closing(gateway.client.subscribe(topic, name, message_listener=receive)):
        servers.until("an empty backlog", lambda: bench.pulsar.subscription(topic, name)["msgBacklog"] == 0)
    assert len(received) == bench.scaled(MESSAGES) // 100, f"{name} received {len(received)} messages"
    return gateway.cpu_seconds() - started


def publish(bench: Bench, topic: str, rows: int) -> None:
    generator = random.Random(1)
    customers = [
        FIRST_ID + generator.randrange(rows) if n % 100 else 0 for n in range(bench.scaled(MESSAGES))
    ]
    bench.pulsar.call_topic("PUT", topic, "subscription/keep")
    with contextlib.closing(bench.pulsar.publisher(topic, BATCH_SIZE)) as publisher:
        orders = ({"id": n, "status": "paid", "customer": it} for n, it in enumerate(customers))
        publisher.send([(json.dumps(order).encode(), {}) for order in orders])


def measure(bench: Bench, rows: int) -> Figures:
    topic = f"public/default/tables-{rows}"
    publish(bench, topic, rows)
    with bench.gateways(bench.pulsar, 1) as [gateway], tempfile.TemporaryDirectory() as directory:
        file = pathlib.Path(directory, "customers.csv")
        for number in range(SUBSCRIPTIONS):
            scan(bench, gateway, topic, f"warm-{number}", CONSTANT)
        gateway.settle()
        before = gateway.heap_bytes()
        seconds = statistics.median(put(bench, gateway, file, rows, version) for version in range(ROUNDS))
        rounds = [
            [scan(bench, gateway, topic, f"{kind}-{n}", text) for kind, text in enumerate([CONSTANT, LOOKUP])]
            for n in range(ROUNDS)
        ]
        for number in range(ROUNDS, SUBSCRIPTIONS):
            scan(bench, gateway, topic, f"1-{number}", LOOKUP)
        gateway.settle()
        size, grown = file.stat().st_size, gateway.heap_bytes() - before
        memory = gateway.call("GET", "/weir/v1/tables/customers")["memory"]
        for version in range(REPLACEMENTS):
            put(bench, gateway, file, 1000, version)
        kept = len(list((gateway.home / "data/extensions/table-contents").iterdir()))
    return {
        "MiB of the file": size / MIB,
        "seconds for weir table put": seconds,
        "rows and index, relative to the file": memory / size,
        f"heap growth after {SUBSCRIPTIONS} subscriptions, relative to the file": grown / size,
        "CPU with a lookup, relative to a constant": statistics.median(
            lookup / base for base, lookup in rounds
        ),
        f"contents on disk after {REPLACEMENTS} replacements": kept,
    }
