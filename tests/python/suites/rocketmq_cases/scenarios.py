"""The scenarios. Each ends with a wait for all deliveries, dead letters and offsets, and then the comparison."""

import dataclasses
import itertools
import random
import re
import time
import zlib
from collections.abc import Callable

from servers import until

from .consumers import CLIENTS, KINDS, Case, Consumer
from .messages import ACCEPT, FAIL, REJECT, RESCHEDULE, UNSELECTED, Fate, by_payload
from .remoting import Code
from .stage import LAYOUT

# It ends with a rejected message, which the committed offset must pass too.
MIXED = [REJECT, ACCEPT, UNSELECTED, ACCEPT, REJECT, REJECT, ACCEPT, REJECT]
# The messages between the first and the last get a verdict only from the mended filter.
WITHHELD = [
    ACCEPT,
    *(it.but(fate=fate) for fate in (Fate.REJECTED, Fate.ACCEPTED) for it in (FAIL, RESCHEDULE)),
    ACCEPT,
]
# With the brokers' delay levels, the default of ten attempts takes over twenty minutes.
FEW_ATTEMPTS = ("broker.quarantine-after=3",)
# The selectors whose filter is a binding, which a scenario can replace.
BOUND = ("bound-class", "tag", "sql")
GATEWAY = ("gateway",)
PULLING = ("push", "orderly", "broadcast", "lite")
NEVER_WAITING = ("push", "broadcast", "lite", "pop", "orderly-pop")
# The requests of 4.2.0 do not name their broker.
WITH_OLDEST = ("4.2.0", *CLIENTS)
# A popped message that nobody acknowledges returns after a minute.
POP_REVIVAL_SECONDS = 75
COMPRESSED = 1


@dataclasses.dataclass(frozen=True)
class Scenario:
    name: str
    steps: Callable
    kinds: tuple = KINDS
    selectors: tuple = ("class", "tag", "sql")
    clients: tuple = CLIENTS
    routes: tuple = ("gateway", "embedded")
    # A regular expression for the cases that `make test-brokers` runs.
    sample: str | None = None
    # weir's settings.
    settings: tuple = ()
    # The consumers' `maxReconsumeTimes`.
    max_retries: int | None = None
    # Added to the timeout of each wait.
    extra_seconds: int = 0
    topic_length: int = 0
    # The number of name servers that can hang, listed before the real one. The first hangs from the start.
    freezers: int = 0
    stores_batches: bool = False
    has_shared_state: bool = False
    # Whether another gateway deployment, without bindings, is on the cluster first.
    has_neighbour: bool = False
    # Whether each consumer has its own connections.
    has_separate_clients: bool = False
    has_own_cluster: bool = False
    has_replica: bool = False
    # Whether the gateway starts before the second broker, so that its successor finds the brokers in another order.
    starts_early: bool = False

    def is_in_turn(self, case, broker):
        """With three or more kinds of consumer, the clients take turns at each pair of a kind and a selector."""
        clients = [client for client in self.clients if dataclasses.replace(case, client=client).exists_on(broker)]
        turn = SCENARIOS.index(self) + self.kinds.index(case.kind) + self.selectors.index(case.selector)
        return len(self.kinds) < 3 or case.client == clients[turn % len(clients)] or self.is_sampled(case)

    def is_sampled(self, case):
        return self.sample and re.search(self.sample, str(case))

    def cases(self, broker):
        if self.stores_batches and broker < "5":
            return []
        cases = itertools.starmap(Case, itertools.product(self.kinds, self.selectors, self.clients, self.routes))
        return [case for case in cases if case.exists_on(broker)]


SCENARIOS = []


def scenario(name, **options):
    def register(steps):
        SCENARIOS.append(Scenario(name, steps, **options))
        return steps

    return register


def warm_up(stage, **options):
    """Starts the consumers. The brokers' queues get different lengths, so that an offset at the wrong broker shows."""
    stage.publish(MIXED, **options)
    stage.publish(MIXED, lanes=[0], **options)
    stage.start()
    stage.receive()


# --- Brokers and name servers


@scenario("brokers-change", routes=GATEWAY, selectors=("class", "tag", "sql", "unfiltered"), has_own_cluster=True)
def brokers_change(stage):
    """A broker joins. The other one is down while the gateway restarts, and then returns."""
    first, second = stage.cluster.brokers
    stage.publish(MIXED * 2, lanes=[0, 2])
    stage.start()
    stage.receive()
    stage.cluster.start(second)
    stage.create_topics(second)
    stage.publish(MIXED, lanes=[1])
    stage.receive()
    with stage.outage():
        stage.cluster.stop(first)
        stage.publish(MIXED * 2, lanes=[1])
    stage.receive()
    stage.cluster.start(first)
    stage.publish(MIXED)


@scenario(
    "restart",
    starts_early=True,
    selectors=("class", "unfiltered", *BOUND),
    sample="push/(unfiltered/5.4.0|class/5.1.4|bound-class/5.1.4)/gateway",
)
def restart(stage):
    """Consumers pull again with their old routes, and before a heartbeat has named their class."""
    warm_up(stage)
    with stage.outage():
        stage.publish(MIXED * 3)


PORTS = {"routes": GATEWAY, "starts_early": True, "clients": WITH_OLDEST}
PORTS |= {"kinds": ("push", "orderly"), "selectors": ("unfiltered", "class")}


@scenario("ports-on-disk", **PORTS)
@scenario("ports-in-shared-state", **PORTS, has_shared_state=True)
@scenario("ports-without-record", **PORTS)
def ports(stage):
    """Consumers and producers keep their routes while the gateway restarts, or a new instance takes its address."""
    clients = sorted({case.client for case in stage.cases})
    warm_up(stage)
    for client in clients:
        stage.publish([ACCEPT], through="gateway", client=client)
    with stage.outage(loses_data=stage.scenario.name != "ports-on-disk"):
        stage.publish(MIXED * 3)
    for client in clients:
        stage.publish([ACCEPT], through="gateway", client=client)


@scenario("frozen-name-server", routes=GATEWAY, kinds=("push", "lite"), freezers=2, sample="lite/sql/5.4.0")
def frozen_name_server(stage):
    """One name server hangs from the start, and the next one while it has connections."""
    warm_up(stage, through="gateway")
    stage.freezers[1].is_frozen = True
    for client in {case.client for case in stage.cases}:
        stage.produce("route", "gateway", client, topic=stage.topics["gateway"].name)
    stage.publish(MIXED, through="gateway")


# --- Orderly consumers


@scenario("orderly-limit", kinds=("orderly",), selectors=("class", "tag"), clients=CLIENTS[::2], extra_seconds=600)
@scenario("reschedule-limit", kinds=("broadcast", "lite"), selectors=("tag",), clients=CLIENTS[::2], extra_seconds=600)
def orderly_limit(stage):
    """A message that is always rescheduled does not stop its queue for ever."""
    stage.publish([ACCEPT, RESCHEDULE, ACCEPT], lanes=[0])
    stage.start()


@scenario("orderly-failure", kinds=("orderly",))
def orderly_failure(stage):
    """A final failure stops its queue for 30 seconds."""
    warm_up(stage)
    started = time.monotonic()
    stage.publish([ACCEPT, FAIL, ACCEPT], lanes=[0])

    def find_fault(consumer):
        missing, seconds = consumer.missing(), time.monotonic() - started
        if not missing and seconds < 30 and consumer.case.route != "direct":
            consumer.fault = f"its queue waited only {seconds:.0f} s"
        return missing

    stage.wait(find_fault)


@scenario("orderly-mended", kinds=("orderly",), selectors=BOUND, sample="tag/5.4.0")
def orderly_mended(stage):
    """One queue waits for the mended filter, and the others go on."""
    warm_up(stage)
    waiting = stage.publish(WITHHELD, lanes=[0])[1:]
    stage.publish(MIXED, lanes=[1, 2])
    stage.mend(lambda message: message not in waiting)


@scenario("orderly-restart", kinds=("orderly",), selectors=BOUND)
def orderly_restart(stage):
    """The filter fails before the consumer has renewed its locks."""
    warm_up(stage)
    with stage.outage():
        waiting = stage.publish(WITHHELD, lanes=[0])[1:]
    stage.mend(lambda message: message not in waiting)


# --- Failures and reschedules

STORED = {"stores_batches": True, "routes": GATEWAY, "clients": CLIENTS[1:]}
# A broker applies tags and SQL92 to the envelope of a stored batch, which has neither.
WHOLE = ("class", "all")


@scenario("failures", kinds=NEVER_WAITING, settings=FEW_ATTEMPTS)
@scenario(
    "neighbour",
    kinds=("push",),
    routes=GATEWAY,
    settings=FEW_ATTEMPTS,
    has_neighbour=True,
    sample="tag/5.4.0",
)
@scenario(
    "stored-batch-failures",
    **STORED,
    kinds=("push", "broadcast", "lite"),
    selectors=WHOLE,
    settings=FEW_ATTEMPTS,
    sample="push/all/5.4.0",
)
def failures(stage):
    stage.publish([ACCEPT, FAIL, REJECT, FAIL.but(is_selected=False), ACCEPT, FAIL])
    stage.start()


# The message of a push consumer waits until its verdict changes, as in `mended`.
@scenario("endless-reschedule", kinds=("pop", "orderly-pop"), selectors=("class", "tag"))
def endless_reschedule(stage):
    stage.publish([ACCEPT, RESCHEDULE, REJECT, ACCEPT])
    stage.start()


@scenario("reschedule-mended", kinds=("broadcast", "lite"), selectors=("tag", "sql"), sample="lite/tag/5.4.0")
def reschedule_mended(stage):
    """A consumer without a retry topic gets a rescheduled message, because its queue waits."""
    warm_up(stage)
    waiting = stage.publish([ACCEPT, RESCHEDULE.but(fate=Fate.ACCEPTED), REJECT, ACCEPT], lanes=[0])[1:]
    stage.mend(lambda message: message not in waiting)


@scenario("mended", kinds=("push",), selectors=BOUND, sample="sql/5.4.0/gateway")
@scenario("stored-batch-mended", **STORED, kinds=("push",), selectors=("all",))
def mended(stage):
    warm_up(stage)
    stage.publish(WITHHELD)
    stage.mend(lambda message: not message.is_withheld)


@scenario("mended-after-restart", kinds=("push",), selectors=BOUND, extra_seconds=120)
@scenario(
    "mended-by-successor", kinds=("push",), selectors=BOUND, extra_seconds=120, routes=GATEWAY, has_shared_state=True
)
def mended_after_restart(stage):
    """Some messages are withheld before the restart, and some before the next heartbeat."""
    warm_up(stage)
    stage.publish(WITHHELD)
    stage.wait(lambda consumer: consumer.missing(lambda message: not message.is_withheld))
    with stage.outage(loses_data=stage.scenario.has_shared_state):
        stage.publish(WITHHELD)
    stage.mend(lambda message: not message.is_withheld)


REPLICA = {"kinds": ("push",), "selectors": ("tag",), "routes": GATEWAY, "has_own_cluster": True, "has_replica": True}


def fill_replica(stage):
    """Only a consumer's first pull goes to the master, and it does not reach the message that fails."""
    stage.cluster.start_replica()
    stage.publish([*MIXED * 10, FAIL, *MIXED], lanes=[0])
    topic = stage.topics["gateway"]
    until("the replica to have all", lambda: stage.cluster.replica.end(topic.name) == len(topic.lanes[0].messages))
    until("the replica to serve the topic", lambda: stage.cluster.replica.read(topic.name))


@scenario("replica", **REPLICA, settings=FEW_ATTEMPTS, sample=CLIENTS[-1])
def replica(stage):
    fill_replica(stage)
    stage.start()


@scenario("replica-without-master", **REPLICA, settings=FEW_ATTEMPTS, extra_seconds=60)
def replica_without_master(stage):
    fill_replica(stage)
    stage.allows_duplicates = True
    master, gateway = stage.cluster.brokers[0], stage.servers["gateway"]
    stage.cluster.stop(master)
    stage.start()
    until("the reason", lambda: "a replica stores no messages" in str(gateway.call("GET", "/weir/v1/overview")))
    stage.cluster.start(master)


# --- Batches and encodings

scenario("stored-batch-orderly", **STORED, kinds=("orderly",), selectors=("all",))(orderly_mended)


@scenario("deliveries")
@scenario("stored-batches", **STORED, kinds=PULLING, selectors=WHOLE)
def deliveries(stage):
    """A backlog with runs that are longer than a pull, and then single messages and batches for waiting consumers."""
    for batch in [REJECT] * 70, [ACCEPT] * 40, random.Random(1).choices(MIXED, k=50):
        stage.publish(batch, through="gateway")
    stage.start()
    stage.receive()
    stage.publish(MIXED, is_batch=False, through="gateway")
    stage.publish(MIXED, through="gateway")
    stage.receive()
    if any("pop" in case.kind for case in stage.cases):
        time.sleep(POP_REVIVAL_SECONDS)


@scenario("compression", kinds=("push", "pop"), selectors=("class", "tag"), settings=FEW_ATTEMPTS)
def compression(stage):
    body = random.Random(1).randbytes(1000) * 5
    for lane, codec in enumerate(("ZLIB", "LZ4", "ZSTD")):
        messages = [by_payload(body * copies + b"." * padding) for copies in (1, 60) for padding in (0, 1)]
        stage.publish([FAIL.but(body=body), *messages], lanes=[lane], is_batch=False, codec=codec)
    stage.start()


@scenario("unusual-messages", routes=GATEWAY, kinds=("push", "pop"), selectors=("class", "tag"), settings=FEW_ATTEMPTS)
def unusual_messages(stage):
    variants = [
        {"extra": {"city": "Zürich 🚀"}},
        {"extra": {"city": "Z\udcfcrich"}, "sys_flag": 0},
        {"extra": {"padding": "x" * 32_400}},
    ]
    stage.publish([it.but(**variant) for variant in variants for it in (FAIL, REJECT, ACCEPT)], [0], is_batch=False)
    corrupt = by_payload(b"not zlib").but(fate=Fate.DEAD, sys_flag=COMPRESSED)
    padded = by_payload(b"even").but(body=zlib.compress(b"even") + b"padding", sys_flag=COMPRESSED)
    stage.publish([ACCEPT, corrupt, padded, ACCEPT], lanes=[1], is_batch=False)
    stage.start()


# --- What consumers and operators do


@scenario("consumer-retries", kinds=("push", "orderly", "broadcast"), max_retries=1)
def consumer_retries(stage):
    warm_up(stage)
    stage.publish([REJECT, ACCEPT.but(refusals=1), REJECT, ACCEPT.but(refusals=100), ACCEPT], lanes=[0, 1])


# With a name of over 127 bytes, the messages of the retry topic have another format.
@scenario("pop-retries", kinds=("pop",), topic_length=100)
@scenario("stored-batch-retries", **STORED, kinds=("push",), selectors=WHOLE)
def single_retry(stage):
    stage.publish([REJECT, ACCEPT.but(refusals=1), REJECT, ACCEPT])
    stage.start()


@scenario("offsets", kinds=PULLING)
def offsets(stage):
    """A successor gets each new message once, and its offset does not pass the message that it is processing."""
    warm_up(stage)
    stage.settle()
    stage.each(Consumer.stop)
    held = stage.publish([REJECT, ACCEPT, REJECT, ACCEPT.but(extra={"hold": 1}), REJECT], lanes=[0])[3]
    stage.start()
    stage.receive()
    # A lite pull consumer commits only when it polls again.
    stage.wait(
        lambda it: it.case.kind != "lite" and (ids := it.uncommitted()) != [held.id] and f"uncommitted: {ids}", 2
    )
    stage.each(lambda consumer: consumer.request("release"))


# A client instance resets one group at a time, and takes ten seconds for each. RocketMQ 5 itself loses some resets of
# broadcasting consumers.
@scenario("reset", kinds=("push", "orderly", "lite", "pop"), has_separate_clients=True)
def reset(stage):
    def reset_at(index):
        def rewind(consumer):
            if consumer.case.kind == "lite":
                return consumer.request("rewind") if index == 0 else None
            fields = {"topic": consumer.topic.name, "group": consumer.group, "timestamp": 0, "isForce": True}
            for broker in consumer.topic.brokers[index : index + 1]:
                broker.call(Code.RESET_OFFSET, **fields)
            return None

        stage.each(rewind)
        stage.wait(lambda consumer: consumer.missing(lambda message: LAYOUT[message.lane][0] == index))

    warm_up(stage)
    stage.settle()
    stage.compare()
    stage.allows_duplicates = True
    stage.each(lambda consumer: consumer.deliveries.clear())
    # Also directly on RocketMQ, an orderly consumer can lose one broker's reset while it is paused for the other's.
    reset_at(0)
    reset_at(1)
    stage.publish(MIXED)


@scenario("reconnect", selectors=("class", *BOUND))
def reconnect(stage):
    warm_up(stage)
    stage.allows_duplicates = True
    stage.each(lambda consumer: consumer.request("disconnect"))
    stage.publish(MIXED)
