"""Moves weir between random states under traffic, and compares every outcome and preview with a model.

A seed fixes the states and the routes, but not the timing.
"""

import argparse
import functools
import os
import re
import time

from changes.scenarios import EMBEDDED, GATEWAY
from changes.stage import Stage
from servers import Cluster, StepError, add_arguments


def main(arguments: argparse.Namespace) -> bool:
    cluster, has_passed = functools.cache(lambda: Cluster(arguments)), True
    named = {f"embedded-{it.__name__}": it for it in EMBEDDED} | {f"gateway-{it.__name__}": it for it in GATEWAY}
    selected = {name: scenario for name, scenario in named.items() if re.search(arguments.only, name)}
    if not selected:
        parser.error(f"--only matches none of {', '.join(named)}")
    for seed in range(arguments.seed, arguments.seed + arguments.seeds):
        for name, scenario in selected.items():
            with Stage(arguments, cluster() if name.startswith("gateway") else None, name, seed) as stage:
                start = time.monotonic()
                try:
                    scenario(stage)
                except StepError as error:
                    stage.problems += [str(error), *(weir.log.read_text()[-3000:] for weir in stage.weirs)]
                stage.problems += [problem for traffic in stage.traffic for problem in traffic.problems()]
                sent = stage.sent + sum(len(it.allowed) for it in stage.traffic)
                delivered = stage.delivered + sum(len(it.received) for it in stage.traffic)
                result = f"{sent} messages, {delivered} deliveries, {time.monotonic() - start:.0f} s"
                print(
                    f"{'FAILED' if stage.problems else 'ok'} --only {name} --seed {seed}: {result}",
                    *stage.problems,
                    sep="\n  ",
                    flush=True,
                )
                has_passed &= not stage.problems
    return has_passed


parser = argparse.ArgumentParser(description=__doc__)
add_arguments(parser)
parser.add_argument("--only", default="", help="a regular expression for the names of scenarios")
parser.add_argument("--seed", type=int, default=1, help="the first seed")
parser.add_argument("--seeds", type=int, default=1, help="the number of seeds")
parser.add_argument("--length", type=int, default=2, help="a factor for the number of changes in a scenario")
parser.add_argument("--previous", help="the binary to upgrade from")
# The client's listener threads must not call into an interpreter that is shutting down.
os._exit(0 if main(parser.parse_args()) else 1)
