"""One run of a scenario: a topic, its producers, and the steps of the consuming application.

No step waits for silence. A delivery has ended when a newly published *marker* message arrives. Acknowledgements have
reached the broker when its cursor passes a *fence*: a message at the start of the topic that is acknowledged after them.
"""

import contextlib
import dataclasses
import itertools
import json
import queue
import random
import urllib.parse

import pulsar
from servers import TIMEOUT_SECONDS, StepError, until

# A client's retry copy has another producer, and must pass all the same.
FILTERS = {
    "none": None,
    "all": 'producer.startsWith("source")',
    "selective": 'producer.startsWith("source") && payload.keep',
}
# These also have a required transform, which returns a copy of each payload.
FILTERS |= {f"{name}-copied": FILTERS[name] for name in ("none", "selective")}
SUBSCRIPTION = "s"
RETRIES = f"-{SUBSCRIPTION}-RETRY"
# The number of a received message whose payload is empty.
EMPTY = -1


@dataclasses.dataclass
class Entry:
    """A published batch or single message."""

    key: str
    numbers: list
    accepted: list
    position: tuple = None

    @property
    def is_partial(self):
        return 0 < len(self.accepted) < len(self.numbers)


@dataclasses.dataclass
class Observation:
    """The messages to which something happened in one step."""

    numbers: list
    is_ordered: bool
    # The messages that had been acknowledged by then.
    acknowledged: frozenset


class Run:
    def __init__(self, stage, client, filter_name, route):
        self.stage, self.client, self.filter, self.route = stage, client, filter_name, route
        self.scenario, self.driver, self.server = stage.scenario, stage.drivers[client.library], stage.servers[route]
        self.broker = stage.servers["pulsar" if route == "gateway" else route]
        self.name = f"{self.scenario.name}/{client}/{filter_name}/{route}"
        self.topic = f"{stage.namespace}/{self.name.replace('/', '-')}"
        self.connection = f"{self.scenario.name}/{route}"
        self.random = random.Random(f"{stage.arguments.seed}/{self.scenario.name}/{client}")
        self.is_selective, self.is_bound = filter_name.startswith("selective"), False
        self.names = (f"{self.name}/{count}" for count in itertools.count())
        self.consumer, self.producers = None, {}
        # By message number: its entry, and the driver's name for its latest delivery.
        self.entries, self.handles = [], {}
        self.fences, self.acknowledged = [], set()
        # The number of messages that were published before the first consumer subscribed.
        self.initial_backlog = None
        self.observations, self.error = {}, None

    def perform(self):
        try:
            if self.filter.endswith("-copied"):
                binding = {"required": self.name.replace("/", "."), "pattern": f"{self.topic}.*", "filters": ["demo.Mask"]}
                self.server.call("PUT", "/weir/v1/bindings", binding)
            self.bind(FILTERS[self.filter])
            # A new required binding also disconnects other runs' consumers of retry topics. Like an unload, that drops
            # acknowledgements, so it must not happen during steps that the reference run takes without a disconnect.
            self.stage.together(lambda: None)
            self.scenario.steps(self)
        except (StepError, json.JSONDecodeError, pulsar.PulsarException) as error:
            self.error = f"after {list(self.observations)}: {error}"
            with contextlib.suppress(KeyError, OSError, StepError):
                for suffix in "", RETRIES:
                    self.error += f"; the broker reports {self.dispatching(suffix)} for {self.topic}{suffix}"
        for producer in self.producers.values():
            # It may be reconnecting.
            with contextlib.suppress(pulsar.PulsarException):
                producer.close()

    def observe(self, step, numbers, is_ordered=True):
        is_ordered = is_ordered and self.scenario.type != "shared"
        self.observations[step] = Observation(list(numbers), is_ordered, frozenset(self.acknowledged))

    def accepted(self):
        return [number for number, entry in enumerate(self.entries) if number in entry.accepted]

    def pending(self):
        """Returns the accepted messages that are not acknowledged, except fences."""
        return [number for number in self.accepted() if number not in self.acknowledged and number not in self.fences]

    def pending_by_entry(self):
        return [list(group) for _, group in itertools.groupby(self.pending(), self.entries.__getitem__)]

    # The operator

    def bind(self, expression, *classes):
        """Sets the filters of the topic and its retry topic. None removes them."""
        if self.route == "pulsar":
            return
        pattern = f"{self.topic}.*"
        if expression:
            self.server.bind(expression, *classes, pattern=pattern)
        elif self.is_bound:
            self.server.call("DELETE", f"/weir/v1/bindings?pattern={urllib.parse.quote(pattern)}")
        self.is_bound = bool(expression)

    def administer(self, method, path, body=None):
        return self.broker.call_topic(method, self.topic, path, body)

    def unload(self):
        def states():
            return [cursor.get("state") for cursor in self.administer("GET", "internalStats")["cursors"].values()]

        # Pulsar forgets the acknowledgements that wait for a cursor's new ledger.
        until("the cursors to have ledgers", states, lambda found: "SwitchingLedger" not in found)
        self.administer("PUT", "unload")

    def restart(self):
        """Restarts weir. A consumer that is connected to Pulsar is disconnected by an unload instead."""
        self.stage.together(self.stage.restart)
        if self.route == "pulsar":
            self.unload()

    def backlog(self, suffix=""):
        return self.broker.subscription(self.topic + suffix, SUBSCRIPTION)["msgBacklog"]

    def dispatching(self, suffix):
        """Returns the statistics that show whether a stalled consumer waits for the broker or for weir."""
        found = self.broker.subscription(self.topic + suffix, SUBSCRIPTION)
        names = "availablePermits", "msgOutCounter", "unackedMessages"
        consumers = [{name: consumer.get(name) for name in names} for consumer in found["consumers"]]
        return {"msgBacklog": found["msgBacklog"], "consumers": consumers}

    def await_backlog(self, suffix=""):
        until("an empty backlog", lambda: self.backlog(suffix), lambda found: found == 0)

    def await_cursor(self, number):
        def cursor():
            text = self.administer("GET", "internalStats")["cursors"][SUBSCRIPTION]["markDeletePosition"]
            return tuple(map(int, text.split(":")))

        position = self.entries[number].position
        until(f"the cursor to reach {position}", cursor, lambda found: found >= position)

    # The producer

    def publish(self, shapes, key=None, padding=0):
        """Publishes an entry for each word, such as `+-+`. The selective filter rejects each `-`. It accepts a `?`,
        which demo.Misbehaving reschedules.

        Returns the accepted messages. Only those are sent in a run directly on Pulsar.
        """
        accepted, filler = [], self.random.randbytes(padding // 2).hex()
        for shape in shapes.split():
            signs = dict(enumerate(shape, len(self.entries)))
            keeps = {number: sign != "-" for number, sign in signs.items()}
            passing = [number for number, keep in keeps.items() if keep or not self.is_selective]
            entry = Entry(key or self.random.choice("abcd"), list(keeps), passing)
            self.entries += [entry] * len(shape)
            accepted += passing
            if sent := passing if self.route == "pulsar" else keeps:
                self.send(entry, [{"n": number, "keep": keeps[number], "padding": filler} for number in sent], signs)
        return accepted

    def send(self, entry, payloads, signs):
        producer, receipts = self.producer(len(entry.numbers) > 1), queue.SimpleQueue()

        def confirm(result, stored):
            receipts.put((result, (stored.ledger_id(), stored.entry_id())))

        for payload in payloads:
            properties = {"do": "reschedule"} if signs[payload["n"]] == "?" else None
            producer.send_async(json.dumps(payload).encode(), confirm, properties, partition_key=entry.key)
        producer.flush()
        ((result, entry.position),) = {receipts.get() for _ in payloads}
        if result != pulsar.Result.Ok:
            raise StepError(f"publishing failed: {result}")

    def producer(self, is_batching):
        if is_batching not in self.producers:
            self.producers[is_batching] = self.broker.client.create_producer(
                self.topic,
                f"source-{is_batching}",
                send_timeout_millis=TIMEOUT_SECONDS * 1000,
                compression_type=pulsar.CompressionType.LZ4,
                batching_enabled=is_batching,
                batching_max_publish_delay_ms=TIMEOUT_SECONDS * 1000,
                chunking_enabled=not is_batching,
            )
        return self.producers[is_batching]

    # The consumer

    def ask(self, verb, number=None, **fields):
        """Sends a command to the current consumer, about the latest delivery of a message."""
        if number is not None:
            if number not in self.handles:
                raise StepError(f"{number} never arrived")
            fields["payload"] = self.handles[number]
        return self.driver.request(verb, self.consumer, **fields)

    def subscribe(self, verb="consume", **options):
        self.consumer = next(self.names)
        if self.initial_backlog is None:
            self.initial_backlog = len(self.entries)
        options = {"subscription": SUBSCRIPTION, "type": self.scenario.type, **self.client.options(), **options}
        self.ask(verb, client=self.connection, topic=f"persistent://{self.topic}", **options)
        return self.consumer

    def resubscribe(self):
        self.ask("close")
        self.subscribe()

    def poll(self, milliseconds):
        handle = next(self.names)
        if (message := self.ask("receive", within=milliseconds, keep=handle)) is None:
            return None
        number = number_of(message["payload"])
        self.handles[number] = handle
        return number

    def receive(self, wanted):
        """Yields messages until all wanted ones have arrived."""
        missing = set(wanted)
        while missing:
            if (number := self.poll(TIMEOUT_SECONDS * 1000)) is None:
                raise StepError(f"timed out waiting for {sorted(missing)}")
            missing.discard(number)
            yield number

    def drain(self, wanted=()):
        """Returns the wanted messages and all others that are on their way."""
        if self.scenario.type in ("shared", "key-shared") and not wanted:
            # The marker may overtake them.
            wanted = self.fences + self.pending()
        return [*self.receive(wanted), *self.receive(self.publish("+"))]

    def acknowledge(self, numbers):
        for number in numbers:
            self.ask("acknowledge", number)
            self.acknowledged.add(number)

    def acknowledge_up_to(self, last, **fields):
        self.ask("acknowledge-up-to", last, **fields)
        self.acknowledged.update(number for number in self.accepted() if number <= last)

    def await_acknowledgements(self):
        fence = self.fences.pop(0)
        self.acknowledge([fence])
        self.await_cursor(fence)

    def begin(self):
        transaction = next(self.names)
        self.driver.request("begin", transaction, client=self.connection)
        return transaction


def number_of(payload):
    return json.loads(payload)["n"] if payload else EMPTY
