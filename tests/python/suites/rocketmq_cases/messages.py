"""Test messages, and the filters that decide them.

A message tells the filter what to do in its property `do`. Its property `mended` is for the filter that replaces that one.
Its number `n` is even if the consumers' own tag, SQL92 expression or class `demo.Swap` selects it.
"""

import base64
import dataclasses
import enum

PLUGINS = ("misbehaving.so", "even.so")
# The deadline of a native filter includes the time for which it waits for a processor.
LONG_DEADLINES = [f'extensions."demo.{name}".deadline=10s' for name in ("Misbehaving", "Swap")]
OBEDIENT = {"class": "demo.Misbehaving"}
MENDED = {"class": "weir.Cel", "config": {"expression": "int(properties.mended) == 1"}}
# The fallback of a group that has a class. It decides every message wrongly, so any use of it shows.
CONTRARY = {"class": "weir.Cel", "config": {"expression": "properties.mended != '1'"}}


class Fate(enum.Enum):
    """What the filters finally do with a message. The values are those of the property `mended`."""

    ACCEPTED = "1"
    REJECTED = "0"
    DEAD = "never"


@dataclasses.dataclass(frozen=True)
class Message:
    action: str
    fate: Fate
    is_selected: bool = True
    # The number of deliveries on which the application fails.
    refusals: int = 0
    body: bytes = b""
    extra: dict = dataclasses.field(default_factory=dict)
    # If set, the message is sent as a raw request with these flags.
    sys_flag: int | None = None
    # These two are set when it is published. A lane is one queue of each topic.
    id: int = 0
    lane: int = 0

    def but(self, **changes):
        return dataclasses.replace(self, **changes)

    @property
    def is_withheld(self):
        return self.action in ("error", "reschedule")

    @property
    def properties(self):
        parity = "even" if self.is_selected else "odd"
        properties = {"id": self.id, "n": 2 * self.id + (not self.is_selected), "parity": parity, "do": self.action}
        properties |= {"mended": self.fate.value, "refusals": self.refusals, **self.extra}
        return properties | {"TAGS": parity, "KEYS": f"key-{self.id}", "UNIQ_KEY": f"{self.id:032X}"}

    def for_driver(self):
        return {"body": base64.b64encode(self.body).decode(), "flag": self.id, "properties": self.properties}


ACCEPT = Message("accept", Fate.ACCEPTED)
REJECT = Message("reject", Fate.REJECTED)
FAIL = Message("error", Fate.DEAD)
RESCHEDULE = Message("reschedule", Fate.DEAD)
UNSELECTED = ACCEPT.but(is_selected=False)


def by_payload(body):
    """Returns a message that the filter accepts if its decompressed body has an even length."""
    return Message("payload", Fate.REJECTED if len(body) % 2 else Fate.ACCEPTED, body=body)
