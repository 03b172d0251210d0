"""Redaction test: a stock typed consumer decodes a redacted message to what redacting its decoded original gives.

Usage: payload_redaction.py URL ADMIN-URL NAMESPACE TARGET, for a weir whose hash key is `KEY`. The drivers of
`payload_filters.py` run their rows on plain topics, on topics with rules, and some on topics with an allow list. Every
disagreement is printed.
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
        "avro-unusual-definition": [rule("buyer", "hash")],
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
ALLOWED = {
    "java": {"avro": ["note", "lines[*].sku"], "json": ["note", "lines[*].sku"], "protobuf-native": ["customer"]},
    "go": {"avro": ["note", "tags[*]"], "json": ["note", "counts.**"], "protobuf-native": ["customer"]},
    "python": {"avro": ["note", "lines[*].sku"], "json": ["note", "lines[*].sku"], "protobuf-native": ["customer"]},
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


def split(value, paths):
    """Returns what the paths allow of a decoded record, and each other value with its path."""
    shown, hidden = {}, []
    for name, member in value.items():
        leaves = [path.removeprefix(f"{name}[*].") for path in paths if path.startswith(f"{name}[*].")]
        if {name, f"{name}[*]", f"{name}.**"} & set(paths):
            shown[name] = member
        elif leaves:
            parts = [split(item, leaves) for item in member or []]
            shown[name] = [part for part, _ in parts]
            hidden += [(f"{name}[*].{path}", rest) for _, others in parts for path, rest in others]
        else:
            hidden.append((name, repr(member)))
    return shown, hidden


def compare_allowed(paths, originals, results):
    """Hidden values depend on the schema, but must be the same in every message, unless they are absent."""
    before, after = {}, {}
    for original, result in zip(originals, results, strict=True):
        part = "decoded-payload" if "decoded-payload" in original else "value"
        (expected, secret), (shown, rest) = (split(each[part], paths) for each in (original, result))
        if shown != expected:
            yield f"message {original['n']} shows {shown}, not {expected}"
        for values, pairs in (before, secret), (after, rest):
            for path, value in pairs:
                values.setdefault(path, set()).update({value} - {"None"})
    yield from (f"{path} is not hidden: {values}" for path, values in after.items() if len(values) > 1)
    if all(len(values) < 2 for values in before.values()):
        yield "the row proves nothing, because no hidden value differs between its messages"


def main(url, admin, namespace, target):
    server = servers.Server(*(urllib.parse.urlsplit(each).netloc for each in (url, admin)))

    def run(client, prefix, rows):
        topics = f"persistent://{namespace}/{prefix}-{client}-"
        command = [*drivers(pathlib.Path(target))[client], url, topics, f"{target}/pulsar/payloads", *rows]
        # The drivers' conditions would fail on hidden fields.
        command = ["env", "PAYLOADS_WITHOUT_CONDITIONS=1", *command]
        lines = subprocess.check_output(["setpriv", "--pdeathsig", "KILL", *command]).splitlines()
        return {row["topic"].removeprefix(topics): row for row in map(parse, lines)}

    def changed(client, prefix, configs):
        for name, config in configs.items():
            local, filters = f"{prefix}-{client}-{name}", [{"class": "weir.Redact", "config": config}]
            server.call("PUT", "/weir/v1/bindings", {"required": local, "topic": f"{namespace}/{local}", "filters": filters})
        return run(client, prefix, configs)

    def check(client):
        originals, problems = run(client, "plain", ROWS[client]), []
        for prefix, key, rows, method in ("redacted", "fields", ROWS, compare), ("allowed", "allow", ALLOWED, compare_allowed):
            results = changed(client, prefix, {name: {key: rules} for name, rules in rows[client].items()})
            for name, rules in rows[client].items():
                found = method(rules, originals[name]["messages"], results[name]["messages"])
                problems += [f"{prefix}-{client}-{name}: {problem}" for problem in found]
        return problems

    problems = [problem for found in ThreadPoolExecutor().map(check, ROWS) for problem in found]
    print(*problems, sep="\n")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
