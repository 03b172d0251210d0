"""Measures the gateway's own CPU time for each message, on frames that a scripted broker replays.

With --pulsar, it uses a real broker and the stock Go consumer instead, and also measures latency.
The binaries take turns with HAProxy, which relays the same bytes without reading them.
The first round is not counted. Figures are medians, and ratios are medians of the rounds' ratios.
"""

import argparse
import contextlib
import json
import os
import pathlib
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

import servers

from . import replay
from .bench import Bench
from .gateway import Gateway, cpu_seconds
from .report import number, row
from .standalone import Standalone

TARGET = pathlib.Path(os.getenv("CARGO_TARGET_DIR", servers.WORKSPACE / "target"))
RECORDED_MESSAGES, REPEATS = 10_000, 20
# Pulsar takes about 100 µs for each entry.
STORED_SINGLES, STORED_ORDERS = 30_000, 200_000
LATENCY_MESSAGES = 2000

COMPONENT = {"class": "demo.UrgentWest"}
CEL = {"class": "weir.Cel", "config": {"expression": "payload.region == 'us-west' && payload.priority > 5"}}
ON_PROPERTIES = "properties.region == 'us-west' && int(properties.priority) > 5"
RULES = [
    {"path": "customer.email", "action": "hash"},
    {"path": "customer.street", "action": "keep-last", "count": 4},
]
REDACTION = {"class": "weir.Redact", "config": {"fields": RULES}}


def publish_singles(address: str, topic: str, count: int, size: int) -> None:
    broker = Standalone(address, "")
    with contextlib.closing(broker.client), contextlib.closing(broker.publisher(topic)) as publisher:
        regions = ("eu-west" if n % 10 else "us-west" for n in range(1, count + 1))
        for region in regions:
            payload = json.dumps({"region": region, "priority": 7, "note": "x" * (size - 48)})
            publisher.send([(payload.encode(), {"region": region, "priority": "7"})])


def run_orders(command: str, address: str, topic: str, count: int, argument: str) -> None:
    arguments = [command, f"pulsar://{address}", topic, str(count), argument]
    subprocess.check_output([TARGET / "pulsar/go-orders", *arguments], timeout=servers.TIMEOUT_SECONDS)


class Case(NamedTuple):
    # The size of its unbatched messages. Without it, they are batched orders.
    size: int | None = None
    binding: dict[str, object] | None = None
    passing_one_in: int = 1

    def publish(self, address: str, topic: str, count: int) -> None:
        if self.size:
            publish_singles(address, topic, count, self.size)
        else:
            run_orders("publish", address, topic, count, "json")


CASES = {
    "unbatched-relay": Case(1024),
    "unbatched-scan": Case(100, {"filters": [COMPONENT]}, 10),
    "unbatched-payload": Case(100, {"filters": [CEL]}, 10),
    "orders-relay": Case(),
    "orders-properties": Case(None, {"filters": [{**CEL, "config": {"expression": ON_PROPERTIES}}]}, 10),
    "orders-payload": Case(None, {"filters": [CEL]}, 10),
    "orders-redaction": Case(None, {"required": "pii", "filters": [REDACTION]}),
}

Broker = replay.Replayer | Standalone


class Route(NamedTuple):
    address: str
    pid: int


@contextlib.contextmanager
def haproxy(home: pathlib.Path, upstream: str) -> Iterator[Route]:
    address, config = servers.free_address(), home / "haproxy.cfg"
    timeouts = "".join(f"timeout {name} 1m\n" for name in ("connect", "client", "server"))
    # The gateway reads as much at a time.
    settings = "global\nmaxconn 10\ntune.bufsize 65536\n"
    config.write_text(f"{settings}listen relay\nbind {address}\n{timeouts}server broker {upstream}\n")
    with subprocess.Popen([TARGET / "tools/bin/haproxy", "-db", "-f", config]) as process:
        try:
            host, port = address.split(":")
            servers.until("HAProxy", lambda: socket.create_connection((host, int(port)))).close()
            yield Route(address, process.pid)
        finally:
            process.terminate()


def fill(broker: Broker, case: Case, topic: str) -> int:
    """Returns the number of messages in the backlog."""
    if isinstance(broker, Standalone):
        count = STORED_SINGLES if case.size else STORED_ORDERS
        broker.client.subscribe(topic, "keep").close()
        case.publish(broker.address, topic, count)
        return count
    broker.entries.clear()
    case.publish(broker.address, topic, RECORDED_MESSAGES)
    broker.backlog = replay.Backlog(broker.entries, REPEATS)
    return RECORDED_MESSAGES * REPEATS


def cpu_runs(
    name: str, broker: Broker, relay: Route | None, gateways: list[Gateway]
) -> list[Callable[[], float]]:
    case, topic = CASES[name], f"persistent://public/default/{name}"
    messages = fill(broker, case, topic)

    def microseconds(route: Route, delivered: int) -> float:
        before = cpu_seconds(route.pid)
        if isinstance(broker, Standalone):
            run_orders("all", route.address, topic, delivered, uuid.uuid4().hex)
        else:
            replay.count(route.address, topic, delivered, is_batched=not case.size)
        return (cpu_seconds(route.pid) - before) * 1e6 / messages

    runs: list[Callable[[], float]] = [partial(microseconds, relay, messages)] if relay else []
    for gateway in gateways:
        if case.binding:
            gateway.call("PUT", "/weir/v1/bindings", {"topic": topic, **case.binding})
        gateway.settle()
        runs.append(
            partial(
                microseconds, Route(gateway.address, gateway.process.pid), messages // case.passing_one_in
            )
        )
    return runs


def added_latency(gateway: str, direct: str) -> float:
    def median(address: str) -> float:
        script = servers.WORKSPACE / "tests/python/drivers/gateway_bench.py"
        arguments = ["latency", f"pulsar://{address}", uuid.uuid4().hex, str(LATENCY_MESSAGES)]
        return float(
            json.loads(subprocess.check_output([sys.executable, "-B", script, *arguments]))["seconds"]
        )

    return (median(gateway) - median(direct)) * 1e6


def report(label: str, runs: list[Callable[[], float]], arguments: argparse.Namespace) -> None:
    rounds = [[run() for run in runs] for _ in range(arguments.rounds + 1)][1:]
    cells = [number(statistics.median(column)) for column in zip(*rounds, strict=True)]
    if arguments.previous:
        cells.append(f"{statistics.median(figures[-2] / figures[-1] for figures in rounds):.2f}x")
    print(row(label, *cells), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="message_cost", description=__doc__)
    parser.add_argument("--weir", required=True, metavar="BINARY", help="the binary under test")
    parser.add_argument("--previous", metavar="BINARY", help="a binary to compare it with")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help=", ".join(CASES))
    parser.add_argument("--pulsar", action="store_true", help="use a real broker")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        home = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (home / "key").write_text("the key of the benchmark")
        settings = [f"plugins.hash-key-file={home / 'key'}"]
        broker: Broker
        if arguments.pulsar:
            # A stock client would bypass HAProxy after its lookup.
            broker, relay = stack.enter_context(Standalone.run()), None
        else:
            broker = stack.enter_context(contextlib.closing(replay.Replayer()))
            relay = stack.enter_context(haproxy(home, broker.address))
        gateways: list[Gateway] = []
        for binary in filter(None, [arguments.weir, arguments.previous]):
            gateways += stack.enter_context(Bench(binary, 0).gateways(broker, 1, settings))
            component = TARGET / "guests/urgent-west.wasm"
            subprocess.check_output([binary, "extension", "register", component, "--url", gateways[-1].admin])
        compared = ["previous", "ratio"] if arguments.previous else []
        print(row("CPU microseconds for each message", *["HAProxy"] * bool(relay), "weir", *compared))
        for name in filter(arguments.only.search, CASES):
            report(name, cpu_runs(name, broker, relay, gateways), arguments)
        if arguments.pulsar and arguments.only.search("latency"):
            label = "added p50 latency at 1,000 a second, in microseconds"
            report(
                label,
                [partial(added_latency, gateway.address, broker.address) for gateway in gateways],
                arguments,
            )


if __name__ == "__main__":
    main()
