"""Measures the gateway's own CPU time for each message, on frames that a scripted broker replays.

The binaries take turns with HAProxy, which relays the same bytes without reading them.
The first round is not counted. Figures are medians, and ratios are medians of the rounds' ratios.
"""

import argparse
import contextlib
import os
import pathlib
import re
import socket
import statistics
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from typing import NamedTuple

import servers

from . import replay
from .bench import Bench
from .gateway import Gateway, cpu_seconds
from .report import number, row
from .standalone import Standalone

TARGET = pathlib.Path(os.getenv("CARGO_TARGET_DIR", servers.WORKSPACE / "target"))
RECORDED_MESSAGES, REPEATS = 10_000, 20
MESSAGES = RECORDED_MESSAGES * REPEATS

COMPONENT = {"class": "demo.UrgentWest"}
CEL = {"class": "weir.Cel", "config": {"expression": "payload.region == 'us-west' && payload.priority > 5"}}
ON_PROPERTIES = "properties.region == 'us-west' && int(properties.priority) > 5"
RULES = [
    {"path": "customer.email", "action": "hash"},
    {"path": "customer.street", "action": "keep-last", "count": 4},
]
REDACTION = {"class": "weir.Redact", "config": {"fields": RULES}}


def record_singles(address: str, size: int) -> None:
    broker = Standalone(address, "")
    with contextlib.closing(broker.client), contextlib.closing(broker.publisher("recorded")) as publisher:
        regions = ("eu-west" if n % 10 else "us-west" for n in range(1, RECORDED_MESSAGES + 1))
        publisher.send((bytes(size), {"region": region, "priority": "7"}) for region in regions)


def record_orders(address: str) -> None:
    arguments = ["publish", f"pulsar://{address}", "recorded", str(RECORDED_MESSAGES), "json"]
    subprocess.check_output([TARGET / "pulsar/go-orders", *arguments])


class Case(NamedTuple):
    record: Callable[[str], None]
    binding: dict[str, object] | None = None
    delivered: int = MESSAGES


CASES = {
    "unbatched-relay": Case(lambda address: record_singles(address, 1024)),
    "unbatched-scan": Case(
        lambda address: record_singles(address, 100), {"filters": [COMPONENT]}, MESSAGES // 10
    ),
    "orders-relay": Case(record_orders),
    "orders-properties": Case(
        record_orders, {"filters": [{**CEL, "config": {"expression": ON_PROPERTIES}}]}, MESSAGES // 10
    ),
    "orders-payload": Case(record_orders, {"filters": [CEL]}, MESSAGES // 10),
    "orders-redaction": Case(record_orders, {"required": "pii", "filters": [REDACTION]}),
}


class Route(NamedTuple):
    address: str
    pid: int

    def microseconds(self, topic: str, delivered: int, is_batched: bool) -> float:
        before = cpu_seconds(self.pid)
        replay.count(self.address, topic, delivered, is_batched)
        return (cpu_seconds(self.pid) - before) * 1e6 / MESSAGES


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


def measure(name: str, broker: replay.Replayer, relay: Route, gateways: list[Gateway], rounds: int) -> str:
    case, topic = CASES[name], f"persistent://public/default/{name}"
    broker.entries.clear()
    case.record(broker.address)
    broker.backlog = replay.Backlog(broker.entries, REPEATS)
    runs = [(relay, MESSAGES)]
    for gateway in gateways:
        if case.binding:
            gateway.call("PUT", "/weir/v1/bindings", {"topic": topic, **case.binding})
        gateway.settle()
        runs.append((Route(gateway.address, gateway.process.pid), case.delivered))
    is_batched = broker.backlog.entries < MESSAGES
    costs = [
        [route.microseconds(topic, delivered, is_batched) for route, delivered in runs]
        for _ in range(rounds + 1)
    ][1:]
    medians = [number(statistics.median(column)) for column in zip(*costs, strict=True)]
    ratios = [statistics.median(cost[1] / cost[other] for cost in costs) for other in range(2, len(runs))]
    return row(name, *medians, *(f"{ratio:.2f}x" for ratio in ratios))


def main() -> None:
    parser = argparse.ArgumentParser(prog="message_cost", description=__doc__)
    parser.add_argument("--weir", required=True, metavar="BINARY", help="the binary under test")
    parser.add_argument("--previous", metavar="BINARY", help="a binary to compare it with")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help=", ".join(CASES))
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        home = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (home / "key").write_text("the key of the benchmark")
        settings = [f"plugins.hash-key-file={home / 'key'}"]
        broker = stack.enter_context(contextlib.closing(replay.Replayer()))
        relay = stack.enter_context(haproxy(home, broker.address))
        gateways: list[Gateway] = []
        for binary in filter(None, [arguments.weir, arguments.previous]):
            gateways += stack.enter_context(Bench(binary, 0).gateways(broker, 1, settings))
            component = TARGET / "guests/urgent-west.wasm"
            subprocess.check_output([binary, "extension", "register", component, "--url", gateways[-1].admin])
        compared = ["previous", "ratio"] if arguments.previous else []
        print(row("CPU microseconds for each message", "HAProxy", "weir", *compared))
        for name in filter(arguments.only.search, CASES):
            print(measure(name, broker, relay, gateways, arguments.rounds), flush=True)


if __name__ == "__main__":
    main()
