"""Runs componentize-py for `weir build`, and shows an author's error without the tool's own backtraces."""

import sys

import componentize_py

try:
    componentize_py.script()
except AssertionError as error:
    output, _, cause = str(error).partition("\n\nCaused by:\n")
    sys.exit(output.strip() if "exit status" in cause else str(error))
