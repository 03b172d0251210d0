"""Payload test: for each schema type of the stock Java, Go and Python clients, filters agree with a stock consumer.

Each client has a driver with a table of rows: `tests/pulsar/java/payloads`, `tests/pulsar/go/payloads` and
`payload_driver.py`. A row is a topic. The driver writes its values singly and in batches, with their numbers in the
property `n`, and then a marker with `n=end`. It decodes them with an unfiltered consumer, and prints a line of JSON:

    topic        The topic's full name.
    evolves      Whether the topic has several schemas.
    messages     For each message, `n` and what a peek must show: `decoded-payload`, `decoded-key`, or a part of the
                 reason in `undecodable`. A Protobuf message may instead have its `value` in the client's own JSON.
    conditions   Each has a CEL `filter`. It also has `matches`, the result of the same condition in the client's
                 language for each message, or `failure`, a part of the reason why every message is quarantined.
    error        Instead of the last three, why the row could not run.

This script gives each condition a subscription, and prints every disagreement. weir must quarantine quickly, and have
`[[payloads]]` for the topics whose names end in `-described`, `-big-endian` and `-little-endian`.
"""

import argparse
import contextlib
import decimal
import json
import pathlib
import re
import subprocess
import sys
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pulsar
import servers
from pulsar.schema import AvroSchema

CONCURRENT_CHECKS = 12
TIME = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d+))?(Z|[+-]\d\d:\d\d)")


def drivers(target):
    """Returns the command of each client's driver."""
    built = target / "pulsar/payloads"
    class_path = f"{built}/java:{built}/protobuf/classes:{built}/protobuf/*:{target}/pulsar/java-4.2.4/*"
    java = [*servers.JVM, "-Xmx256m", "-Dslf4j.internal.verbosity=ERROR"]
    return {
        "java": [*java, "-cp", class_path, "Payloads"],
        "go": [built / "go"],
        "go-older": [built / "go-older"],
        "python": [sys.executable, servers.WORKSPACE / "tests/python/drivers/payload_driver.py"],
    }


def parse(text):
    """Parses JSON, and keeps all digits of its numbers."""
    return json.loads(text, parse_float=decimal.Decimal)


def canonical(text):
    """Removes the trailing zeros from the fraction of an RFC 3339 time."""
    time = TIME.fullmatch(text)
    return (time[1], (time[2] or "").rstrip("0"), time[3]) if time else text


def differences(path, decoded, shown, evolves):
    """Yields where a peek differs from the consumer's value. A null field may be absent."""
    if isinstance(decoded, dict) and isinstance(shown, dict):
        # weir also shows the fields that only the writer's schema has.
        for name in decoded if evolves else decoded | shown:
            yield from differences(f"{path}.{name}", decoded.get(name), shown.get(name), evolves)
    elif isinstance(decoded, list) and isinstance(shown, list) and len(decoded) == len(shown):
        for index, pair in enumerate(zip(decoded, shown, strict=True)):
            yield from differences(f"{path}[{index}]", *pair, evolves)
    elif isinstance(decoded, str) and isinstance(shown, str) and canonical(decoded) == canonical(shown):
        return
    elif decoded != shown or isinstance(decoded, bool) != isinstance(shown, bool):
        yield f"{path} is {shown!r}, but the consumer has {decoded!r}"


def filtered(expression):
    """Returns the properties of a consumer with this filter, which also passes the end marker."""
    return {"weir.filter": f"cel:properties.n == 'end' || ({expression})"}


def until_end(consumer):
    while (message := consumer.receive(servers.TIMEOUT_SECONDS * 1000)).properties()["n"] != "end":
        yield message


class Checker(servers.Server):
    """Compares weir with the rows of the drivers. Each check returns its disagreements."""

    def get(self, route, **parameters):
        return self.call("GET", f"/weir/v1/{route}?{urllib.parse.urlencode(parameters)}")

    def check_peek(self, row):
        peeked = self.get("messages", topic=row["topic"], count=len(row["messages"]) + 1)["messages"]
        peeked = {message["properties"]["n"]: message for message in peeked}
        found = {}
        for expected in row["messages"]:
            message, problems = peeked[expected["n"]], []
            if "undecodable" in expected and expected["undecodable"] not in (message.get("undecodable") or ""):
                problems.append(f"no reason names {expected['undecodable']}: {message}")
            for part in expected.keys() & {"decoded-payload", "decoded-key"}:
                if message.get("undecodable"):
                    problems.append(message["undecodable"])
                else:
                    problems += differences(part, expected[part], parse(message.get(part) or "null"), row["evolves"])
            for problem in set(problems):
                found.setdefault(problem, []).append(int(expected["n"]))
        return [f"peek of {numbers}: {problem}" for problem, numbers in found.items()]

    def subscribe(self, topic, name, **options):
        consumer = self.client.subscribe(topic, name, initial_position=pulsar.InitialPosition.Earliest, **options)
        return contextlib.closing(consumer)

    def check_condition(self, row, name, condition):
        with self.subscribe(row["topic"], name, properties=filtered(condition["filter"])) as consumer:
            delivered = [int(message.properties()["n"]) for message in until_end(consumer)]
            reasons = self.quarantined(row["topic"], name, len(row["messages"]) + 1)
        return [f"{condition['filter']}: {problem}" for problem in judge(row, condition, delivered, reasons)]

    def check_new_schema(self, row):
        """Registers a schema with a new default while a filter runs. The old producer goes on writing."""
        topic, expression = row["topic"], "has(payload.region) && payload.region == 'eu' && payload.amount > 7"
        fields = [{"name": "amount", "type": "int"}, {"name": "region", "type": "string", "default": "eu"}]
        older, newer = (AvroSchema(None, {"type": "record", "name": "Account", "fields": fields[:n]}) for n in (1, 2))
        producer = self.client.create_producer(topic, schema=older)
        with self.subscribe(topic, "s", properties=filtered(expression)) as consumer:
            producer.send({"amount": 1}, properties={"n": "0"})
            self.quarantined(topic, "s", 1)
            self.client.create_producer(topic, schema=newer).close()
            for number, amount in ("1", 8), ("2", 2), ("end", 0):
                producer.send({"amount": amount}, properties={"n": number})
            delivered = [int(message.properties()["n"]) for message in until_end(consumer)]
            reasons = self.quarantined(topic, "s", 4)
        with self.subscribe(topic, "typed", schema=newer) as consumer:
            values = [message.value() for message in until_end(consumer)]
        written = {"messages": [{"n": number} for number in range(len(values))]}
        condition = {"matches": [value["region"] == "eu" and value["amount"] > 7 for value in values]}
        return [f"{expression}: {problem}" for problem in judge(written, condition, delivered, reasons)]

    def quarantined(self, topic, name, count):
        """Waits until each of `count` messages has a verdict or is in quarantine, and returns the latter's reasons."""

        def undecided():
            [chain] = (each["chain"] for each in self.get("subscriptions", topic=topic) if each["name"] == name)
            reasons = self.get("quarantine", topic=topic, subscription=name)["messages"] if chain["failed"] else []
            return count - chain["accepted"] - chain["rejected"] - len(reasons), [each["reason"] for each in reasons]

        return servers.until(f"verdicts for {name}", undecided, lambda result: result[0] <= 0)[1]


def judge(row, condition, delivered, reasons):
    """Yields what is wrong with the outcome of a filter."""
    messages = row["messages"]
    if "failure" in condition:
        if delivered or len(reasons) != len(messages) or any(condition["failure"] not in each for each in reasons):
            yield f"must fail on all, naming {condition['failure']}; delivered {delivered}, quarantined {reasons}"
        return
    expected = [int(message["n"]) for message, is_match in zip(messages, condition["matches"], strict=True) if is_match]
    if len(expected) in (0, len(messages)):
        yield "the row proves nothing, because the condition is the same for all its values"
    if reasons:
        yield f"quarantined {len(reasons)}: {'; '.join(sorted(set(reasons)))}"
    if delivered != expected:
        yield f"delivered {delivered}, but the consumer's values match for {expected}"


def attempt(check, row, *arguments):
    """Runs a check, and returns its disagreements or its error, each with the name of the row."""
    try:
        problems = check(row, *arguments)
    except (pulsar.PulsarException, servers.StepError) as error:
        problems = [f"{check.__name__}{arguments}: {error!r}"]
    return [f"{row['topic'].rpartition('/')[2]}: {problem}" for problem in problems]


def run_client(name, command, checker, threads):
    """Checks each row as soon as the driver prints it. Returns a summary and the disagreements."""
    rows, problems, checks = [], [], []
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], stdout=subprocess.PIPE) as driver:
        for row in map(parse, driver.stdout):
            if "error" in row:
                problems.append(f"{row['topic']}: {row['error']}")
                continue
            rows.append(row)
            checks.append(threads.submit(attempt, checker.check_peek, row))
            for index, condition in enumerate(row["conditions"]):
                checks.append(threads.submit(attempt, checker.check_condition, row, f"s{index}", condition))
    if driver.returncode or not rows:
        problems.append(f"{name}: the driver exited with status {driver.returncode} after {len(rows)} rows")
    problems += [problem for check in checks for problem in check.result()]
    return f"{name}: {len(rows)} rows, {len(checks) - len(rows)} conditions", problems


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url", help="weir's service URL")
    parser.add_argument("admin", help="weir's admin URL")
    parser.add_argument("namespace", help="one without these topics, whose schemas need only be backward compatible")
    parser.add_argument(
        "--target", type=pathlib.Path, default=servers.WORKSPACE / "target", help="Cargo's target directory"
    )
    newest = ["java", "go", "python"]
    parser.add_argument("--client", action="append", choices=[*newest, "go-older"], help="run only this client's rows")
    arguments = parser.parse_args()
    checker = Checker(*(urllib.parse.urlsplit(url).netloc for url in (arguments.url, arguments.admin)))
    commands = drivers(arguments.target)
    with ThreadPoolExecutor(CONCURRENT_CHECKS) as threads, ThreadPoolExecutor(len(commands)) as clients:

        def run(name):
            where = [arguments.url, f"persistent://{arguments.namespace}/{name}-", arguments.target / "pulsar/payloads"]
            return run_client(name, commands[name] + where, checker, threads)

        live = {"topic": f"persistent://{arguments.namespace}/new-schema"}
        new_schema = threads.submit(attempt, checker.check_new_schema, live)
        results = [*clients.map(run, arguments.client or newest), ("a new schema: 1 row", new_schema.result())]
    checker.client.close()
    for summary, problems in results:
        print(summary, *sorted(problems), sep="\n  ")
    return int(any(problems for _, problems in results))


if __name__ == "__main__":
    sys.exit(main())
