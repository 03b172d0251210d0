"""Measures how the Pulsar gateway's requests, CPU time and memory grow with topics and consumers."""

import argparse
import re
import signal
import sys
import time

import servers

from .bench import DEFAULT_SIZE, Bench
from .cases import consumers, fan_out, instances, listing, recovery, small_queue, tables

# Pulsar starts with the first case that needs it. The cases that leave it with the most work come last.
CASES = {
    "listing-stand-in": listing.on_stand_in,
    "instances-stand-in": instances.on_stand_in,
    "consumers-stand-in": consumers.on_stand_in,
    "small-queue-pulsar": small_queue.on_pulsar,
    "fan-out-pulsar": fan_out.on_pulsar,
    "tables-pulsar": tables.on_pulsar,
    "recovery-pulsar": recovery.on_pulsar,
    "consumers-pulsar": consumers.on_pulsar,
    "listing-pulsar": listing.on_pulsar,
}
MIN_SIZE, MAX_SIZE = 1_000, 1_000_000


def main() -> None:
    parser = argparse.ArgumentParser(prog="scale", description=__doc__)
    parser.add_argument("--weir", required=True, metavar="BINARY", help="the binary under test")
    parser.add_argument(
        "--only", type=re.compile, default="", metavar="REGEX", help=f"selects among {', '.join(CASES)}"
    )
    parser.add_argument(
        "--size",
        type=int,
        default=DEFAULT_SIZE,
        metavar="TOPICS",
        help="the topics of the largest listing; below the default of %(default)s, all cases shrink with it",
    )
    arguments = parser.parse_args()
    if not MIN_SIZE <= arguments.size <= MAX_SIZE:
        parser.error(f"--size must be from {MIN_SIZE} to {MAX_SIZE}")
    names = [name for name in CASES if arguments.only.search(name)]
    if not names:
        parser.error(f"--only matches none of {', '.join(CASES)}")

    # Pulsar runs in its own process group, and is stopped only when the stack unwinds.
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, signal.default_int_handler)
    with Bench(arguments.weir, arguments.size) as bench:
        for name in names:
            started = time.monotonic()
            try:
                table = CASES[name](bench)
            except servers.StepError as error:
                sys.exit(f"{name}: {error}")
            print(f"{name} ({time.monotonic() - started:.0f} s): {table}\n", flush=True)


main()
