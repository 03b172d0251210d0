"""Tracebacks without file access.

The module `traceback` reads and parses source files, which a component cannot do.
"""

import importlib
import linecache
import os
import sys
from traceback import walk_tb

from ._message import Message

# The host truncates a log line at 4 KiB, and a failure's reason at 400 bytes.
_MAX_FRAMES = 16
_MAX_CAUSES = 3
_MAX_MESSAGE_LENGTH = 300

_HIDDEN = (os.path.dirname(__file__) + "/", importlib.__file__, "<frozen importlib")


class Formatter:
    """Formats exceptions with the source lines of the project's modules that are imported by now."""

    def __init__(self, project_dir: str) -> None:
        self._project = project_dir + "/"
        files = (getattr(module, "__file__", None) or "" for module in list(sys.modules.values()))
        self._sources = {file: linecache.getlines(file) for file in files if file.startswith(self._project)}

    def summary(self, error: BaseException) -> str:
        """Returns one line that ends with the innermost location in the project."""
        for file, line, _ in reversed(_frames(error)):
            if file in self._sources:
                return f"{_headline(error)} ({file.removeprefix(self._project)}:{line})"
        return _headline(error)

    def traceback(self, error: BaseException, causes: int = _MAX_CAUSES) -> str:
        """Returns the traceback without the SDK's frames, followed by those of its causes."""
        frames = _frames(error)
        lines = ["Traceback (most recent call last):"] if frames else []
        if len(frames) > _MAX_FRAMES:
            lines.append(f"  [{len(frames) - _MAX_FRAMES} earlier calls]")
        for file, line, function in frames[-_MAX_FRAMES:]:
            lines.append(f'  File "{file.removeprefix(self._project)}", line {line}, in {function}')
            lines += [f"    {text.strip()}" for text in self._sources.get(file, [])[line - 1 : line]]
        lines.append(_headline(error))
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        if cause is not None and causes:
            lines.append(f"Caused by: {self.traceback(cause, causes - 1)}")
        return "\n".join(lines)


def _frames(error: BaseException) -> list[tuple[str, int, str]]:
    return [
        (frame.f_code.co_filename, line or 0, frame.f_code.co_name)
        for frame, line in walk_tb(error.__traceback__)
        if not frame.f_code.co_filename.startswith(_HIDDEN)
    ]


def _headline(error: BaseException) -> str:
    name, message = type(error).__name__, str(error)[:_MAX_MESSAGE_LENGTH]
    return f"{name}: {message}{_advice(error)}" if message else name


def _advice(error: BaseException) -> str:
    if isinstance(error, AttributeError) and isinstance(error.obj, Message):
        return ": use property(name), number(name), json() or a declared field"
    if isinstance(error, ModuleNotFoundError) and error.name:
        if error.name.partition(".")[0] in sys.stdlib_module_names:
            return ": Python for WebAssembly lacks this part of the standard library"
        return ": add its package to requirements.txt, and import it at the top of the file"
    return ""
