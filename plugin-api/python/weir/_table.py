"""Lookup tables, which operators upload with `weir table put`."""

import json
from collections.abc import Callable, Iterable
from typing import Any, Protocol

from . import _unavailable


class Host(Protocol):
    """The functions for tables in the interface `host` of weir.wit."""

    def declare_table(self, table: str, columns: str) -> None: ...
    def table_row(self, table: str, key: str) -> str | None: ...
    def table_cell(self, table: str, key: str, column: str) -> str | None: ...


_host: Host | None = None
_early: list[tuple[str, str]] = []
"""The declarations of top-level code, which runs before there is a host."""


def connect(host: Host) -> None:
    global _host
    _host = host
    for declaration in _early:
        host.declare_table(*declaration)


def _read[T](lookup: Callable[[Host], T]) -> T:
    """Fails the message even inside `try`, where the failure could pass for a missing key."""
    if _host is None:
        raise RuntimeError("a table can be read only during a call from weir")
    try:
        return lookup(_host)
    except Exception as error:
        _unavailable.fail(str(getattr(error, "value", error)))


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"expected a string, not {type(value).__name__}")
    # The bindings would trap on a lone surrogate.
    value.encode()
    return value


def _key(key: object) -> str:
    if isinstance(key, bool) or not isinstance(key, str | int):
        raise TypeError(f"a table's key must be a string or an integer, not {type(key).__name__}")
    return _text(key) if isinstance(key, str) else f"{key:d}"


class Table:
    """A map from a text key to a row. An integer key stands for its decimal text.

    Creating it declares that the extension reads the table, and needs these columns. Do that at the top
    level, or in the configuration's `__post_init__`.
    """

    def __init__(self, name: str, columns: Iterable[str] = ()) -> None:
        if isinstance(columns, str):
            raise TypeError(f"expected a list of columns, such as [{columns!r}]")
        self.name = _text(name)
        declaration = (name, _text("\n".join(columns)))
        if _host is None:
            _early.append(declaration)
        else:
            _host.declare_table(*declaration)

    def __contains__(self, key: str | int) -> bool:
        return self.get(key, "") is not None

    def get(self, key: str | int, column: str) -> str | None:
        """Returns a cell's text, the JSON of another value, or `None` if there is no row or it is null."""
        arguments = (self.name, _key(key), _text(column))
        return _read(lambda host: host.table_cell(*arguments))

    def row(self, key: str | int) -> dict[str, Any] | None:
        """Returns a row, whose columns have names in lower case. The cells of a CSV file are strings."""
        arguments = (self.name, _key(key))
        row: dict[str, Any] | None = json.loads(_read(lambda host: host.table_row(*arguments)) or "null")
        return row
