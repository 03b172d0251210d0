"""Stock producers and consumers, and the comparison of what they observe with the model."""

import collections
import concurrent.futures
import contextlib
import functools
import threading
from collections.abc import Iterator

import pulsar
from servers import Server, Weir, until

from .model import KINDS, SUBSCRIPTIONS, State, message, outcome, permitted

# The time between messages. A mixture of two states can be as short as one write to disk.
INTERVAL_SECONDS = 0.001


class Traffic:
    """One topic in `broker`, with a consumer of each subscription at `weir`."""

    def __init__(self, broker: Server, weir: Weir, topic: str, is_batched: bool) -> None:
        self.broker, self.weir, self.topic = broker, weir, topic
        # For each message, the states that may evaluate it.
        self.allowed: list[list[State]] = []
        self.settled = 0
        # The messages whose first delivery is not acknowledged.
        self.held = range(0)
        self.results: list[pulsar.Result] = []
        self.received: dict[tuple[str, int], list[dict]] = collections.defaultdict(list)
        self.producer = broker.client.create_producer(
            topic,
            block_if_queue_full=True,
            send_timeout_millis=0,
            batching_enabled=is_batched,
            batching_max_publish_delay_ms=3,
        )
        broker.call_topic("PUT", topic, "subscription/stored")
        # Pulsar can answer with a version conflict just after it has created the subscription.
        stored = {"weir.filter": SUBSCRIPTIONS["stored"]}
        update = functools.partial(broker.call_topic, "PUT", topic, "subscription/stored/properties", stored)
        until("the stored filter", update, lambda _: True)
        self.consumers = [
            weir.client.subscribe(
                topic,
                name,
                properties={"weir.filter": f"output:{stated}"} if name == "stated" else None,
                message_listener=functools.partial(self.receive, name),
            )
            for name, stated in SUBSCRIPTIONS.items()
        ]

    def receive(self, subscription: str, consumer: pulsar.Consumer, received: pulsar.Message) -> None:
        number = int(received.data())
        deliveries = self.received[subscription, number]
        deliveries.append(received.properties())
        if number in self.held and len(deliveries) == 1:
            return
        # An acknowledgement that is lost with its connection leads to another delivery.
        with contextlib.suppress(pulsar.PulsarException):
            consumer.acknowledge(received)

    def send(self, allowed: list[State]) -> None:
        number = len(self.allowed)
        self.allowed.append(allowed)
        self.producer.send_async(
            b"%d" % number, lambda result, _: self.results.append(result), properties=message(number % KINDS)
        )

    @contextlib.contextmanager
    def flowing(self, allowed: list[State]) -> Iterator[None]:
        def publish() -> None:
            while not stop.wait(INTERVAL_SECONDS):
                self.send(allowed)

        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            publishing = pool.submit(publish)
            try:
                yield
            finally:
                stop.set()
                publishing.result()

    def settle(self, state: State) -> None:
        """Sends one message of each kind, which only `state` may evaluate, and waits until nothing is left."""
        self.producer.flush()
        for _ in range(KINDS):
            self.send([state])
        self.producer.flush()
        until("the receipts", lambda: len(self.results) == len(self.allowed))
        assert set(self.results) == {pulsar.Result.Ok}, set(self.results)
        until(f"the backlogs of {self.topic} to empty", self.backlogs, lambda backlogs: not any(backlogs.values()))
        self.settled = len(self.allowed)

    def backlogs(self) -> dict[str, int]:
        stats = self.broker.call_topic("GET", self.topic, "stats?getPreciseBacklog=true")["subscriptions"]
        return {name: stats[name]["msgBacklog"] for name in SUBSCRIPTIONS}

    def problems(self) -> Iterator[str]:
        """Describes the outcomes that no allowed state gives, once for each change. Redeliveries count too."""
        wrong = collections.defaultdict(list)
        for number, allowed in enumerate(self.allowed[: self.settled]):
            for name in SUBSCRIPTIONS:
                expected = [outcome(state, name, number % KINDS) for state in allowed]
                for actual in self.received.get((name, number), [None]):
                    if actual not in expected:
                        wrong[describe(allowed)].append(f"{name} got {actual} for message {number}, not {expected}")
        for states, cases in wrong.items():
            yield f"{self.topic}: {len(cases)} wrong outcomes, such as: {cases[0]}{states}"

    def mispredictions(self, preview: dict, old: State, new: State) -> Iterator[str]:
        rows = {
            it["subscription"]: it for it in preview["subscriptions"] if it["topic"] == f"persistent://{self.topic}"
        }
        for name in SUBSCRIPTIONS:
            pairs = [(outcome(old, name, kind), outcome(new, name, kind)) for kind in range(KINDS)]
            expected = {
                "newly-accepted": sum(bool(after and not before) for before, after in pairs),
                "newly-rejected": sum(bool(before and not after) for before, after in pairs),
                "newly-failed": 0,
                "revealed": sum(
                    bool(originals(pairs[kind][1]) - originals(permitted(old, kind))) for kind in range(KINDS)
                ),
            }
            row = rows.get(name)
            actual = {key: row[key]["messages"] if row else 0 for key in expected}
            expected["different"] = sum(before != after for before, after in pairs)
            actual["different"] = row["different"] if row else 0
            if actual != expected or (row and (row["paused"] or row["refused"])):
                yield f"the preview of {name} should have {expected}, but has {actual}: {row}{describe([old, new])}"


def originals(properties: dict | None) -> set:
    """Returns the places of the characters that are not masked."""
    values = (properties or {}).items()
    return {(name, index) for name, value in values for index, shown in enumerate(value) if shown != "*"}


def describe(states: list[State]) -> str:
    return "".join(f"\n    state {state}" for state in states)
