"""Compares the gateway's CPU time for ordinary filters with that for a simple one, on replayed frames.

Each row names a use, and after the semicolon its control. They take turns, and the first round is not
counted. Figures are medians, and ratios are medians of the rounds' ratios.
Exits with 1 if a target is missed.
"""

import argparse
import contextlib
import random
import re
import statistics
import sys
import uuid
from collections.abc import Callable

from . import replay
from .bench import Bench
from .gateway import Gateway
from .report import number, row
from .standalone import Standalone
from .uses import ROWS, Row, Use

RECORDED_MESSAGES = 1000


def prepare(use: Use, broker: replay.Replayer, gateways: list[Gateway]) -> list[Callable[[], float]]:
    """Returns for each gateway a function that reads a backlog, and returns microseconds per message."""
    data, topic, generator = use.data, f"persistent://public/{uuid.uuid4().hex}/{use.topic}", random.Random(1)
    if data.schema:
        broker.schemas[topic.encode()] = data.schema
    broker.entries.clear()
    client = Standalone(broker.address, "")
    with (
        contextlib.closing(client.client),
        contextlib.closing(client.publisher(topic, data.batch_size, data.compression)) as publisher,
    ):
        publisher.send(data.message(generator, n % 10 == 9) for n in range(RECORDED_MESSAGES))
    backlog, messages = replay.Backlog(broker.entries, data.repeats), RECORDED_MESSAGES * data.repeats

    def reader(gateway: Gateway) -> Callable[[], float]:
        def read() -> float:
            broker.backlog, before = backlog, gateway.cpu_seconds()
            replay.count(gateway.address, topic, messages // use.passing_one_in, data.batch_size > 1)
            return (gateway.cpu_seconds() - before) * 1e6 / messages

        for binding in filter(None, [use.required, use.binding]):
            gateway.call("PUT", "/weir/v1/bindings", {"topic": topic, **binding})
        return read

    return [reader(gateway) for gateway in gateways]


def report(label: str, case: Row, broker: replay.Replayer, gateways: list[Gateway], count: int) -> bool:
    """Prints a row, and returns whether the first gateway meets its target."""
    pairs = list(zip(*(prepare(use, broker, gateways) for use in (case.use, case.control)), strict=True))
    rounds = [[(use(), control()) for use, control in pairs] for _ in range(count + 1)][1:]
    cells, ratios = [], []
    for figures in zip(*rounds, strict=True):
        ratios.append(statistics.median(use / control for use, control in figures))
        cells += [
            *(number(statistics.median(column)) for column in zip(*figures, strict=True)),
            f"{ratios[-1]:.2f}x",
        ]
    is_met = case.target is None or ratios[0] <= case.target
    outcome = f"{case.target}x {'met' if is_met else 'MISSED'}" if case.target else ""
    print(row(label, *cells, outcome), flush=True)
    return is_met


def main() -> None:
    parser = argparse.ArgumentParser(prog="filter_cost", description=__doc__)
    parser.add_argument("--weir", required=True, metavar="BINARY", help="the binary under test")
    parser.add_argument("--previous", metavar="BINARY", help="a binary to compare it with")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="selects rows")
    parser.add_argument("--rounds", type=int, default=7)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        broker = stack.enter_context(contextlib.closing(replay.Replayer()))
        gateways: list[Gateway] = []
        for binary in filter(None, [arguments.weir, arguments.previous]):
            gateways += stack.enter_context(Bench(binary, 0).gateways(broker, 1))
        compared = ["previous", "control", "ratio"] if arguments.previous else []
        print(row("CPU microseconds for each message", "weir", "control", "ratio", *compared, "target"))
        labels = filter(arguments.only.search, ROWS)
        met = [report(label, ROWS[label], broker, gateways, arguments.rounds) for label in labels]
    sys.exit(0 if all(met) else 1)


if __name__ == "__main__":
    main()
