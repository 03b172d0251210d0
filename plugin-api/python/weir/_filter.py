"""Filters: their declaration and their verdicts."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, get_args

from ._extension import Extension
from ._message import PATH_TYPES, SCHEMA_FIELDS, DecodedField, Field, Message, Slot

_MAX_DELAY_MS = 2**32 - 1


@dataclass(frozen=True)
class Verdict:
    """A filter's decision: `ACCEPT`, `REJECT` or the result of `reschedule`."""

    action: Literal["accept", "reject", "reschedule"]
    delay_ms: int = 0

    def __bool__(self) -> bool:
        """Returns whether the message is accepted."""
        return self.action == "accept"


ACCEPT = Verdict("accept")
"""Deliver the message. Returning `True` does the same."""

REJECT = Verdict("reject")
"""Acknowledge the message without delivering it. Returning `False` does the same."""


def reschedule(delay: timedelta) -> Verdict:
    """Evaluate the message again after `delay`, which is clamped to between zero and 49 days."""
    if not isinstance(delay, timedelta):
        raise TypeError(f"the delay must be a datetime.timedelta, not {delay!r}")
    return Verdict("reschedule", max(0, min(delay // timedelta(milliseconds=1), _MAX_DELAY_MS)))


def to_verdict(result: object) -> Verdict:
    """Checks a filter's result, so that a forgotten `return` does not reject the message."""
    if isinstance(result, Verdict):
        return result
    if isinstance(result, bool):
        return ACCEPT if result else REJECT
    raise TypeError(f"the filter returned {result!r:.80}; expected True, False or a weir.Verdict")


class _OptionalPath(str):
    __slots__ = ()


def optional(path: str) -> str:
    """Marks a declared path that a message's schema may lack. Without the mark, such a message fails."""
    return _OptionalPath(path)


type Names[N: str] = Iterable[N] | Callable[[Any], Iterable[N]]
type Function = Callable[[Message], bool | Verdict] | Callable[[Message, Any], bool | Verdict]


class Reading(Extension):
    """An extension that reads the declared fields of messages."""

    parameters = ("message",)

    def __init__(
        self, class_name: str, version: str, function: Callable[..., object], **reads: Names[str]
    ) -> None:
        super().__init__(class_name, version, function)
        self._reads = {
            group: names if callable(names) else _slots(group, names) for group, names in reads.items()
        }

    def slots(self, config: object) -> list[Slot]:
        """Returns the distinct fields that the extension reads with this configuration."""
        slots = []
        for group, reads in self._reads.items():
            slots += _slots(group, reads(config)) if callable(reads) else reads
        return list(dict.fromkeys(slots))


class Filter(Reading):
    """A function that is decorated with `weir.filter`. Call it through `weir.testing.evaluate`."""

    kind = "filter"


def _slots(group: str, names: Iterable[str]) -> list[Slot]:
    if isinstance(names, str):
        raise TypeError(f"{group} must be a list of names, such as [{names!r}]")
    slots, known = [], get_args(Field) + get_args(DecodedField)
    for name in names:
        if group == "fields" and name not in known:
            raise ValueError(f"unknown field {name!r}; expected one of {', '.join(known)}")
        if isinstance(name, _OptionalPath):
            if group not in PATH_TYPES:
                raise ValueError(f"{name!r} is in {group}, but only a payload path can be optional")
            # A dict finds a plain string faster.
            slots.append(Slot(group, str(name), is_optional=True))
            continue
        parts = SCHEMA_FIELDS if (group, name) == ("fields", "schema") else (name,)
        slots += [Slot(group, part) for part in parts]
    return slots


def filter(
    class_name: str,
    *,
    version: str = "0.1.0",
    payload_texts: Names[str] = (),
    payload_numbers: Names[str] = (),
    payload_floats: Names[str] = (),
    payload_bools: Names[str] = (),
    payload_values: Names[str] = (),
    properties: Names[str] = (),
    numbers: Names[str] = (),
    fields: Names[Field | DecodedField] = (),
    subscription_properties: Names[str] = (),
    consumer_properties: Names[str] = (),
) -> Callable[[Function], Filter]:
    """Declares a function of `(message)` or `(message, config)` as the project's filter.

    The filter can read only what is listed here. The `payload_` lists have paths such as `customer.tier`,
    which weir decodes, and which are required unless they are `weir.optional`. `numbers` are properties that
    are read as integers. Each list may also be a function of the configuration.
    """
    return lambda function: Filter(
        class_name,
        version,
        function,
        payload_texts=payload_texts,
        payload_numbers=payload_numbers,
        payload_floats=payload_floats,
        payload_bools=payload_bools,
        payload_values=payload_values,
        properties=properties,
        numbers=numbers,
        fields=fields,
        subscription_properties=subscription_properties,
        consumer_properties=consumer_properties,
    )
