"""Listers: their declaration, and the topic sets from which they build an answer."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import count
from typing import Any, Literal, Protocol, Self

from ._extension import Extension
from ._table import Table

Mode = Literal["PERSISTENT", "NON_PERSISTENT", "ALL"]

_PAGE_SIZE = 1000


@dataclass(frozen=True)
class Request:
    """A client's request to list topics."""

    namespace: str
    """The namespace to list, as `tenant/namespace`."""
    mode: Mode
    properties: Mapping[str, str]
    """The properties that the client sent. They are untrusted."""
    role: str | None
    """The client's authenticated role, or `None` if authentication is off."""


class Handle(Protocol):
    """The resource `set` of weir.wit."""

    def intersect(self, other: Self) -> Self: ...
    def unite(self, other: Self) -> Self: ...
    def without(self, other: Self) -> Self: ...


class Host(Protocol):
    """The interface `topics` of weir.wit."""

    def all(self) -> Handle: ...
    def with_property(self, key: str, value: str) -> Handle: ...
    def matching(self, pattern: str) -> Handle: ...
    def named(self, names: bytes) -> Handle: ...
    def names(self, of: Any, start: int, limit: int) -> bytes: ...
    def in_table(self, table: str, column: str, value: str, topic_column: str) -> Handle: ...


class TopicSet:
    """A set of topics that the host holds during one request. Combine sets with `|`, `&` and `-`."""

    def __init__(self, host: Host, handle: Handle) -> None:
        self._host = host
        self._handle = handle

    def __or__(self, other: TopicSet) -> TopicSet:
        return TopicSet(self._host, self._handle.unite(handle_of(other)))

    def __and__(self, other: TopicSet) -> TopicSet:
        return TopicSet(self._host, self._handle.intersect(handle_of(other)))

    def __sub__(self, other: TopicSet) -> TopicSet:
        return TopicSet(self._host, self._handle.without(handle_of(other)))

    def __bool__(self) -> bool:
        return bool(self.names(0, 1))

    def __iter__(self) -> Iterator[str]:
        """Yields the full names in order. This copies them, so use it only on small sets."""
        for start in count(0, _PAGE_SIZE):
            page = self.names(start, _PAGE_SIZE)
            yield from page
            if len(page) < _PAGE_SIZE:
                return

    def names(self, start: int, limit: int) -> list[str]:
        """Returns up to `limit` full names in order, from index `start`."""
        if not all(isinstance(n, int) and 0 <= n < 2**32 for n in (start, limit)):
            raise ValueError(f"start and limit must be unsigned 32-bit integers, not {start!r} and {limit!r}")
        names = self._host.names(self._handle, start, limit)
        return names.decode().split("\n") if names else []


class Topics:
    """A snapshot of the topics in the request's namespace and mode."""

    def __init__(self, host: Host) -> None:
        self._host = host

    def all(self) -> TopicSet:
        """Returns all topics."""
        return TopicSet(self._host, self._host.all())

    def with_property(self, key: str, value: str) -> TopicSet:
        """Returns the topics whose property `key` equals `value`."""
        return TopicSet(self._host, self._host.with_property(_text(key), _text(value)))

    def matching(self, pattern: str) -> TopicSet:
        """Returns the topics whose entire name, without the domain, matches a regular expression.

        Never build the pattern from client input.
        """
        return TopicSet(self._host, self._host.matching(_text(pattern)))

    def in_table(self, table: Table, column: str, value: str, topic_column: str) -> TopicSet:
        """Returns the existing topics named in `topic_column` of the rows that have `value` in `column`.

        A name without a slash is in the requested namespace. The table is not scanned.
        """
        arguments = map(_text, (table.name, column, value, topic_column))
        return TopicSet(self._host, self._host.in_table(*arguments))

    def named(self, names: Iterable[str]) -> TopicSet:
        """Returns a set of full topic names. The topics do not have to exist."""
        if isinstance(names, str):
            raise TypeError(f"expected a list of names, such as [{names!r}]")
        names = list(names)
        for name in names:
            if "\n" in name:
                raise ValueError(f"invalid topic name {name!r}: it contains a line feed")
        return TopicSet(self._host, self._host.named("\n".join(names).encode()))


# The generated bindings trap on a value of the wrong type, which would lose the traceback.
def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"expected a string, not {value!r:.80}")
    return value


def handle_of(value: object) -> Handle:
    if not isinstance(value, TopicSet):
        raise TypeError(f"expected a weir.TopicSet, such as topics.named([...]), not {value!r:.80}")
    return value._handle


class Lister(Extension):
    """A function that is decorated with `weir.lister`. Call it through `weir.testing.list_topics`."""

    kind = "lister"
    parameters = ("request", "topics")

    def answer(self, request: Request, host: Host, config: object) -> Handle:
        """Calls the function and checks its result."""
        optional = () if config is None else (config,)
        return handle_of(self.function(request, Topics(host), *optional))


type Function = Callable[[Request, Topics], TopicSet] | Callable[[Request, Topics, Any], TopicSet]


def lister(class_name: str, *, version: str = "0.1.0") -> Callable[[Function], Lister]:
    """Declares a function of `(request, topics)` or `(request, topics, config)` as the project's lister."""
    return lambda function: Lister(class_name, version, function)
