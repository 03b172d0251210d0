"""Payload paths in unit tests, where there is no host. They follow the cases in weir's `paths.tsv`."""

import json
import math
import re
from dataclasses import dataclass
from decimal import Decimal

_MAX_NAMES = 32
_MAX_DOUBLE_DIGITS = 17

_STRING = r'"(?:[^"\\]|\\.)*"'
# The two forms of a name in a path.
_QUOTED = rf"\[[ \t\r\n]*({_STRING})]"
_PLAIN = r"""((?:[^\s.[\]*"']|[\x1c-\x1f])+)"""


@dataclass(frozen=True)
class _Number:
    """A number as the payload spells it, which includes `NaN` and `Infinity`."""

    text: str

    def __repr__(self) -> str:
        return self.text

    def is_long(self) -> bool:
        return len(re.sub(r"^[-0.]+|\.|[eE].*", "", self.text)) > _MAX_DOUBLE_DIGITS

    def whole(self) -> int | None:
        """Returns the integer whose digits weir keeps. It reads other numbers as doubles."""
        found = re.fullmatch(r"(-?\d+)(?:\.0+)?" if self.is_long() else r"(-?\d+)", self.text)
        return int(found[1]) if found else None

    def double(self) -> float:
        if math.isinf(float(self.text)) and "Infinity" not in self.text:
            raise ValueError(f"{self.text} is out of range")
        return float(self.text)

    def as_integer(self) -> int | None:
        if (whole := self.whole()) is not None:
            return whole if -(2**63) <= whole < 2**63 else None
        double = self.double()
        return int(double) if not self.is_long() and double.is_integer() and abs(double) < 2**53 else None

    def as_float(self) -> float | None:
        double = self.double()
        return double if self.whole() in (None, double, Decimal(repr(double))) else None

    def as_json(self) -> object:
        if not math.isfinite(double := self.double()):
            return self.text
        return int(self.text) if self.text.lstrip("-").isdigit() else double


def _names(path: str) -> list[str]:
    try:
        steps = re.findall(f"{_QUOTED}|{_PLAIN}", path)
        names = [plain or json.loads(quoted).encode().decode() for quoted, plain in steps]
    except ValueError as error:
        raise ValueError(f"invalid path {path!r}: {error}") from None
    is_whole = re.fullmatch(rf"(?:{_QUOTED}|{_PLAIN})(?:{_QUOTED}|\.{_PLAIN})*", path)
    if not is_whole or len(names) > _MAX_NAMES or ("", "$") in steps:
        raise ValueError(f"invalid path {path!r}")
    return names


def _parse(document: bytes) -> object:
    # weir also reads names that are bare numbers, as fastjson writes them.
    text = re.sub(
        rf"{_STRING}|(-?[0-9][0-9.eE+-]*)(?=\s*:)",
        lambda token: f'"{token[1]}"' if token[1] else token[0],
        document.decode("utf-8-sig"),
    )
    return json.loads(text, parse_int=_Number, parse_float=_Number, parse_constant=_Number)


def cell_at(path: str, path_type: str, document: bytes) -> object:
    """Returns the cell of a path in a JSON document. Raises where weir would fail the message."""
    names = _names(path)
    value = _parse(document)
    for name in names:
        if not isinstance(value, dict | None):
            raise TypeError(f"{path} does not lead through objects")
        value = (value or {}).get(name)
    # Encoding refuses a lone surrogate.
    match path_type, value:
        case (_, None) | ("bool", bool()):
            return value
        case "text", str(text):
            return text.encode().decode()
        case "json", _:
            return json.dumps(value, default=_Number.as_json, ensure_ascii=False).encode().decode()
        case "i64", _Number() as number if (integer := number.as_integer()) is not None:
            return integer
        case "f64", _Number() as number if (double := number.as_float()) is not None:
            return double
    raise TypeError(f"{path} is {value!r}, which {path_type} cannot hold exactly")
