"""Differential test: a consumer behind a filter observes what it would on a Pulsar that got only the accepted messages.

Each case is named SCENARIO.TYPE/CLIENT/FILTER/ROUTE, where the route is `gateway` or `embedded`. Any difference from the
same case directly on Pulsar fails the test, unless docs/batches.md lists it.
"""

import argparse
import itertools
import os
import re
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import servers
from differential.clients import Driver
from differential.comparison import compare, describe
from differential.known import KNOWN, documented
from differential.run import FILTERS, Run
from differential.scenarios import SCENARIOS
from differential.stage import Stage


def sample(clients, turn):
    """Returns the clients and filters of the short form. The last two differ between scenarios."""
    rewritten = [client for client in clients if str(client) in ("python-on", "go-on", "java-4.0.9-on")] or clients
    return [
        (clients[0], "selective"),
        (rewritten[turn % len(rewritten)], "selective"),
        (clients[turn % len(clients)], ["none", "selective-copied", "all", "none-copied", "selective"][turn % 5]),
    ]


def select(arguments, turn, scenario):
    """Returns the cases of a scenario as (client, filter, route)."""
    if arguments.full or arguments.only:
        pairs = itertools.product(scenario.clients, FILTERS if scenario.is_short or arguments.only else ["selective"])
    else:
        pairs = sample(scenario.clients, turn) if scenario.is_short else []
    routes = ["gateway", "embedded"] if scenario.runs_embedded else ["gateway"]
    cases = dict.fromkeys((*pair, route) for pair in pairs for route in routes)
    if not arguments.full and not arguments.only:
        # Each client and filter of the sample takes its turn on the embedded broker.
        cases = [case for case in cases if case[2] == "gateway" or case[:2] == pairs[turn % len(pairs)]]

    def is_wanted(name):
        return re.search(arguments.only, name) and not any(re.search(skipped, name) for skipped in arguments.skip)

    return [case for case in cases if is_wanted("/".join([scenario.name, *map(str, case)]))]


def check(stage, cases):
    """Runs the cases, and returns how many passed, failed, and showed each known difference."""
    started, totals = time.monotonic(), Counter()
    runs = {Run(stage, *case): (case[0], "selective" if case[1].startswith("selective") else "none") for case in cases}
    references = {key: Run(stage, *key, "pulsar") for key in runs.values()}
    stage.perform([*runs, *references.values()])
    lines = [f"{stage.scenario.name}: {len(runs)} cases in {time.monotonic() - started:.1f} s"]
    for run, key in runs.items():
        failures, known = compare(run, references[key])
        totals.update(["failed" if failures else "passed", *known])
        if failures:
            lines += [f"FAILED {run.name}: {'; '.join(failures)}", f"    entries: {describe(run)}"]
            log = run.server.log.read_text().splitlines()
            lines += [f"    {line}" for line in log if run.topic in line or "panicked" in line][-5:]
    print("\n".join(lines) + "\n", end="", flush=True)
    return totals


def main(arguments):
    if documented() != set(KNOWN):
        raise ValueError(f"the table of differences and the test disagree on {documented() ^ set(KNOWN)}")
    for one in SCENARIOS:
        one.runs_embedded &= not arguments.gateway_only
    plan = [(one, cases) for turn, one in enumerate(SCENARIOS) if (cases := select(arguments, turn, one))]
    cluster = servers.Cluster(arguments)
    libraries = {client.library for _, cases in plan for client, *_ in cases}
    built = {"go": "go-older"} if arguments.older_go else {}
    drivers = {library: Driver(built.get(library, library), arguments.target, cluster.url) for library in libraries}
    with cluster.namespace("differential") as namespace:

        def perform(planned):
            scenario, cases = planned
            with Stage(arguments, cluster, drivers, namespace, scenario) as stage:
                return check(stage, cases)

        totals = sum(ThreadPoolExecutor(arguments.jobs).map(perform, plan), Counter())
    print(
        f"seed {arguments.seed}: {dict(totals)}; repeat a case with: make differential ARGS='--only NAME'", flush=True
    )
    if arguments.full and not arguments.only and (unseen := set(KNOWN) - set(totals)):
        raise ValueError(f"these differences no longer occur; remove them from the table: {unseen}")
    return totals["passed"] > 0 and not totals["failed"]


parser = argparse.ArgumentParser(description=__doc__)
servers.add_arguments(parser)
parser.add_argument("--full", action="store_true", help="run the whole matrix")
parser.add_argument("--only", default="", help="run the cases of the matrix that match this regular expression")
parser.add_argument("--skip", action="append", default=[], help="leave out the cases that match this expression")
parser.add_argument("--gateway-only", action="store_true", help="leave out the embedded broker")
parser.add_argument("--older-go", action="store_true", help="use the Go client of `make older-go`")
parser.add_argument("--seed", type=int, default=1)
parser.add_argument("--jobs", type=int, default=4, help="the number of scenarios that run at once")
parser.add_argument("--previous", help="an earlier release, which runs until a scenario restarts weir")
try:
    is_passed = main(parser.parse_args())
except Exception:  # noqa: BLE001
    traceback.print_exc()
    is_passed = False
# After an error, runs may still be waiting for each other.
os._exit(0 if is_passed else 1)
