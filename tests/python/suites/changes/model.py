"""Random states of a host, and what each subscription receives in them. Nothing here calls weir.

The states are built so that a mixture of two shows. A redaction labels each message and later filters ask for that
label, and the rules that hide two secrets move between a class's configuration and a binding's.
"""

import dataclasses
import random
from collections.abc import Iterator

Properties = dict[str, str]

# Messages differ only in a number below this.
KINDS = 12
SECRETS = ("card", "phone")
# The masks of the property `label`, by which a filter tells which redaction has run before it.
LABELS = ("***e", "**ne")
REDACT, SELECT, LATE, SWAP = "weir.Redact", "weir.Sql92", "demo.LateFlights", "demo.Swap"
# Two required bindings, the topic's ordinary one, and that of the subscription `own`.
BINDINGS = ("first", "second", "topic", "own")
# The consumer filter of each subscription. That of `stored` is a subscription property.
SUBSCRIPTIONS = {"plain": None, "own": None, "stated": SELECT, "stored": SWAP}


def message(kind: int) -> Properties:
    return {"n": str(kind), "delay": str(kind), "label": "none", "card": "4111", "phone": "555"}


@dataclasses.dataclass(frozen=True)
class Redact:
    label: str | None
    hidden: str
    name = REDACT

    def config(self) -> dict:
        shown = len((self.label or "").lstrip("*"))
        labels = [{"property": "label", "action": "keep-last", "count": shown}] if self.label else []
        return {"fields": [*labels, {"property": self.hidden, "action": "remove"}]}

    def __call__(self, properties: Properties) -> Properties:
        kept = {name: value for name, value in properties.items() if name != self.hidden}
        return kept | {"label": self.label or properties["label"]}


@dataclasses.dataclass(frozen=True)
class Select:
    label: str
    below: int
    name = SELECT

    def config(self) -> dict:
        return {"expression": f"label = '{self.label}' AND n < {self.below}"}

    def __call__(self, properties: Properties) -> Properties | None:
        return properties if self.label == properties["label"] and int(properties["n"]) < self.below else None


@dataclasses.dataclass(frozen=True)
class Late:
    minutes: int
    name = LATE

    def config(self) -> dict:
        return {"minutes": self.minutes}

    def __call__(self, properties: Properties) -> Properties | None:
        return properties if int(properties["delay"]) > self.minutes else None


@dataclasses.dataclass(frozen=True)
class Swap:
    """The class that has two versions, and no configuration."""

    version: str

    def __call__(self, properties: Properties) -> Properties | None:
        return properties if self.version == ("even", "odd")[int(properties["n"]) % 2] else None


# Maps each class to its behaviour, and each binding to its steps, if any. A step is the name of a class, or a
# behaviour if it has a configuration of its own.
State = dict[str, Redact | Select | Late | Swap | tuple]


def run(state: State, steps: tuple, kind: int) -> Properties | None:
    properties = message(kind)
    for step in steps:
        properties = properties and state.get(step, step)(properties)
    return properties


def permitted(state: State, kind: int) -> Properties | None:
    """Returns what the required bindings leave of a message."""
    return run(state, state["first"] + state["second"], kind)


def outcome(state: State, subscription: str, kind: int) -> Properties | None:
    """Returns the properties that a subscription receives, or None if it rejects the message."""
    ordinary = state.get(subscription) or state["topic"]
    stated = (SUBSCRIPTIONS[subscription],) if SUBSCRIPTIONS[subscription] else ()
    return run(state, state["first"] + state["second"] + ordinary + stated, kind)


def draw(rng: random.Random, label: str) -> State:
    def filters(*counts: int) -> tuple:
        choices = [SELECT, SELECT, LATE, SWAP, Select(label, rng.randint(8, KINDS)), Late(rng.randrange(4))]
        return tuple(rng.sample(choices, rng.choice(counts)))

    one, other = rng.sample(SECRETS, 2)
    return {
        REDACT: Redact(label, one),
        SELECT: Select(label, rng.randint(8, KINDS)),
        LATE: Late(rng.randrange(4)),
        SWAP: Swap(rng.choice(["even", "odd"])),
        "first": rng.choices([(REDACT,), (Redact(label, one),), ()], [8, 2, 1])[0],
        "second": filters(0, 0, 1) + rng.choices([(Redact(None, other),), ()], [3, 1])[0],
        "topic": filters(0, 1, 1, 2),
        "own": filters(0, 1, 2),
    }


def states(rng: random.Random) -> Iterator[State]:
    state = draw(rng, LABELS[0])
    while True:
        yield state
        # A change of a required binding disconnects the consumers, and they could miss a short mixture.
        kept = rng.choice([(), (), BINDINGS[:2], BINDINGS[:2], BINDINGS])
        label = LABELS[1 - LABELS.index(state[REDACT].label)]
        state = draw(rng, label) | {key: state[key] for key in kept}
