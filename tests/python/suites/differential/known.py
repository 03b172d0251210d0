"""The differences that docs/batches.md lists. Each rule returns whether it explains a change."""

import dataclasses
import re

from servers import WORKSPACE

from .clients import JAVA_4_1
from .run import EMPTY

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
    """Returns the names in the table of differences. The page has other tables too."""
    sections = (WORKSPACE / "docs/batches.md").read_text().split("\n## ")
    (section,) = (text for text in sections if text.startswith("Differences from Pulsar\n"))
    return set(re.findall(r"^\| `([a-z-]+)` \|", section, re.MULTILINE))


def is_masked(run):
    client = run.client
    is_newest_go = client.library == "go" and not run.stage.arguments.older_go
    is_by_default = client.library == "java-4.2.4" or client == JAVA_4_1 or is_newest_go
    return is_by_default or (client.has_index_acks and client.is_declared)


def switches_to_masking(run):
    """Returns whether the first index acknowledgement ends the rewriting of batches."""
    is_java_or_go = run.client.language != "python"
    return run.route == "gateway" and run.client.has_index_acks and not is_masked(run) and is_java_or_go


@known
def fewer_duplicates(_run, change):
    is_repetition = change.step.startswith(("redelivered", "dead-lettered", "after the skip"))
    return is_repetition and change.is_acknowledged and change.surplus < 0


@known
def backlog_index_acks(run, change):
    is_repeated = change.is_duplicate or (change.step == "further attempts" and change.surplus == 1)
    if not (is_repeated and run.is_selective and run.client.has_index_acks and not is_masked(run)):
        return False
    if run.scenario.family.endswith("-masked"):
        return False
    if run.route == "embedded":
        is_second = run.scenario.family == "resubscribe" and change.step == "redelivered twice"
        return is_second and run.entries[change.number].is_partial
    entry = run.entries[change.number]
    settings = run.stage.servers["pulsar"].configuration
    if run.scenario.family == "restart-cumulative" and settings["acknowledgmentAtBatchIndexLevelEnabled"] == "false":
        # The broker has dropped the acknowledgement, and the client does not recognise the masked batch's indexes.
        return change.number in run.observations["batch"].numbers
    if run.scenario.family in ("negative", "dead-letters") or switches_to_masking(run):
        return entry.is_partial and change.number < run.initial_backlog and change.step != "redelivered twice"
    if run.scenario.family in ("resubscribe-cumulative", "restart-cumulative"):
        return change.number in run.observations["batch"].numbers
    # The consumer subscribes again, and finds everything in the backlog.
    return run.scenario.family in ("resubscribe", "takeover", "restart", "unload") and len(entry.accepted) > 1


@known
def seek_in_batch(run, change):
    if not (change.step.startswith("after the seek") and run.is_selective and not is_masked(run)):
        return False
    entry = run.entries[change.number]
    # A message also fills the slots of rejected ones.
    repetitions = len(entry.numbers) - len(entry.accepted)
    return entry.is_partial and 0 < change.surplus <= 1 + repetitions


@known
def undeclared_option(run, change):
    is_affected = run.scenario.family == "fallback" and change.step.startswith("processed")
    entry = run.entries[change.number]
    # To keep the order, a message also fills the slots of rejected ones.
    repetitions = 0 if run.scenario.type == "shared" else len(entry.numbers) - len(entry.accepted)
    return is_affected and change.is_acknowledged and entry.is_partial and 0 < change.surplus <= 1 + repetitions


@known
def ack_timeout(run, change):
    if not (change.step == "dead-lettered" and change.is_duplicate):
        return False
    entry = run.entries[change.number]
    if run.scenario.family == "ack-timeout-masked":
        # A whole batch has an ack set too if the client may hold it rewritten.
        return entry.is_partial or (len(entry.numbers) > 1 and change.number < run.initial_backlog)
    return run.scenario.family == "ack-timeout" and is_masked(run) and entry.is_partial


@known
def empty_dead_letters(run, change):
    hides_acknowledged = run.filter.endswith("-copied") and run.route == "embedded" and run.client.has_index_acks
    is_affected = run.client.language == "python" and (hides_acknowledged or (run.client.is_declared and run.is_selective))
    return is_affected and change.step == "dead-lettered" and change.number == EMPTY


@known
def grouped_filter_change(run, change):
    is_affected = run.scenario.family == "rebind-grouped" and switches_to_masking(run)
    return is_affected and change.step == "redelivered" and change.number == run.entries[0].numbers[-1]
