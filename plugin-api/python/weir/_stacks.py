"""Stacks for `weir try`, which repeats a call that has missed its deadline and shows the last stack."""

import os
import sys
from collections import Counter
from sys import monitoring
from traceback import walk_stack
from types import CodeType

from . import _sandbox

_STACK_LEVEL = 132
_MAX_FRAMES = 12

# A line then runs at full speed again, so that a lazy initialization still ends in time.
_MAX_REPORTS_OF_A_LINE = 200


def log_if_asked(project_dir: str) -> None:
    """From now on, logs the stack whenever a line of the project is about to run."""
    if "WEIR_LOG_STACKS" not in os.environ:
        return
    project = project_dir + "/"
    reports: Counter[tuple[str, int]] = Counter()

    def on_line(code: CodeType, line: int) -> object:
        file = code.co_filename
        reports[file, line] += 1
        if not file.startswith(project) or reports[file, line] > _MAX_REPORTS_OF_A_LINE:
            return monitoring.DISABLE
        frames = [
            f"{frame.f_code.co_qualname} ({frame.f_code.co_filename.removeprefix(project)}:{number})"
            for frame, number in walk_stack(sys._getframe())
            if frame.f_code.co_filename.startswith(project)
        ]
        _sandbox.log(_STACK_LEVEL, "\n".join(frames[:_MAX_FRAMES]))
        return None

    monitoring.use_tool_id(monitoring.DEBUGGER_ID, "weir")
    monitoring.register_callback(monitoring.DEBUGGER_ID, monitoring.events.LINE, on_line)
    monitoring.set_events(monitoring.DEBUGGER_ID, monitoring.events.LINE)
