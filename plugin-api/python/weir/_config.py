"""Configuration: a dataclass gives both the JSON Schema and the conversion from JSON."""

import dataclasses
import enum
import inspect
import types
from collections.abc import Callable
from typing import Annotated, Any, Literal, NamedTuple, TypeAliasType, get_args, get_origin, get_type_hints

_SCALARS = {bool: "boolean", int: "integer", float: "number", str: "string"}


class ConfigType(NamedTuple):
    """A JSON Schema, and the conversion of a value that satisfies it. The host does the validation."""

    schema: dict[str, Any]
    convert: Callable[[Any], Any]


def of_function(function: Callable[..., object], leading: tuple[str, ...]) -> ConfigType:
    """Returns the type of the parameter after the `leading` ones. Without one, the value is `None`."""
    names = list(inspect.signature(function).parameters)
    if len(names) == len(leading):
        return ConfigType({"type": "object", "additionalProperties": False}, lambda _: None)
    hint = get_type_hints(function).get(names[-1]) if len(names) == len(leading) + 1 else None
    if not dataclasses.is_dataclass(hint):
        expected = ", ".join(leading)
        raise TypeError(
            f"{function.__name__} must take ({expected}) or ({expected}, config: C), where C is a dataclass"
        )
    return _of_dataclass(hint, names[-1])


def _of_hint(hint: Any, path: str) -> ConfigType:
    if isinstance(hint, TypeAliasType):
        return _of_hint(hint.__value__, path)
    origin, args = get_origin(hint), get_args(hint)
    if origin is Annotated:
        inner = _of_hint(args[0], path)
        for note in args[1:]:
            if isinstance(note, str | dict):
                inner.schema.update({"description": note} if isinstance(note, str) else note)
        return inner
    if origin is Literal:
        return ConfigType({"enum": list(args)}, lambda value: value)
    if _is_optional(hint):
        inner = _of_hint(next(arg for arg in args if arg is not types.NoneType), path)
        schema = {"anyOf": [inner.schema, {"type": "null"}]}
        return ConfigType(schema, lambda value: None if value is None else inner.convert(value))
    if origin in (list, set, frozenset) or (origin is tuple and args[1:] == (...,)):
        inner = _of_hint(args[0], path)
        return ConfigType(
            {"type": "array", "items": inner.schema}, lambda items: origin(map(inner.convert, items))
        )
    if origin is dict and args[0] is str:
        inner = _of_hint(args[1], path)
        return ConfigType(
            {"type": "object", "additionalProperties": inner.schema},
            lambda values: {key: inner.convert(value) for key, value in values.items()},
        )
    if hint is Any:
        return ConfigType({}, lambda value: value)
    if hint in _SCALARS:
        return ConfigType({"type": _SCALARS[hint]}, hint)
    if isinstance(hint, type) and issubclass(hint, enum.Enum):
        return ConfigType({"enum": [member.value for member in hint]}, hint)
    if dataclasses.is_dataclass(hint):
        return _of_dataclass(hint, path)
    raise TypeError(
        f"{path} has the unsupported type {hint}; use bool, int, float, str, Literal, an enum, a dataclass, "
        "list[T], set[T], dict[str, T] or T | None"
    )


def _is_optional(hint: Any) -> bool:
    args = get_args(hint)
    return isinstance(hint, types.UnionType) and len(args) == 2 and types.NoneType in args


def _of_dataclass(cls: Any, path: str) -> ConfigType:
    hints = get_type_hints(cls, include_extras=True)
    members: dict[str, ConfigType] = {}
    required = []
    for field in dataclasses.fields(cls):
        if not field.init:
            continue
        member = members[field.name] = _of_hint(hints[field.name], f"{path}.{field.name}")
        default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
        if default is dataclasses.MISSING:
            required.append(field.name)
        else:
            member.schema["default"] = default
    schema = {
        "type": "object",
        "properties": {name: member.schema for name, member in members.items()},
        "required": required,
        "additionalProperties": False,
    }
    return ConfigType(
        schema, lambda values: cls(**{key: members[key].convert(values[key]) for key in values})
    )


def default_to_json(value: Any) -> object:
    """Converts a default value that `json.dumps` does not support."""
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, set | frozenset):
        return sorted(value, key=repr)
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.init}
    raise TypeError(f"the default value {value!r} cannot be written as JSON")
