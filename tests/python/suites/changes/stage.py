"""The servers, traffic and present state of one scenario."""

import argparse
import contextlib
import pathlib
import random
import tempfile
from collections.abc import Iterator

from servers import Cluster, StepError, Weir, until

from .model import State, states
from .operator import Operator
from .traffic import Traffic


class Stage(contextlib.ExitStack):
    def __init__(self, arguments: argparse.Namespace, cluster: Cluster | None, scenario: str, seed: int) -> None:
        super().__init__()
        self.arguments, self.cluster = arguments, cluster
        self.rng = random.Random(f"{scenario} {seed}")
        self.states = states(self.rng)
        self.state = next(self.states)
        self.namespace = self.enter_context(cluster.namespace("changes")) if cluster else "public/default"
        self.operator = Operator(arguments.target.resolve() / "guests", self.namespace)
        self.store = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.weirs: list[Weir] = []
        self.traffic: list[Traffic] = []
        # The counts of messages that are not part of `traffic`.
        self.sent = self.delivered = 0
        self.problems: list[str] = []

    def start(self, count: int, binary: str | None = None, extra_settings: tuple[str, ...] = ()) -> list[Weir]:
        """Starts gateways if there is a cluster, and otherwise embedded brokers. Several share their state."""
        settings = [f"gateway.state={self.store}"] if count > 1 else []
        settings = self.cluster.gateway_settings(self.store) if self.cluster else settings
        settings += extra_settings
        for _ in range(count):
            plugins = [self.operator.guests / "late-flights.so"]
            self.weirs.append(Weir(binary or self.arguments.weir, [*settings, "storage.sync=false"], plugins))
            self.callback(self.weirs[-1].close)
        return self.weirs

    def connect(self, *weirs: Weir) -> None:
        """Gives each of these a topic with consumers, once the first state is active."""
        if not self.cluster:
            retention = {"retentionTimeInMinutes": 60, "retentionSizeInMB": -1}
            for weir in weirs:
                weir.call("POST", f"/admin/v2/namespaces/{self.namespace}/retention", retention)
        first = self.rng.randrange(2)
        for index, weir in enumerate(weirs, first):
            traffic = Traffic(self.cluster or weir, weir, f"{self.namespace}/orders-{index}", index % 2 == 1)
            self.callback(traffic.producer.close)
            self.traffic.append(traffic)
        self.settle(self.state)

    def preview(self, new: State, key: str | None = None) -> None:
        traffic = self.traffic[0]
        try:
            self.problems += traffic.mispredictions(self.operator.preview(traffic.weir, new, key), self.state, new)
        except StepError as error:
            self.problems.append(str(error))

    @contextlib.contextmanager
    def flowing(self, *others: State) -> Iterator[None]:
        """Publishes messages that the present state or one of `others` may evaluate."""
        with contextlib.ExitStack() as stack:
            for traffic in self.traffic:
                stack.enter_context(traffic.flowing([self.state, *others]))
            yield

    @contextlib.contextmanager
    def moving_to(self, new: State) -> Iterator[None]:
        """Runs a change under traffic. It must be in effect when it returns."""
        with self.flowing(new):
            yield
        self.settle(new)

    def agreed(self, candidates: list[State]) -> State:
        """Waits until all instances have the same one of these states."""
        return until(
            "all instances to have one whole manifest",
            lambda: next((it for it in candidates if all(self.operator.has(weir, it) for weir in self.weirs)), None),
        )

    def settle(self, state: State) -> None:
        self.state = state
        for traffic in self.traffic:
            traffic.settle(state)
