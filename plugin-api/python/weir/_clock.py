"""Reading the time without the grant, which would trap without a traceback."""

import gc
import sys
import time
from datetime import date, datetime
from typing import Any, NoReturn

from . import _unavailable

_FUNCTIONS = [
    getattr(time, name + unit) for name in ("time", "monotonic", "perf_counter") for unit in ("", "_ns")
]

_references: list[tuple[dict[str, Any], str]] = []


def find_references() -> None:
    """Finds the names under which modules know the functions that read a clock."""
    wanted = set(map(id, _FUNCTIONS))
    for module in list(sys.modules.values()):
        names = getattr(module, "__dict__", {})
        _references.extend((names, name) for name, value in names.items() if id(value) in wanted)
    # These types are immutable, except through the dictionary behind their `__dict__`.
    for owner, name in (datetime, "now"), (datetime, "utcnow"), (date, "today"):
        _references.append((gc.get_referents(vars(owner))[0], name))


def _denied(*_args: object, **_kwargs: object) -> NoReturn:
    caller = sys._getframe(1).f_globals.get("__name__", "the extension")
    _unavailable.fail(
        f'{caller} read the clock; to let the component read the time, add `grants = ["clock"]` under '
        """[extensions."CLASS"] in the server's configuration file, and reload it with SIGHUP; """
        "weir try has --grant clock, weir build has `grants` under [samples], "
        "and weir-host has Builder::grant_clock"
    )


def deny_unless_granted() -> None:
    # The host reports a resolution of zero without the grant.
    if time.clock_getres(time.CLOCK_REALTIME) == 0:
        for names, name in _references:
            names[name] = _denied
        vars(sys)["_clear_internal_caches"]()
