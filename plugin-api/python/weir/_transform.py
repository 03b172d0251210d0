"""Transforms: their declaration and their results."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from ._filter import Names, Reading
from ._message import DecodedField, Field, Message

_HAS_PAYLOAD, _CLEARS_PROPERTIES = 2, 4
_REMOVED = b"\xff" * 4


@dataclass(frozen=True, kw_only=True)
class Changes:
    """What a transform changes in a message. Its id, its keys and whatever is not named here stay."""

    payload: bytes | str | None = None
    """The new payload. It must be valid under the message's schema. Text is written as UTF-8."""
    properties: Mapping[str, str | None] = field(default_factory=dict)
    """Properties to set, or with `None` to remove."""
    clear_properties: bool = False
    """Whether all other properties are removed."""


def to_changes(result: object) -> Changes:
    """Checks a transform's result, so that a forgotten `return` does not deliver the original."""
    if not isinstance(result, Changes):
        raise TypeError(f"the transform returned {type(result).__name__}; expected a weir.Changes")
    if not isinstance(result.payload, bytes | bytearray | str | None):
        raise TypeError(f"the new payload must be bytes or str, not {type(result.payload).__name__}")
    for name, value in result.properties.items():
        if not isinstance(name, str) or not isinstance(value, str | None):
            raise TypeError(
                f"the property {name!r} must have a str as its name, and a str or None as its value"
            )
    return result


def encode(changes: Changes) -> bytes:
    """Returns the record of `transform.apply` in weir.wit."""
    flags = _CLEARS_PROPERTIES if changes.clear_properties else 0
    if changes.payload is None:
        parts = [bytes([flags])]
    else:
        parts = [bytes([flags | _HAS_PAYLOAD]), _string(changes.payload)]
    parts.append(len(changes.properties).to_bytes(4, "little"))
    for name, value in changes.properties.items():
        parts += _string(name), _REMOVED if value is None else _string(value)
    return b"".join(parts)


def _string(value: bytes | str) -> bytes:
    data = value.encode() if isinstance(value, str) else value
    return len(data).to_bytes(4, "little") + data


type Function = Callable[[Message], Changes] | Callable[[Message, Any], Changes]


class Transform(Reading):
    """A function that is decorated with `weir.transform`. Call it through `weir.testing.apply`."""

    kind = "transform"


def transform(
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
) -> Callable[[Function], Transform]:
    """Declares a function of `(message)` or `(message, config)` as the project's transform.

    It can read only what is listed here, as with `weir.filter`.
    """
    return lambda function: Transform(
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
