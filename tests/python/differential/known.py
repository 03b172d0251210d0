"""The differences that docs/reference/differences.md lists. Each rule returns whether it explains a change."""

import dataclasses
import re

from servers import WORKSPACE

KNOWN = {}


@dataclasses.dataclass
class Change:
    """A message that a step observed `surplus` times more often on weir than on Pulsar."""

    step: str
    number: int
    surplus: int
    is_acknowledged: bool

    @property
    def is_duplicate(self):
        return self.is_acknowledged and self.surplus == 1


def known(rule):
    KNOWN[rule.__name__.replace("_", "-")] = rule


def documented():
    return set(re.findall(r"^\| `([a-z-]+)` \|", (WORKSPACE / "docs/reference/differences.md").read_text(), re.MULTILINE))


@known
def fewer_duplicates(run, change):
    return change.is_acknowledged and change.surplus < 0 and change.step.startswith(("redelivered", "dead", "after the skip"))
