"""The test kit reads payload paths as the host does."""

import json
import unittest
from pathlib import Path
from typing import Any

import weir
from weir.testing import evaluate

CASES = Path(__file__).parents[3] / "tests/sdk/paths.tsv"
METHODS = {"text": "text", "i64": "number", "f64": "float", "bool": "bool", "json": "value"}


def read(path: str, kind: str, payload: str | bytes) -> str:
    method, values = f"payload_{METHODS[kind]}", []

    def keep(message: weir.Message) -> bool:
        values.append(getattr(message, method)(path))
        return True

    declaration: dict[str, Any] = {method + "s": [path]}
    try:
        evaluate(weir.filter("test.Path", **declaration)(keep), payload=payload)
    except (TypeError, ValueError) as error:
        return "invalid" if "invalid path" in str(error) else "fail"
    if values[0] is None:
        return "missing"
    return "=" + (values[0] if kind == "text" else json.dumps(values[0], separators=(",", ":")))


class PathsTest(unittest.TestCase):
    def test_shared_cases(self) -> None:
        lines = CASES.read_text(encoding="utf-8").splitlines()
        for path, kind, payload, result in (line.split("\t") for line in lines if not line.startswith("#")):
            is_float = kind == "f64" and result.startswith("=")
            expected = "=" + json.dumps(float(result[1:])) if is_float else result
            with self.subTest(path=path, kind=kind, payload=payload):
                self.assertEqual(read(path, kind, payload), expected)

    def test_payload_that_is_not_utf8_fails(self) -> None:
        self.assertEqual(read("a", "i64", b'{"a": 1, "b": "\xff"}'), "fail")
