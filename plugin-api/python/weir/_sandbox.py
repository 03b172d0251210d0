"""Adapts the standard library to a component, which has a log but no files."""

import gc
import io
import linecache
import logging
import sys
from bisect import bisect

from wit_world.imports.weir.extension_v1 import host

from . import _clock, _files, _imports

INFO, WARN, ERROR = 2, 3, 4
# A warning that says why a message has failed.
REASON = 131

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


def redirect_output() -> None:
    """Sends `print` and `logging` to the log."""
    sys.stdout, sys.stderr = _stdout, _stderr
    logging.basicConfig(level=logging.DEBUG, format="%(message)s", handlers=[_Handler()])


def finish_build() -> None:
    """Prepares the interpreter for the snapshot from which every instance starts."""
    _imports.finish_build()
    _files.finish_build()
    flush()
    # Otherwise a full collection would visit the whole snapshot within one message's deadline.
    gc.collect()
    gc.freeze()


def start_instance() -> None:
    """Switches from the build's environment to the host's."""
    global _building
    _building = False
    # Each of these would trap. An exception fails only one message, and has a location.
    _imports.start_instance()
    _files.start_instance()
    for warning in _clock.warnings.values():
        log(WARN, warning)
    # `logging.exception` then shows the source lines that are cached, and looks for no others.
    linecache.checkcache = lambda filename=None: None
    linecache.updatecache = lambda filename, module_globals=None: []
