"""Finds a missing package before the slow compilation. Run as `check_imports.py SOURCE DIRECTORY...`."""

import ast
import sys
from collections.abc import Iterator
from importlib.machinery import PathFinder
from pathlib import Path

# What the component's Python has, and this one may lack.
GUEST_MODULES = {"componentize_py_types", "poll_loop", "profiling", "wit_world"}


def leading_imports(source: bytes) -> Iterator[tuple[str, int]]:
    """Yields the top-level package and line of each import that precedes all other code."""
    try:
        statements = ast.parse(source).body
    except SyntaxError, ValueError:
        # The component's Python may be newer, and reports the error otherwise.
        return
    for statement in statements:
        match statement:
            case ast.Import(names=names):
                yield from ((alias.name.partition(".")[0], statement.lineno) for alias in names)
            case ast.ImportFrom(module=str(module), level=0):
                yield module.partition(".")[0], statement.lineno
            case ast.Expr(value=ast.Constant()):
                pass
            case _:
                return


def main(source: Path, directories: list[str]) -> None:
    for name, line in leading_imports(source.read_bytes() if source.is_file() else b""):
        if PathFinder.find_spec(name, [str(source.parent)]):
            # The project's own code can extend the search path.
            return
        is_built_in = name in sys.stdlib_module_names or name in GUEST_MODULES
        if not is_built_in and not name.startswith("_") and not PathFinder.find_spec(name, directories):
            sys.exit(f"{source}:{line}: no module named {name!r}: add its package to requirements.txt")


main(Path(sys.argv[1]), sys.argv[2:])
