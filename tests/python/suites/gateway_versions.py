"""Tests the gateway in front of one Pulsar release: the cases of `gateway_version_cases`, then the differential test.

The broker has its default settings. The profile `features` also turns on what some cases need.
"""

import argparse
import contextlib
import os
import pathlib
import re
import subprocess
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

import servers
from gateway_version_cases import CASES, Fixture

INTERCEPTORS = [
    f"org.apache.pulsar.common.intercept.Append{name}MetadataInterceptor" for name in ("BrokerTimestamp", "Index")
]
PROFILES = {
    "defaults": [],
    "features": [
        "transactionCoordinatorEnabled=true",
        "systemTopicEnabled=true",
        f"brokerEntryMetadataInterceptors={','.join(INTERCEPTORS)}",
        "exposingBrokerEntryMetadataToClientEnabled=true",
        # So that small messages are chunked.
        "maxMessageSize=65536",
    ],
}
# The differential test's cases in the short form, and those of each profile otherwise.
SAMPLE = (
    r"^(individual.shared|cumulative.failover|transaction-abort.key-shared)/(java-4.0.9-off|java-4.1.1-on)/selective/"
)
DIFFERENTIAL = {
    "defaults": ["--skip", "^(transaction|chunks)"],
    "features": ["--only", "^(transaction|chunks).*/selective/"],
}


@contextlib.contextmanager
def broker(arguments, profile):
    """Yields the addresses of a broker."""
    if arguments.broker:
        yield arguments.broker
        return
    command = [servers.WORKSPACE / "tests/pulsar/versions/start", arguments.target / "pulsar/versions" / arguments.line]
    with subprocess.Popen(
        [*command, *PROFILES[profile]], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as script:
        if not (addresses := script.stdout.readline().strip()):
            raise servers.StepError(f"Pulsar {arguments.line} did not start")
        yield addresses


def perform(fixture, case):
    started, failure = time.monotonic(), ""
    try:
        case.steps(fixture)
    except Exception:  # noqa: BLE001
        failure = traceback.format_exc()
    outcome = "FAILED" if failure else "passed"
    print(f"{outcome} {case.name} in {time.monotonic() - started:.1f} s\n{failure}", end="", flush=True)
    return not failure


def check(arguments, profile):
    """Returns whether each case has passed."""
    print(f"Pulsar {arguments.line}, {profile}", flush=True)
    cases = [case for case in CASES if re.search(arguments.only, case.name) and case.line in (None, arguments.line)]
    cases = [case for case in cases if (case.profile == profile if arguments.full else case.is_short)]
    with broker(arguments, profile) as arguments.cluster:
        with Fixture(arguments) as fixture, ThreadPoolExecutor(4) as threads:
            results = list(threads.map(lambda case: perform(fixture, case), cases))
        if re.search(arguments.only, "differential"):
            command = [sys.executable, pathlib.Path(__file__).with_name("gateway_differential.py"), "--gateway-only"]
            command += ["--weir", arguments.weir, "--target", arguments.target, "--cluster", arguments.cluster]
            command += DIFFERENTIAL[profile] if arguments.full else ["--only", SAMPLE]
            # Directly on 2.10, too, some of Java's retries do not arrive.
            command += ["--skip", "^retry.*/java"] if arguments.line == "2.10" else []
            results.append(subprocess.call(command) == 0)
    return results


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    servers.add_arguments(parser)
    parser.add_argument("line", help="the release, such as 4.0")
    parser.add_argument("--full", action="store_true", help="run all cases, on a broker for each profile")
    parser.add_argument("--profile", choices=PROFILES, help="with --full, use only this profile")
    parser.add_argument("--only", default="", help="run the cases that match this regular expression")
    parser.add_argument("--broker", help="the line that tests/pulsar/versions/start printed, to reuse that broker")
    arguments = parser.parse_args()
    profiles = [name for name in PROFILES if arguments.profile in (None, name)] if arguments.full else ["features"]
    results = [result for profile in profiles for result in check(arguments, profile)]
    # The Python client can crash while the interpreter shuts down.
    os._exit(0 if results and all(results) else 1)


main()
