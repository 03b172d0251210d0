"""Adapts the standard library to a component, which has a log but no files and usually no clock."""

import builtins
import gc
import importlib
import io
import linecache
import logging
import os
import sys
import time
from bisect import bisect
from importlib.machinery import BuiltinImporter, FrozenImporter
from types import SimpleNamespace
from typing import NoReturn

from wit_world.imports import host

INFO, WARN, ERROR = 2, 3, 4

# The standard library imports these on first use, when their files are gone.
_LAZY_MODULES = ["_strptime", "ast", "unicodedata"] + [
    f"encodings.{name}"
    for name in ("ascii", "cp1252", "latin_1", "utf_8_sig", "utf_16", "utf_16_be", "utf_16_le", "utf_32")
]

_MAX_LINE_LENGTH = 4096

_building = True


def well_formed(text: str) -> str:
    """Escapes lone surrogates, on which the bindings would trap."""
    return text.encode(errors="backslashreplace").decode()


def log(level: int, text: str) -> None:
    """Writes a line to the host's log, or to the output that a failed build shows."""
    if _building:
        print(text, file=sys.__stderr__, flush=True)
    else:
        host.log(level, well_formed(text[:_MAX_LINE_LENGTH]))


class _Output(io.TextIOBase):
    def __init__(self, level: int) -> None:
        self._level = level
        self._partial = ""

    def write(self, text: str) -> int:
        *lines, self._partial = (self._partial + text).split("\n")
        for line in lines:
            log(self._level, line)
        return len(text)

    def flush(self) -> None:
        if self._partial:
            self.write("\n")


_stdout, _stderr = _Output(INFO), _Output(ERROR)


def flush() -> None:
    """Logs unterminated output."""
    _stdout.flush()
    _stderr.flush()


class _Handler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        level = bisect((logging.DEBUG, logging.INFO, logging.WARNING, logging.ERROR), record.levelno)
        log(level, self.format(record))


class _NoImports:
    def find_spec(self, name: str, path: object = None, target: object = None) -> NoReturn:
        raise ModuleNotFoundError(f"{name!r} is not in the component: import it at the top of the file")


def _no_files(path: object = ".", *_args: object, **_kwargs: object) -> NoReturn:
    raise PermissionError(f"cannot access {path!r}: an extension can read files only while it is imported")


def redirect_output() -> None:
    """Sends `print` and `logging` to the log."""
    sys.stdout, sys.stderr = _stdout, _stderr
    logging.basicConfig(level=logging.DEBUG, format="%(message)s", handlers=[_Handler()])
    # Every log record reads the clock, which needs a grant. The host adds its own timestamp.
    vars(logging)["time"] = SimpleNamespace(**{**vars(time), "time_ns": lambda: 0})


def finish_build() -> None:
    """Prepares the interpreter for the snapshot from which every instance starts."""
    for name in _LAZY_MODULES:
        importlib.import_module(name)
    flush()
    # Otherwise a full collection would visit the whole snapshot within one message's deadline.
    gc.collect()
    gc.freeze()


def start_instance() -> None:
    """Switches from the build's environment to the host's."""
    global _building
    _building = False
    # File access would trap. An exception fails only one message, and has a location.
    sys.meta_path[:] = [BuiltinImporter, FrozenImporter, _NoImports()]
    for module, name in (builtins, "open"), (io, "open"), (os, "open"), (os, "stat"), (os, "listdir"):
        setattr(module, name, _no_files)
    # `logging.exception` then shows the source lines that are cached, and looks for no others.
    linecache.checkcache = lambda filename=None: None
    linecache.updatecache = lambda filename, module_globals=None: []
