"""Imports after the build, when the modules' files are gone."""

import importlib
import os
import sys
import types
from contextlib import suppress
from importlib.machinery import BuiltinImporter, FrozenImporter

from . import _unavailable

# The standard library imports these on first use.
_LAZY_MODULES = ["_strptime", "ast", "unicodedata"] + [
    f"encodings.{name}"
    for name in ("ascii", "cp1252", "latin_1", "utf_8_sig", "utf_16", "utf_16_be", "utf_16_le", "utf_32")
]

_installed: set[str] = set()


class _NoImports:
    """Fails for a module that a unit test would find. A library can still probe for an optional one."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        if name in _installed:
            _unavailable.fail(f"{name!r} is not in the component: import it at the top of the file")


def _list_modules(directory: str, prefix: str = "") -> None:
    for entry in os.scandir(directory):
        name = entry.name.removesuffix(".py")
        is_directory = entry.is_dir(follow_symlinks=False)
        if name.isidentifier() and (is_directory or name != entry.name):
            _installed.add(prefix + name)
            # Importing a package's module starts with the package.
            if is_directory and prefix + name in sys.modules:
                _list_modules(entry.path, f"{prefix}{name}.")


def _resolve_lazy_imports() -> None:
    """Runs the `lazy import` statements of all modules, including those that this imports."""
    # A component's interpreter has these, but the SDK is type-checked for Python 3.14.
    lazy_import, lazy_modules = vars(types)["LazyImportType"], vars(sys)["lazy_modules"]
    visited: set[str] = set()
    while names := sorted(sys.modules.keys() - visited):
        visited.update(names)
        for module in map(sys.modules.get, names):
            members = vars(module) if isinstance(module, types.ModuleType) else {}
            for name in [name for name, value in members.items() if type(value) is lazy_import]:
                # A module that WebAssembly lacks fails only the code that uses it.
                with suppress(ImportError):
                    getattr(module, name)
        # The name that `lazy import a.b` binds stands only for `a`.
        for name in sorted(lazy_modules):
            with suppress(ImportError):
                importlib.import_module(name)


def finish_build() -> None:
    for name in _LAZY_MODULES:
        importlib.import_module(name)
    _resolve_lazy_imports()
    for directory in filter(os.path.isdir, sys.path):
        _list_modules(directory)


def start_instance() -> None:
    sys.meta_path[:] = [BuiltinImporter, FrozenImporter, _NoImports()]
