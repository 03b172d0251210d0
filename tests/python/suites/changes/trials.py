"""A rolling restart while one class is on trial and another has a rollback that nobody has accepted."""

import concurrent.futures
import contextlib
import functools
import hashlib
import pathlib
import signal
import tempfile
import threading
from collections.abc import Iterator

import pulsar
from servers import StepError, Weir, until

from .model import SELECT
from .operator import check
from .stage import Stage

INTERVAL_SECONDS = 0.05
SETTINGS = (
    # The first failure ends a trial, and nothing else does.
    "plugins.trial-messages=1000000000",
    "plugins.trial-minimum=1",
    "plugins.trial-max-failure-rate=0%",
    # Otherwise the message that ends it may be quarantined before the rollback.
    "broker.final-failures=retry",
)
# What the version on trial does with a message. The previous version accepts all three.
ACCEPT, REJECT, FAIL = "accept", "reject", "error"
PAUSED = ("changed", "required")


class Feed:
    """One topic, with a consumer of each subscription at `weir`."""

    def __init__(self, stage: Stage, weir: Weir, topic: str, subscriptions: list[str]) -> None:
        self.weir, self.topic, self.is_gateway = weir, topic, bool(stage.cluster)
        self.sent: list[str] = []
        # The numbers of the messages that were sent after all instances had rolled back.
        self.after_rollback: set[int] = set()
        self.is_rolled_back = False
        self.lock = threading.Lock()
        self.received: dict[str, set[int]] = {name: set() for name in subscriptions}
        broker = stage.cluster or weir
        self.producer = broker.client.create_producer(topic, block_if_queue_full=True, send_timeout_millis=0)
        stage.callback(self.producer.close)
        self.consumers = [
            weir.client.subscribe(topic, name, message_listener=functools.partial(self.receive, name))
            for name in subscriptions
        ]

    def receive(self, subscription: str, consumer: pulsar.Consumer, message: pulsar.Message) -> None:
        self.received[subscription].add(int(message.data()))
        # An acknowledgement that is lost with its connection leads to another delivery.
        with contextlib.suppress(pulsar.PulsarException):
            consumer.acknowledge(message)

    def send(self, action: str) -> None:
        with self.lock:
            number = len(self.sent)
            self.sent.append(action)
            if self.is_rolled_back:
                self.after_rollback.add(number)
            self.producer.send_async(b"%d" % number, lambda *_: None, properties={"do": action, "delay": "99"})

    def numbers(self, *actions: str) -> set[int]:
        return {number for number, action in enumerate(self.sent) if action in actions}

    def expect_all(self, subscription: str) -> None:
        """Waits for every message so far, except those that the version on trial may have rejected."""
        expected = self.numbers(ACCEPT, FAIL) | self.after_rollback
        until(
            f"the missing messages of {subscription} on {self.topic}",
            lambda: expected - self.received[subscription],
            lambda missing: not missing,
        )

    def expect_paused(self, subscription: str) -> None:
        until(f"the consumers of {self.topic}", lambda: all(it.is_connected() for it in self.consumers))
        until(
            f"{subscription} on {self.topic} to pause",
            lambda: self.status(subscription),
            lambda status: "--accept" in (status.get("paused") or ""),
        )
        received = self.received[subscription].copy()
        if revealed := received & (self.numbers(REJECT, FAIL) | self.after_rollback):
            raise StepError(f"the previous version revealed {sorted(revealed)} to {subscription} on {self.topic}")

    def status(self, subscription: str) -> dict:
        if self.is_gateway:
            rows = self.weir.call("GET", "/weir/v1/gateway")["subscriptions"]
            return next((it for it in rows if (it["topic"], it["subscription"]) == (self.topic, subscription)), {})
        rows = self.weir.call("GET", f"/weir/v1/subscriptions?topic={self.topic}")
        return next(it for it in rows if it["name"] == subscription)


class Trial:
    """A class on trial, with the subscriptions `unchanged`, `changed` and `required` at each instance."""

    def __init__(self, stage: Stage, name: str) -> None:
        self.stage, self.name, self.is_paused = stage, name, False
        label = name.removeprefix("demo.").lower()
        prefix = self.prefix = f"persistent://{stage.namespace}/{label}"
        filters = [{"class": name}]
        self.previous = self.upload("late-flights.wasm", "demo.LateFlights")
        self.bind(pattern=f"{prefix}-open-.*", filters=filters)
        self.bind(pattern=f"{prefix}-guarded-.*", required=label, filters=filters)
        self.on_trial = self.upload("misbehaving.wasm", "demo.Misbehaving")
        added = {"class": SELECT, "config": {"expression": "delay > 0"}}
        self.bind(pattern=f"{prefix}-open-.*", subscription="changed", filters=[*filters, added])
        self.feeds: list[Feed] = []

    def connect(self) -> list[Feed]:
        stage, prefix = self.stage, self.prefix
        self.expect_version(self.on_trial)
        for index, weir in enumerate(stage.weirs):
            self.feeds.append(Feed(stage, weir, f"{prefix}-guarded-{index}", ["required"]))
            self.feeds.append(Feed(stage, weir, f"{prefix}-open-{index}", ["unchanged", "changed"]))
        return self.feeds

    def upload(self, guest: str, declared: str) -> str:
        """Uploads a guest as a version of this class, and returns its digest."""
        assert len(declared) == len(self.name), "another length would corrupt the component"
        artifact = (self.stage.operator.guests / guest).read_bytes().replace(declared.encode(), self.name.encode())
        with tempfile.TemporaryDirectory() as directory:
            path = pathlib.Path(directory, guest)
            path.write_bytes(artifact)
            check(self.stage.operator.cli(self.stage.weirs[0], "extension", "register", path))
        return hashlib.sha256(artifact).hexdigest()

    def bind(self, **binding: object) -> None:
        self.stage.weirs[0].call("PUT", "/weir/v1/bindings", binding)

    def expect_version(self, sha256: str) -> None:
        until(
            f"all instances to have version {sha256} of {self.name}",
            lambda: {weir.call("GET", f"/weir/v1/extensions/{self.name}")["sha256"] for weir in self.stage.weirs},
            lambda active: active == {sha256},
        )

    def fail_on(self, weir: Weir) -> None:
        self.expect_version(self.on_trial)
        for feed in self.feeds:
            if feed.weir is weir:
                feed.send(FAIL)
        self.expect_version(self.previous)
        self.is_paused = True
        for feed in self.feeds:
            feed.is_rolled_back = True

    def accept(self, weir: Weir) -> None:
        check(self.stage.operator.cli(weir, "extension", "rollback", self.name, "--accept"))
        self.is_paused = False

    def verify(self) -> None:
        for feed in self.feeds:
            feed.send(ACCEPT)
        for feed in self.feeds:
            for subscription in feed.received:
                if self.is_paused and subscription in PAUSED:
                    feed.expect_paused(subscription)
                else:
                    feed.expect_all(subscription)


@contextlib.contextmanager
def flowing(feeds: list[Feed]) -> Iterator[None]:
    def publish() -> None:
        while not stop.wait(INTERVAL_SECONDS):
            for feed in feeds:
                feed.send(ACCEPT)
                feed.send(REJECT)

    stop = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        publishing = pool.submit(publish)
        try:
            yield
        finally:
            stop.set()
            publishing.result()


def trials(stage: Stage) -> None:
    """With `--previous`, one trial fails on an old instance before the upgrade, and one on a new instance during it."""
    settings = SETTINGS if stage.cluster else (*SETTINGS, f"gateway.state={stage.store}")
    # The second instance starts later, because each change would wait for its next poll.
    stage.start(1, stage.arguments.previous, settings)
    before, during = Trial(stage, "demo.FailsBefore"), Trial(stage, "demo.FailsDuring")
    first, second = stage.start(1, stage.arguments.previous, settings)
    feeds = before.connect() + during.connect()

    def restart(weir: Weir) -> None:
        weir.stop(signal.SIGTERM)
        weir.start(stage.arguments.weir)
        before.verify()
        during.verify()

    with flowing(feeds):
        before.verify()
        before.fail_on(second)
        before.verify()
        restart(first)
        during.fail_on(first)
        during.verify()
        restart(second)
        before.accept(first)
        # Accepting one class must not resume the subscriptions of the other.
        during.verify()
        during.accept(second)
    before.verify()
    during.verify()
    stage.sent += sum(len(feed.sent) for feed in feeds)
    stage.delivered += sum(len(numbers) for feed in feeds for numbers in feed.received.values())
