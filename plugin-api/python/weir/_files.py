"""The files of a component: only the time zone database, which is part of the snapshot.

zoneinfo, dateutil and pytz load a zone when it is first used. Any other access after the build would trap.
"""

import builtins
import errno
import importlib
import io
import os
import stat
import sys
import zoneinfo
from collections.abc import Callable
from pathlib import Path
from typing import Any

from . import _unavailable

# Where dateutil 2 looks first.
_SYSTEM_ZONES = "/usr/share/zoneinfo"

# The contents of the files below each directory, by relative path.
_directories: dict[str, dict[str, bytes]] = {}
_building = True


def _read_directory(directory: str) -> dict[str, bytes]:
    """Returns the files. Many zones are aliases, which share their content."""
    contents = {
        os.path.relpath(path, directory): path.read_bytes()
        for path in Path(directory).rglob("*")
        if path.is_file()
    }
    # Interned across directories too.
    unique = {content: content for files in (contents, *_directories.values()) for content in files.values()}
    return {name: unique[content] for name, content in contents.items()}


def _embedded(path: object) -> bytes | None:
    """Returns an embedded file, or `None` for a path outside the embedded directories."""
    text = os.fspath(path) if isinstance(path, str | os.PathLike) else None
    for directory, files in _directories.items():
        if isinstance(text, str) and text.startswith(directory + "/"):
            content = files.get(os.path.normpath(text.removeprefix(directory + "/")))
            if content is None:
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), text)
            return content
    return None


def _open(path: object, content: bytes) -> io.BytesIO:
    file = io.BytesIO(content)
    # dateutil shows the name.
    file.name = path
    return file


def _stat(_path: object, content: bytes) -> os.stat_result:
    return os.stat_result((stat.S_IFREG | 0o444, 0, 0, 1, 0, 0, len(content), 0, 0, 0))


class _FileFunction:
    """Replaces a function that takes a path. Like the original, it does not become a method in a class."""

    def __init__(self, original: Callable[..., Any], serve: Callable[[object, bytes], object] | None) -> None:
        self._original, self._serve = original, serve

    def __call__(self, *args: object, **kwargs: object) -> Any:
        path = args[0] if args else kwargs.get("file", kwargs.get("path", "."))
        if self._serve and (content := _embedded(path)) is not None:
            return self._serve(path, content)
        if not _building:
            _unavailable.fail(
                f"cannot access {path!r}: an extension can read files only while it is imported"
            )
        return self._original(*args, **kwargs)


def _load_zone(key: str) -> io.BytesIO:
    content = _directories[_SYSTEM_ZONES].get(key)
    if content is None:
        raise zoneinfo.ZoneInfoNotFoundError(f"No time zone found with key {key}")
    return io.BytesIO(content)


def install(zones_dir: str) -> None:
    """Embeds the time zones. It precedes the author's imports, which may look up zones or bind `open`."""
    zones = _read_directory(zones_dir)
    _directories[_SYSTEM_ZONES] = {key: data for key, data in zones.items() if data.startswith(b"TZif")}
    # With an empty search path, zoneinfo asks this function, which would import the package tzdata.
    zoneinfo.reset_tzpath(())
    vars(importlib.import_module("zoneinfo._common"))["load_tzdata"] = _load_zone
    # Later versions of dateutil search this path. zoneinfo itself reads a private copy, which stays empty.
    vars(zoneinfo)["TZPATH"] = (_SYSTEM_ZONES,)
    vars(zoneinfo)["available_timezones"] = lambda: set(_directories[_SYSTEM_ZONES])

    for module, name, serve in (
        (builtins, "open", _open),
        (io, "open", _open),
        (os, "stat", _stat),
        (os, "lstat", _stat),
        *((os, name, None) for name in ("open", "access", "listdir", "scandir")),
    ):
        setattr(module, name, _FileFunction(getattr(module, name), serve))


def finish_build() -> None:
    """Embeds the zones that pytz brings along, if it is imported."""
    pytz = sys.modules.get("pytz")
    if pytz and pytz.__file__:
        directory = os.path.join(os.path.dirname(pytz.__file__), "zoneinfo")
        _directories[directory] = _read_directory(directory)
        # The first lookup opens every file, which would exceed a message's deadline.
        pytz.timezone("Etc/UTC")


def start_instance() -> None:
    global _building
    _building = False
