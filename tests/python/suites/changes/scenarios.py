"""One scenario for each route by which a state changes."""

import concurrent.futures
import itertools
import json
import signal

from servers import StepError, Weir, until

from .model import KINDS, REDACT, SELECT, SUBSCRIPTIONS, SWAP, Late, Select, outcome
from .operator import check
from .stage import Stage
from .trials import trials


def commands(stage: Stage) -> None:
    """Every command leads to a state of its own."""
    [weir] = stage.start(1)
    stage.operator.apply(weir, stage.state)
    stage.connect(weir)
    for _ in range(stage.arguments.length):
        command_by_command(stage, [weir], is_previewed=True)


def command_by_command(stage: Stage, weirs: list[Weir], is_previewed: bool) -> None:
    goal = next(stage.states)
    keys = [key for key in goal if goal[key] != stage.state[key]]
    for key, weir in zip(stage.rng.sample(keys, len(keys)), itertools.cycle(weirs)):
        new = stage.state | {key: goal[key]}
        if is_previewed:
            stage.preview(new, key)
        with stage.moving_to(new):
            stage.operator.command(weir, new, key)


def apply(stage: Stage) -> None:
    applies(stage, instances=1, count=5 * stage.arguments.length)


def follow(stage: Stage) -> None:
    """The consumers are at an instance that only follows the shared state."""
    applies(stage, instances=2, count=3 * stage.arguments.length)


def applies(stage: Stage, instances: int, count: int) -> None:
    weirs = stage.start(instances)
    stage.operator.apply(weirs[0], stage.state)
    stage.connect(weirs[-1])
    for new in itertools.islice(stage.states, count):
        stage.preview(new)
        with stage.moving_to(new):
            stage.operator.apply(weirs[0], new)


def reload(stage: Stage) -> None:
    """The configuration file has no versions, and no preview."""
    [weir] = stage.start(1)
    stage.operator.command(weir, stage.state, SWAP)
    stage.operator.reload(weir, stage.state)
    stage.connect(weir)
    for drawn in itertools.islice(stage.states, 5 * stage.arguments.length):
        new = drawn | {SWAP: stage.state[SWAP]}
        with stage.moving_to(new):
            stage.operator.reload(weir, new)


def redelivery(stage: Stage) -> None:
    """One state redacts a message and the next rejects it, so no redelivery may be the original."""
    [weir] = stage.start(1)
    old = stage.state = stage.state | {"first": (REDACT,), "second": (), "topic": (), "own": ()}
    new = old | {"first": (), "topic": (Late(KINDS),)}
    stage.operator.apply(weir, old)
    stage.connect(weir)
    [traffic] = stage.traffic
    traffic.held = range(traffic.settled, traffic.settled + KINDS)
    for _ in traffic.held:
        traffic.send([old, new])
    accepted = [(name, n) for name in SUBSCRIPTIONS for n in traffic.held if outcome(old, name, n % KINDS)]
    until("the first deliveries", lambda: all(it in traffic.received for it in accepted))
    with stage.moving_to(new):
        stage.operator.apply(weir, new)


def two_gateways(stage: Stage, binary: str | None = None) -> list[Weir]:
    weirs = stage.start(2, binary)
    stage.operator.apply(weirs[0], stage.state)
    stage.connect(*weirs)
    return weirs


def kill(stage: Stage) -> None:
    """Kills the gateway that applies, or the other, as soon as the apply has written to the store."""
    applying, following = two_gateways(stage)

    def committed() -> object:
        """Returns what the newest generation has chosen. The end of a trial also writes one, and must not count."""
        newest = json.loads(max(stage.store.glob("generations/*.json")).read_bytes())
        return newest["bindings"], [((it["active"] or {}).get("sha256"), it["config"]) for it in newest["extensions"]]

    def uploaded() -> object:
        return set(stage.store.glob("a*/**/*"))

    for victim, written in [(applying, committed), (following, committed), (applying, uploaded)]:
        new = next(stage.states)
        stage.preview(new)
        before = written()
        with stage.flowing(new), concurrent.futures.ThreadPoolExecutor() as pool:
            running = pool.submit(stage.operator.apply, applying, new)
            while not running.done() and written() == before:
                concurrent.futures.wait([running], timeout=0.001)
            victim.stop(signal.SIGKILL)
            victim.start(victim.binary)
            if victim is following:
                running.result()
            is_committed = written is committed or not running.exception()
            result = stage.agreed([new] if is_committed else [new, stage.state])
        stage.settle(result)


def race(stage: Stage) -> None:
    """Concurrent applies take effect one after the other, or one is refused."""
    weirs = two_gateways(stage)
    for receivers in [weirs, weirs[:1] * 2] * stage.arguments.length:
        rivals = list(itertools.islice(stage.states, 2))
        with stage.flowing(*rivals), concurrent.futures.ThreadPoolExecutor() as pool:
            running = [pool.submit(stage.operator.apply, *it) for it in zip(receivers, rivals, strict=True)]
            applied = [state for state, it in zip(rivals, running, strict=True) if not it.exception()]
            if not applied:
                raise StepError(f"both applies failed: {[it.exception() for it in running]}")
            result = stage.agreed(applied)
        stage.settle(result)


def roll(stage: Stage) -> None:
    """Restarts one gateway after the other. With `--previous`, that is an upgrade, and a return follows."""
    weirs = two_gateways(stage, stage.arguments.previous)
    roll_out(stage, weirs, stage.arguments.weir)
    if stage.arguments.previous:
        roll_out(stage, weirs, stage.arguments.previous)


def roll_out(stage: Stage, weirs: list[Weir], binary: str) -> None:
    for weir in weirs:
        with stage.moving_to(stage.state):
            weir.stop(signal.SIGTERM)
            weir.start(binary)
        if stage.arguments.previous and weir is weirs[0]:
            command_by_command(stage, weirs, is_previewed=False)
            mixed = stage.state | {SELECT: Select(stage.state[SELECT].label, KINDS + 1), "topic": (SELECT, Late(5))}
            with stage.moving_to(mixed):
                stage.operator.apply(weir, mixed)
            for pausing, resuming in itertools.permutations(weirs):
                change_during_a_pause(stage, pausing, resuming)
    new = next(stage.states)
    with stage.moving_to(new):
        stage.operator.apply(weirs[0], new)


def change_during_a_pause(stage: Stage, pausing: Weir, resuming: Weir) -> None:
    """Only the state after a pause evaluates the messages that were published during it."""
    new = next(stage.states)
    subscriptions = [(traffic.topic, name) for traffic in stage.traffic for name in SUBSCRIPTIONS]
    for topic, name in subscriptions:
        check(stage.operator.cli(pausing, "subscription", "pause", topic, "-s", name))
    for traffic in stage.traffic:
        for _ in range(KINDS):
            traffic.send([new])
        traffic.producer.flush()
    stage.operator.apply(resuming, new)
    for topic, name in subscriptions:
        check(stage.operator.cli(resuming, "subscription", "resume", topic, "-s", name))
    stage.settle(new)


EMBEDDED = [commands, apply, reload, follow, redelivery, trials]
GATEWAY = [kill, race, roll, redelivery, trials]
