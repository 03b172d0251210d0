"""Columns of a batch, in the layout that `judge` in weir.wit describes."""

from collections.abc import Sequence
from struct import Struct
from typing import Any, Protocol

_HEADER = Struct("<HHI8x")
_DESCRIPTOR = Struct("<HBBIII")
_LAYOUT = 1
_TEXT, _NUMBER = 2, 3
_CONSTANT, _ALL_PRESENT = 1, 2


class Column[T](Protocol):
    """The values of one field, by row. A missing value is `None`."""

    def __getitem__(self, row: int, /) -> T | None: ...


class _Slices:
    """Cells of variable length, which are copied only when they are read."""

    __slots__ = ("_data", "_offsets")

    def __init__(self, data: bytes | str, offsets: list[int]) -> None:
        self._data = data
        self._offsets = offsets

    def __getitem__(self, row: int) -> bytes | str:
        offsets = self._offsets
        return self._data[offsets[row] : offsets[row + 1]]


class _Utf8:
    """Text that is not ASCII, so that its offsets do not count characters."""

    __slots__ = ("_data", "_offsets")

    def __init__(self, data: bytes, offsets: list[int]) -> None:
        self._data = data
        self._offsets = offsets

    def __getitem__(self, row: int) -> str:
        offsets = self._offsets
        return self._data[offsets[row] : offsets[row + 1]].decode()


class _Sparse:
    """A column in which some cells are missing."""

    __slots__ = ("_cells", "_presence")

    def __init__(self, cells: Column[object], presence: bytes) -> None:
        self._cells = cells
        self._presence = presence

    def __getitem__(self, row: int) -> object:
        return self._cells[row] if self._presence[row >> 3] >> (row & 7) & 1 else None


def decode(batch: bytes, types: Sequence[str | None]) -> tuple[int, list[Column[Any]]]:
    """Returns the number of messages and a column for each slot. `types` has those of the declared paths."""
    layout, count, rows = _HEADER.unpack_from(batch)
    if layout != _LAYOUT:
        raise ValueError(f"unknown batch layout {layout}; rebuild the filter with this version of weir")
    view = memoryview(batch)
    columns: list[Column[Any]] = [[None] * rows] * len(types)
    descriptors = batch[_HEADER.size : _HEADER.size + count * _DESCRIPTOR.size]
    for slot, kind, flags, presence_at, offsets_at, data_at in _DESCRIPTOR.iter_unpack(descriptors):
        cells = 1 if flags & _CONSTANT else rows
        column: Column[Any]
        if kind == _NUMBER:
            words = view[data_at : data_at + 8 * cells]
            column = words.cast("d").tolist() if types[slot] == "f64" else words.cast("q").tolist()
            if types[slot] == "bool":
                column = list(map(bool, column))
        else:
            offsets = view[offsets_at : offsets_at + 4 * (cells + 1)].cast("I").tolist()
            data = batch[data_at : data_at + offsets[-1]]
            if kind != _TEXT:
                column = _Slices(data, offsets)
            else:
                column = _Slices(data.decode(), offsets) if data.isascii() else _Utf8(data, offsets)
        if flags & _CONSTANT:
            column = [column[0]] * rows
        if not flags & _ALL_PRESENT:
            column = _Sparse(column, batch[presence_at : presence_at + (rows + 7) // 8])
        columns[slot] = column
    return rows, columns
