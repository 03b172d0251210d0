"""Runs componentize-py for `weir build`, and shows an author's error without the tool's own backtraces."""

import re
import sys

import componentize_py

try:
    componentize_py.script()
except AssertionError as error:
    # The embedded Python always prints this warning, although it has its standard library.
    text = re.sub(r"WARN: Could not find the standard library directory!.*\n", "", str(error))
    output, _, cause = text.partition("\n\nCaused by:\n")
    sys.exit(output.strip() if "exit status" in cause else text)
