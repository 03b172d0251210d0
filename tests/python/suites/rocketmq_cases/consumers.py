"""The consumers under test, and what they observe. Each has its own group."""

import dataclasses
import zlib
from collections import Counter

from servers import until

from .messages import CONTRARY, OBEDIENT, Fate
from .processes import BROKERS, START_TIMEOUT_SECONDS

KINDS = ("push", "orderly", "broadcast", "lite", "pop", "orderly-pop")
# 4.9.8 uploads its class. 5.1.4 only names it in heartbeats, and 5.4.0 also sends one when it reconnects.
CLIENTS = ("4.9.8", "5.1.4", "5.4.0")


@dataclasses.dataclass(frozen=True)
class Selector:
    type: str
    expression: str
    # The selector that has the same effect on a topic with only the accepted messages.
    reference: str
    binding: dict | None


SELECTORS = {
    "tag": Selector("TAG", "even || unused", "tag", OBEDIENT),
    "sql": Selector("SQL92", "parity = 'even'", "sql", OBEDIENT),
    "all": Selector("TAG", "*", "all", OBEDIENT),
    "class": Selector("CLASS", OBEDIENT["class"], "all", CONTRARY),
    "bound-class": Selector("CLASS", "demo.Swap", "tag", OBEDIENT),
    "unfiltered": Selector("TAG", "*", "unfiltered", None),
}


@dataclasses.dataclass(frozen=True)
class Case:
    kind: str
    selector: str
    client: str
    # `gateway`, `embedded`, or `direct` for a reference.
    route: str

    def __str__(self):
        return "/".join(dataclasses.astuple(self))

    def exists_on(self, broker):
        if self.kind in ("lite", "orderly-pop") and SELECTORS[self.selector].type == "CLASS":
            return False
        if "pop" in self.kind:
            return self.route == "gateway" and min(broker, self.client) >= "5"
        # The lite pull consumer of version 5 sends a request that older brokers lack.
        return self.kind != "lite" or not broker < "5" <= self.client

    @property
    def reference(self):
        return Case(self.kind, SELECTORS[self.selector].reference, self.client, "direct")


def id_of(described):
    """Returns the id of a message as the driver describes it, or -1 if it has none."""
    return int(described["properties"].get("id", -1))


class Consumer:
    """A stock consumer. The methods that look for a fault return its description, or a false value."""

    def __init__(self, stage, case, topic, server):
        self.stage, self.case, self.topic, self.server = stage, case, topic, server
        self.selector, self.driver = SELECTORS[case.selector], stage.lab.driver(case.client)
        self.group = f"{stage.name}/{case}".replace("/", "_").replace(".", "")
        self.instance = self.group if stage.scenario.has_separate_clients else f"{stage.name}_{case.route}"
        self.deliveries, self.fault, self.is_running = self.driver.deliveries[self.group], None, False

    def request(self, verb, **fields):
        return self.driver.request(verb, name=self.group, **fields)

    def bind(self, binding):
        if binding and self.case.route != "direct":
            scope = {"group": f"{self.topic.name}@{self.group}", "all-consumers": binding is not CONTRARY}
            self.server.call("PUT", "/weir/v1/bindings", {**scope, "filters": [binding]})

    def start(self):
        fields = {"kind": self.case.kind, "topic": self.topic.name, "group": self.group, "brokers": BROKERS}
        fields |= {"name_server": self.server.name_server.address, "instance": self.instance}
        fields |= {"type": self.selector.type, "expression": self.selector.expression}
        fields |= {"source": f"weir:class={self.selector.expression}", "max_retries": self.stage.scenario.max_retries}
        # On a busy machine, a request can miss one of the client's fixed timeouts.
        until("the consumer to start", lambda: self.request("start", **fields) is None, seconds=START_TIMEOUT_SECONDS)
        self.is_running = True

    def stop(self):
        if self.is_running:
            self.is_running = False
            self.request("stop")

    def fate(self, message):
        if self.case.selector == "unfiltered":
            return Fate.ACCEPTED
        return message.fate if message.is_selected or self.selector.reference == "all" else Fate.REJECTED

    def messages(self, fate):
        return [message for lane in self.topic.lanes for message in lane.messages if self.fate(message) is fate]

    def missing(self, is_due=lambda _: True):
        counts, can_retry = Counter(map(id_of, self.deliveries)), self.case.kind != "broadcast"
        due = filter(is_due, self.messages(Fate.ACCEPTED))
        missing = [it.id for it in due if counts[it.id] < (2 if it.refusals and can_retry else 1)]
        return missing and f"did not receive {missing}"

    def offsets(self):
        lanes = [lane for lane in self.topic.lanes if lane.messages]
        if self.case.kind == "broadcast":
            own = self.request("offsets")
            return [(lane, max(0, own.get(f"{lane.broker.name}:{lane.queue}", 0))) for lane in lanes]
        return [(lane, lane.broker.committed(self.group, self.topic.name, lane.queue)) for lane in lanes]

    def uncommitted(self):
        """Returns the ids that a successor would receive. Unlike offsets, they can be compared between topics."""
        rest = (message for lane, offset in self.offsets() for message in lane.messages[offset:])
        return [message.id for message in rest if self.fate(message) is Fate.ACCEPTED]

    def lag(self):
        # A lite pull consumer commits only up to its last message, also when RocketMQ itself filters.
        if self.case.kind == "lite":
            return (ids := self.uncommitted()) and f"did not commit {ids}"
        lags = [len(lane.messages) - offset for lane, offset in self.offsets()]
        lags += [broker.lag(self.group, f"%RETRY%{self.group}") for broker in self.topic.brokers]
        return any(lags) and f"the lag of its queues and retry queues is {lags}"

    def dead_letters(self):
        return [(id_of(it), it["crc"]) for it in self.stage.lab.dead_letters(self.topic.brokers, self.group)]

    def undecided(self):
        """Returns the dead letters that the filter must cause."""
        return [(message.id, zlib.crc32(message.body)) for message in self.messages(Fate.DEAD)]

    def missing_dead_letters(self):
        due, limit = self.messages(Fate.DEAD), self.stage.scenario.max_retries
        if limit and self.case.kind != "broadcast":
            due += [message for message in self.messages(Fate.ACCEPTED) if message.refusals > limit]
        if (count := sum(broker.end(f"%DLQ%{self.group}") for broker in self.topic.brokers)) < len(due):
            return f"has {count} dead letters instead of {[message.id for message in due]}"
        missing = {message.id for message in due} - dict(self.dead_letters()).keys()
        return missing and f"{sorted(missing)} are not in its dead-letter topic"
