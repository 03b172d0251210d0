"""Differential test: a consumer behind a filter observes what it would on a RocketMQ that got only the accepted messages.

Each case is named BROKER/SCENARIO/CONSUMER/SELECTOR/CLIENT/ROUTE, where the route is `gateway` or `embedded`. Its
deliveries, their order, its committed offsets and its dead letters are compared with those of the same stock consumer
directly on the cluster. The messages on which the filter reaches no verdict must be dead letters too.
"""

import argparse
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor

from rocketmq_cases import processes
from rocketmq_cases.processes import NEWEST_BROKER, Cluster
from rocketmq_cases.scenarios import SCENARIOS
from rocketmq_cases.stage import Stage

VERSIONS = (NEWEST_BROKER, "4.9.7")


def select(arguments, version, scenario):
    # The embedded broker is compared with one version.
    cases = [case for case in scenario.cases(version) if version == NEWEST_BROKER or case.route != "embedded"]
    if arguments.full or arguments.exhaustive or arguments.only:
        cases = [case for case in cases if arguments.exhaustive or scenario.is_in_turn(case, version)]
        return [case for case in cases if re.search(arguments.only, f"{version}/{scenario.name}/{case}")]
    return [case for case in cases if version == NEWEST_BROKER and scenario.is_sampled(case)]


def perform(stage):
    started, name = time.monotonic(), f"{stage.cluster.version}/{stage.scenario.name}"
    faults = stage.perform()
    lines = [f"{name}: {len(stage.cases)} cases in {time.monotonic() - started:.0f} s\n"]
    print("".join(lines + [f"FAILED {name}/{case}: {fault}\n" for case, fault in faults.items()]), end="")
    return len(faults)


def check(lab, version, plan):
    """Runs the scenarios on one version of RocketMQ, and returns the number of failed cases."""
    shared = Cluster(lab, version, version)

    def set_up(scenario):
        name = f"{version}-{scenario.name}"
        cluster = Cluster(lab, version, name, scenario.has_replica) if scenario.has_own_cluster else shared
        return Stage(lab, cluster, scenario, plan[scenario])

    with ThreadPoolExecutor(lab.arguments.jobs) as threads:
        early = {scenario: set_up(scenario) for scenario in plan if scenario.starts_early}
        shared.start(shared.brokers[1])
        # Those that wait longest start first, and a second cluster runs when little else does.
        order = sorted(plan, key=lambda scenario: (scenario.has_own_cluster, -scenario.extra_seconds))
        failed = sum(threads.map(lambda scenario: perform(early.get(scenario) or set_up(scenario)), order))
    shared.close()
    return failed


def main(lab):
    total = failed = 0
    for version in VERSIONS:
        plan = {scenario: cases for scenario in SCENARIOS if (cases := select(lab.arguments, version, scenario))}
        if plan and version.startswith(lab.arguments.broker):
            total += sum(map(len, plan.values()))
            failed += check(lab, version, plan)
    print(
        f"{total - failed} of {total} cases passed; repeat one with: make full-rocketmq ARGS='--exhaustive --only NAME'"
    )
    return total > 0 and not failed


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--full", action="store_true", help="run the whole matrix instead of the sample")
parser.add_argument("--exhaustive", action="store_true", help="use every client where they would take turns")
parser.add_argument("--broker", default="", help="use only this version of RocketMQ: 4.9 or 5.4")
parser.add_argument("--only", default="", help="run the cases of the matrix that match this regular expression")
parser.add_argument("--jobs", type=int, default=6, help="the number of scenarios that run at once")
parser.add_argument("--previous", type=os.path.abspath, help="an earlier release, which runs until weir is restarted")
processes.run(parser, main)
