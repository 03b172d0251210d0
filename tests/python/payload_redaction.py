"""Redaction test: a stock typed consumer decodes a redacted message to what redacting its decoded original gives.

Usage: payload_redaction.py URL ADMIN-URL NAMESPACE TARGET, for a weir whose hash key is `KEY`. The drivers of
`payload_filters.py` run their rows twice, once on topics with a required binding. Every disagreement is printed.
"""

import hmac
import pathlib
import subprocess
import sys
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import servers
from payload_filters import differences, drivers, parse

KEY = b"the key of the payload test"


def rule(path, action, **more):
    return {"path": path, "action": action, **more}


RECORD = [rule("note", "hash"), rule("lines[*].sku", "replace", value="é"), rule("counts[*]", "replace", value=0)]
GO_RECORD = [rule("note", "hash"), rule("tags[*]", "keep-last", count=0), rule("counts.x", "remove")]
ORDER = [rule("customer", "hash"), rule("card", "keep-last", count=2), rule("total", "remove")]
LINE = [rule("sku", "hash"), rule("quantity", "replace", value=-300)]
ROWS = {
    "java": {
        "avro": [*RECORD, rule("first", "remove"), rule("status", "replace", value="SHIPPED")],
        "json": [*RECORD, rule("first", "remove"), rule("status", "replace", value="SHIPPED")],
        "avro-evolution": [rule("buyer", "hash")],
        "avro-tombstones": LINE,
        "protobuf-native": [*ORDER, rule("deltas[*]", "replace", value=7), rule("note", "keep-last", count=1)],
        "protobuf-native-evolution": [rule("buyer", "hash")],
        "inline-avro": LINE,
        "inline-json": LINE,
        "separated-avro": LINE,
    },
    "go": {"avro": GO_RECORD, "json": GO_RECORD, "protobuf-native": ORDER},
    "python": {"avro": RECORD, "json": [*RECORD, rule("serial", "remove")], "protobuf-native": ORDER},
}


def hashed(text):
    digits = hmac.digest(KEY, f"public/{text}".encode(), "sha256").hex()[:32]
    return digits + hmac.digest(KEY, digits.encode(), "sha256").hex()[:16]


def redact(value, steps, applied):
    match steps, value, applied:
        case (_, None, _) | ([], _, {"action": "remove"}):
            return None
        case [], _, {"action": "replace"}:
            return applied["value"]
        case [], _, {"action": "hash"}:
            return value and hashed(value)
        case [], _, {"count": count}:
            return value[max(len(value) - count, 0) :].rjust(len(value), "*")
        case [_, *rest], list(), _:
            return [redact(item, rest, applied) for item in value]
        case [step, *rest], _, _:
            return {name: redact(item, rest, applied) if step in (name, "*") else item for name, item in value.items()}


def compare(rules, originals, results):
    changed = 0
    for original, result in zip(originals, results, strict=True):
        part = "value" if "value" in original else "decoded-payload"
        expected = original[part]
        for each in rules:
            expected = redact(expected, each["path"].replace("[*]", ".*").split("."), each)
        changed += expected != original[part]
        yield from differences(original["n"], original | {part: expected}, result, False)
    if not changed:
        yield "the row proves nothing, because the rules change no value"


def main(url, admin, namespace, target):
    server = servers.Server(*(urllib.parse.urlsplit(each).netloc for each in (url, admin)))

    def run(client, prefix):
        topics = f"persistent://{namespace}/{prefix}-{client}-"
        command = [*drivers(pathlib.Path(target))[client], url, topics, f"{target}/pulsar/payloads", *ROWS[client]]
        lines = subprocess.check_output(["setpriv", "--pdeathsig", "KILL", *command]).splitlines()
        return {row["topic"].removeprefix(topics): row for row in map(parse, lines)}

    def check(client):
        for name, rules in ROWS[client].items():
            filters = [{"class": "weir.Redact", "config": {"fields": rules}}]
            topic = f"{namespace}/redacted-{client}-{name}"
            server.call("PUT", "/weir/v1/bindings", {"required": f"{client}-{name}", "topic": topic, "filters": filters})
        originals, results = run(client, "plain"), run(client, "redacted")
        return [
            f"{client}-{name}: {problem}"
            for name, rules in ROWS[client].items()
            for problem in compare(rules, originals[name]["messages"], results[name]["messages"])
        ]

    problems = [problem for found in ThreadPoolExecutor().map(check, ROWS) for problem in found]
    print(*problems, sep="\n")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
