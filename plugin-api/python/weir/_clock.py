"""Differences from the author's Python: top-level code reads the build's time, and `TZ` has no effect."""

import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from sys import monitoring
from traceback import walk_stack
from types import BuiltinFunctionType, CodeType

from . import _unavailable

# These return the current time. So do the others, if they are called without an argument.
_READERS = {"time", "time_ns", "now", "utcnow", "today"}
_DEFAULT_READERS = {"gmtime", "localtime", "ctime", "asctime"}

_UTC = {"", "UTC", "UTC0", "GMT", "GMT0", "Etc/UTC"}

warnings: dict[str, str] = {}
"""A warning for each line of the project that has read the time of the build."""


def _tzset() -> None:
    zone = os.environ.get("TZ", "").removeprefix(":")
    if zone not in _UTC:
        _unavailable.fail(f"the local time zone is always UTC, and cannot be {zone!r}: use zoneinfo.ZoneInfo")


def install() -> None:
    """Adds `time.tzset`, without which code that tests for it would go on in UTC."""
    vars(time)["tzset"] = _tzset


def _is_reader(function: object, has_argument: bool) -> bool:
    if not isinstance(function, BuiltinFunctionType):
        return False
    name = function.__name__
    return name in _READERS or (name in _DEFAULT_READERS and not has_argument)


def _note_reader(project: str) -> None:
    """Notes the project's innermost line, unless a package is being imported or a record is logged."""
    for frame, line in walk_stack(sys._getframe()):
        file = frame.f_code.co_filename
        if file.startswith(project):
            location = f"{file.removeprefix(project)}:{line}"
            warnings[location] = (
                f"{location} reads the time in top-level code, which gets the time of the build; "
                "for the current time, read it in the extension's function"
            )
            return
        if frame.f_code.co_name == "<module>" or frame.f_globals.get("__name__") == "logging":
            return


@contextmanager
def watch_top_level(project_dir: str) -> Iterator[None]:
    """Fills `warnings`. The functions stay as they are, because modules keep references to them."""

    def on_call(_code: CodeType, _offset: int, function: object, argument: object) -> object:
        if not _is_reader(function, argument is not monitoring.MISSING):
            return monitoring.DISABLE
        _note_reader(project_dir + "/")
        return None

    tool = monitoring.PROFILER_ID
    monitoring.use_tool_id(tool, "weir")
    monitoring.register_callback(tool, monitoring.events.CALL, on_call)
    monitoring.set_events(tool, monitoring.events.CALL)
    try:
        yield
    finally:
        monitoring.free_tool_id(tool)
