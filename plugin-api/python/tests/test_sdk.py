"""Tests of the parts of the SDK that need no component. The conformance suite covers the rest."""

import enum
import json
import unittest
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Annotated, Any, Literal

import weir
from weir.testing import apply, evaluate, list_topics


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Rule:
    colour: Colour = Colour.RED


type Mode = Literal["a", "b"]


@dataclass
class Config:
    name: str
    limit: Annotated[int, "The limit.", {"minimum": 0}] = 5
    mode: Mode | None = None
    tags: frozenset[str] = frozenset({"x"})
    rules: dict[str, Rule] = field(default_factory=lambda: {"r": Rule()})


@weir.filter("test.Named", numbers=lambda config: [config.name])
def named(message: weir.Message, config: Config) -> bool:
    return message.number(config.name) is not None


def returning(result: Any) -> Any:
    return lambda message: result


class SdkTest(unittest.TestCase):
    def test_dataclass_gives_schema_and_conversion(self) -> None:
        schema = json.loads(named.description)["schema"]
        members = schema["properties"]
        self.assertEqual((schema["required"], schema["additionalProperties"]), (["name"], False))
        self.assertEqual(
            members["limit"], {"type": "integer", "description": "The limit.", "minimum": 0, "default": 5}
        )
        self.assertEqual(members["mode"]["anyOf"], [{"enum": ["a", "b"]}, {"type": "null"}])
        defaults = {name: member.get("default", "n") for name, member in members.items()}
        self.assertEqual(named.config_type.convert(defaults), Config("n"))

    def test_wrong_result_of_a_transform_is_an_error(self) -> None:
        cases: list[tuple[Any, str]] = [
            (None, "returned NoneType"),
            (weir.Changes(payload={"a": 1}), "must be bytes or str"),  # type: ignore[arg-type]
            (weir.Changes(properties={"a": 1}), "the property 'a'"),  # type: ignore[dict-item]
        ]
        for result, reason in cases:
            with self.assertRaisesRegex(TypeError, reason):
                apply(weir.transform("test.Wrong")(returning(result)))

    def test_wrong_declarations_name_the_mistake(self) -> None:
        @dataclass
        class Unsupported:
            data: bytes

        def takes_bytes(message: weir.Message, config: Unsupported) -> bool:
            return True

        cases: list[tuple[dict[str, Any], Any, str]] = [
            ({"properties": "region"}, lambda message: True, "must be a list of names"),
            ({"fields": ["colour"]}, lambda message: True, "unknown field 'colour'"),
            ({"properties": [weir.optional("a")]}, lambda message: True, "only a payload path can be"),
            ({}, lambda message, config: True, "where C is a dataclass"),
            ({}, takes_bytes, "config.data has the unsupported type"),
        ]
        for options, function, expected in cases:
            with self.assertRaisesRegex((TypeError, ValueError), expected):
                weir.filter("test.Wrong", **options)(function)

    def test_numbers_are_parsed_as_in_the_host(self) -> None:
        for text, valid in (
            ("+7", True),
            (str(-(2**63)), True),
            (str(2**63), False),
            ("1_0", False),
            (" 1", False),
        ):
            self.assertEqual(bool(evaluate(named, Config("n"), properties={"n": text})), valid, text)

    def test_only_declared_fields_are_readable(self) -> None:
        schema = weir.Schema("JSON", b"{}", 2)

        def matches(message: weir.Message) -> bool:
            return (message.json(), message.schema) == ({"é": 1}, schema)

        both = weir.filter("test.Both", fields=["payload", "schema"])(matches)
        self.assertEqual(evaluate(both, payload={"é": 1}, schema=schema), weir.ACCEPT)
        with self.assertRaisesRegex(weir.UndeclaredFieldError, "'schema' is not declared"):
            evaluate(weir.filter("test.One", fields=["payload"])(matches), payload={}, schema=schema)

    def test_delays_are_clamped(self) -> None:
        delays = [weir.reschedule(timedelta(days=days)).delay_ms for days in (-1, 1, 50)]
        self.assertEqual(delays, [0, 86_400_000, 2**32 - 1])

    def test_sets_combine_and_iterate_over_several_pages(self) -> None:
        @weir.lister("test.Odd")
        def odd(request: weir.Request, topics: weir.Topics) -> weir.TopicSet:
            return topics.named(topics.all() - topics.with_property("odd", "0")) & topics.matching(".*/t.+")

        topics = {f"t{n:04}": {"odd": str(n % 2)} for n in range(4000)}
        others: dict[str, dict[str, str]] = {"x": {}, "persistent://other/ns/t1": {}}
        self.assertEqual(list_topics(odd, topics | others), list(topics)[1::2])


class EnvironmentTest(unittest.TestCase):
    def test_local_time_is_utc_as_in_the_sandbox(self) -> None:
        self.assertEqual(datetime.fromtimestamp(0), datetime(1970, 1, 1))
