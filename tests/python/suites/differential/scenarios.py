"""The scenarios. Each takes the same seeded steps on every route, and records what the application observes."""

import dataclasses
import time

from servers import TIMEOUT_SECONDS, StepError, until

from .clients import CLIENTS, DEFAULTS, JAVA_4_1, ClientError
from .run import FILTERS, RETRIES, SUBSCRIPTION, number_of

SCENARIOS = []
JAVA, GO = ([client for client in CLIENTS if client.language == name] for name in ("java", "go"))
# The Python client has no such consumer.
NON_DURABLE = [client for client in DEFAULTS if client in JAVA + GO]
GROUPING = [client for client in JAVA + GO if client.has_index_acks]
# These get masked batches once a consumer of the subscription has acknowledged by index. Go from 0.22 always does.
SWITCHING = [client for client in GROUPING if client.library in ("java-4.0.9", "go")]
# These then get masked batches too, until the gateway has found that their option is off.
UNDECLARED = [dataclasses.replace(client, has_index_acks=False) for client in SWITCHING]


@dataclasses.dataclass
class Scenario:
    steps: object
    type: str
    is_short: bool
    clients: tuple = tuple(CLIENTS)
    runs_embedded: bool = True
    has_transactions: bool = False

    @property
    def family(self):
        return self.steps.__name__.replace("_", "-")

    @property
    def name(self):
        return f"{self.family}.{self.type}"


def scenario(*types, is_short=True, **options):
    """Registers a scenario for each subscription type. Only the first is in the short form, and has all filters."""

    def register(steps):
        SCENARIOS.extend(Scenario(steps, kind, is_short and kind == types[0], **options) for kind in types)
        return steps

    return register


# Common steps


def has_index_acks(run):
    return run.stage.servers["pulsar"].configuration["acknowledgmentAtBatchIndexLevelEnabled"] == "true"


def traffic(run):
    """Publishes one entry of each kind and a random one, in random order. The last entry is rejected."""
    shapes = ["+++", "-+-", "-++-+-+", "--", "".join(run.random.choices("+-", k=run.random.randint(2, 8)))]
    run.random.shuffle(shapes)
    return run.publish(" ".join([*shapes, "-"]))


def receive_traffic(run, fences=1, **options):
    """Subscribes, and receives a backlog and then new messages without acknowledging any."""
    run.fences = run.publish("+ " * fences)
    backlog = run.fences + traffic(run)
    run.subscribe(**options)
    run.observe("delivered", [*run.receive(backlog), *run.receive(traffic(run))])


def part_of_each_batch(run):
    groups = run.pending_by_entry()
    return [
        number for group in groups for number in run.random.sample(group, len(group) // 2 or run.random.randrange(2))
    ]


def acknowledge_part(run):
    run.acknowledge(part_of_each_batch(run))
    run.await_acknowledgements()


def acknowledge_into_batch(run):
    """Acknowledges cumulatively up to the middle of a new batch."""
    receive_traffic(run, fences=0)
    before, *batch = run.publish("+ -++-++-++")
    run.observe("batch", run.drain())
    run.acknowledge_up_to(batch[3])
    run.await_cursor(before)


def await_record(run):
    """The gateway delivers nothing until it has recorded how the consumer acknowledges."""
    list(run.receive(run.publish("+")))


def switch_to_masking(run):
    """Lets an earlier consumer acknowledge by index."""
    run.fences = run.publish("+")
    run.subscribe(**{"batch-index": "yes"})
    _, first, *_ = run.receive(run.fences + run.publish("-++"))
    run.acknowledge([first])
    run.await_acknowledgements()
    await_record(run)
    finish(run)
    run.ask("close")
    run.initial_backlog = None


def receive_again(run, step="redelivered", wanted=()):
    """Receives a redelivery, and acknowledges the duplicates in it."""
    run.observe(step, numbers := run.drain(wanted))
    run.acknowledge([number for number in numbers if number in run.acknowledged])


def finish(run):
    run.acknowledge(run.fences + run.pending())
    run.await_backlog()


def finish_cumulatively(run):
    run.acknowledge_up_to(run.pending()[-1])
    run.await_backlog()


def process(run, consumers):
    """Receives and acknowledges on all consumers until the backlog is empty."""
    processed, deadline = [], time.monotonic() + TIMEOUT_SECONDS
    while run.pending() or run.backlog():
        if time.monotonic() > deadline:
            raise StepError(f"timed out waiting for {run.pending()} with a backlog of {run.backlog()}")
        for run.consumer in consumers:
            while (number := run.poll(200)) is not None:
                processed.append(number)
                run.acknowledge([number])
    return processed


def reject_acknowledged(run):
    """Changes the filter so that batches lose more messages, but none that the consumer still needs."""
    run.bind(f"{FILTERS[run.filter] or 'true'} && !(payload.n in {sorted(run.acknowledged)})")


def observe_pending(run, numbers):
    """Ignores the other messages, whose redelivery depends on a filter that has changed."""
    pending = run.pending()
    run.observe("redelivered", [number for number in numbers if number in pending])


# Acknowledgements


@scenario("shared", "exclusive", "key-shared", clients=UNDECLARED, runs_embedded=False, is_short=False)
def fallback(run):
    """Without index acknowledgements, these clients complete no masked batch, except for Go from 0.22."""
    switch_to_masking(run)
    run.subscribe()
    traffic(run)
    run.observe("processed", process(run, [run.consumer]))
    run.resubscribe()
    traffic(run)
    run.observe("processed by the next consumer", process(run, [run.consumer]))


@scenario("exclusive", "shared")
def individual(run):
    receive_traffic(run, queue=3)
    # Its ack set has two words.
    run.observe("long batch", run.receive(run.publish("".join(run.random.choices("+-", k=70)))))
    run.acknowledge(run.random.sample(run.pending(), len(run.pending())))
    finish(run)


@scenario("failover")
def cumulative(run):
    receive_traffic(run, fences=0, queue=3)
    run.observe("last batch", run.receive(run.publish("-++-")))
    for number in run.pending():
        run.acknowledge_up_to(number)
    run.await_backlog()


def pass_waiting_message(run, acknowledge):
    """A filter reschedules a message until it is replaced. Nothing may overtake that message."""
    expression = FILTERS[run.filter] or "true"
    run.bind(expression, "demo.Misbehaving")
    first, *_ = run.publish("+ -+?-+ +- ? +")
    run.subscribe("consume" if acknowledge else "read")
    received = list(run.receive([first]))
    # Whatever has overtaken it gets the time to arrive, and to make the client drop it.
    while (number := run.poll(300)) is not None:
        received.append(number)
    if acknowledge:
        run.acknowledge_up_to(received[-1])
    run.bind(expression)
    run.observe("delivered", received + run.drain(set(run.accepted()) - set(received)))


@scenario("exclusive", "failover", is_short=False)
def waiting_cumulative(run):
    pass_waiting_message(run, acknowledge=True)
    finish_cumulatively(run)


@scenario("exclusive", is_short=False)
def waiting_reader(run):
    pass_waiting_message(run, acknowledge=False)


@scenario("exclusive")
def reader(run):
    traffic(run)
    run.subscribe("read")
    for step in "backlog", "new messages":
        numbers = []
        while run.ask("more")["more"] == "true":
            numbers.append(run.poll(TIMEOUT_SECONDS * 1000))
            if numbers[-1] is None:
                raise StepError("the reader has a message available, but none arrives")
        run.observe(step, numbers)
        run.publish("+ -++-- --")


@scenario("shared", "exclusive", "failover", clients=sorted(NON_DURABLE, key=lambda client: client.has_index_acks))
def non_durable(run):
    """What the consumer has acknowledged does not return with a message that it has failed on."""
    receive_traffic(run, fences=0, non_durable="yes")
    run.acknowledge(run.pending())
    run.await_backlog()
    (failed,) = run.receive(run.publish("+"))
    run.ask("refuse", failed)
    receive_again(run, wanted=[failed])
    finish(run)


@scenario("key-shared", "shared")
def two_consumers(run):
    consumers = [run.subscribe(queue=3, name=name) for name in "ab"]
    traffic(run)
    traffic(run)
    run.observe("processed", process(run, consumers))


@scenario("shared", "exclusive")
def chunks(run):
    run.fences = run.publish("+")
    run.subscribe()
    first, *_ = run.publish("+ - + -", padding=100_000)
    run.observe("delivered", run.drain())
    run.acknowledge([first])
    run.await_acknowledgements()
    run.resubscribe()
    receive_again(run)
    finish(run)


# Redelivery


@scenario("shared", "exclusive")
def resubscribe(run):
    """The backlog stays if a batch comes back with an ack set, and its index acknowledgements are then dropped."""
    receive_traffic(run, fences=2)
    for step in "redelivered", "redelivered twice":
        acknowledge_part(run)
        run.resubscribe()
        receive_again(run, step)
    finish(run)


@scenario("exclusive")
def resubscribe_cumulative(run):
    acknowledge_into_batch(run)
    run.resubscribe()
    run.observe("redelivered", run.drain())
    finish_cumulatively(run)


@scenario("failover", "key-shared")
def takeover(run):
    receive_traffic(run, name="a")
    acknowledge_part(run)
    first = run.consumer
    run.subscribe(name="b")
    run.driver.request("close", first)
    receive_again(run, wanted=run.pending())
    finish(run)


@scenario("shared", "exclusive")
def negative(run):
    receive_traffic(run)
    acknowledge_part(run)
    refused = [group[0] for group in run.pending_by_entry()]
    # On an Exclusive subscription, each one rewinds the cursor.
    for number in refused if run.scenario.type == "shared" else refused[:1]:
        run.ask("refuse", number)
    receive_again(run, wanted=refused)
    finish(run)


@scenario("key-shared", "exclusive", clients=JAVA)
def redeliver(run):
    """The broker sends more batches than the consumer has permits for, and the gateway holds them."""
    first, *_ = run.publish(f"{'++-' * 8} " * 5, key="a")
    consumer = run.subscribe(queue=10)
    run.observe("delivered", run.receive([first]))
    # Messages on their way would overtake the others on Pulsar too. This follows them on the same connection.
    run.subscribe("read")
    list(run.receive([first]))
    run.consumer = consumer
    run.ask("redeliver")
    receive_again(run, wanted=run.pending())
    finish(run)


@scenario("shared")
def dead_letters(run):
    topic = f"persistent://{run.stage.namespace}/dead-{run.topic.split('/')[-1]}"
    # Go counts deliveries.
    receive_traffic(run, fences=2, dead_letters=topic, redeliveries=2 if run.client in GO else 1)
    # Some clients publish the whole batch. It is complete when its last message is there.
    refused = [group[-1] for group in run.pending_by_entry()]
    for is_last in False, True:
        run.acknowledge([number for number in run.pending() if number not in refused])
        run.await_acknowledgements()
        for number in refused:
            run.ask("refuse", number)
        if not is_last:
            receive_again(run, wanted=refused)
    further = []

    def refuse_further():
        while (number := run.poll(50)) is not None:
            further.append(number)
            run.ask("refuse", number)
        return run.backlog()

    until("an empty backlog", refuse_further, lambda backlog: backlog == 0)
    # If only the client has index acknowledgements, its repetitions vary from run to run, also without a filter.
    varies = run.client in GROUPING and not has_index_acks(run)
    run.observe("further attempts", [] if varies else further)
    letters = until(
        "dead letters", lambda: [number_of(one.data()) for one in run.broker.read(topic)], set(refused).issubset
    )
    run.observe("dead-lettered", set(letters) if varies else letters)


@scenario("shared", clients=[JAVA_4_1], is_short=False)
def ack_timeout(run):
    """Java 4.1 never stops the timer of a batch with an ack set. On Pulsar, that is a partly acknowledged one."""
    topic, seconds = f"persistent://{run.stage.namespace}/dead-{run.topic.split('/')[-1]}", 30
    receive_traffic(run, dead_letters=topic, redeliveries=1, patience=seconds * 1000)
    first, *_ = run.receive(run.publish("+++"))
    run.acknowledge([first])
    run.await_acknowledgements()
    for group in run.pending_by_entry():
        run.ask("refuse", group[0])
    receive_again(run, wanted=run.pending())
    finish(run)
    time.sleep(seconds + 3)
    letters = until("dead letters", lambda: [number_of(one.data()) for one in run.broker.read(topic)])
    run.observe("dead-lettered", letters)


@scenario("shared", clients=SWITCHING, runs_embedded=False, is_short=False)
def dead_letters_masked(run):
    switch_to_masking(run)
    dead_letters(run)


@scenario("shared", clients=[client for client in SWITCHING if client in JAVA], runs_embedded=False, is_short=False)
def ack_timeout_masked(run):
    switch_to_masking(run)
    ack_timeout(run)


@scenario("shared", clients=JAVA + GO)
def retry(run):
    receive_traffic(run, retries="yes")
    postponed = part_of_each_batch(run)
    for number in postponed:
        run.ask("later", number, delay=1)
    receive_again(run, "retried", postponed)
    finish(run)
    run.await_backlog(suffix=RETRIES)


# Transactions


def acknowledge_in(run, transaction, numbers):
    """Returns the messages whose acknowledgement was accepted."""
    accepted = []
    for number in numbers:
        try:
            run.ask("acknowledge", number, transaction=transaction)
            accepted.append(number)
        except ClientError as error:
            if "conflict" not in str(error).lower():
                raise
    return accepted


def transact(run, step, outcome, numbers):
    transaction = run.begin()
    run.observe(step, acknowledge_in(run, transaction, numbers), is_ordered=False)
    run.driver.request(outcome, transaction)
    if outcome == "commit":
        run.acknowledged.update(numbers)


def commit_rest(run):
    transact(run, "committed last", "commit", run.pending())
    if has_index_acks(run):
        run.await_backlog()
    else:
        # Pulsar 4.0 then keeps each batch that two transactions have shared, and 3.0 every batch.
        run.observe("entries in the backlog", range(run.backlog()), is_ordered=False)


@scenario("shared", clients=JAVA, runs_embedded=False, has_transactions=True)
def transaction_conflicts(run):
    receive_traffic(run, fences=0)
    transaction, first = run.begin(), part_of_each_batch(run)
    run.observe("committed", acknowledge_in(run, transaction, first))
    run.acknowledged.update(first)
    transact(run, "aborted", "abort", run.pending())
    earlier = {number: run.handles[number] for number in first}
    run.observe("redelivered", run.drain(run.pending()))
    run.handles.update(earlier)
    transact(run, "in two open transactions", "abort", first)
    run.driver.request("commit", transaction)
    transact(run, "acknowledged after their commit", "abort", first)
    commit_rest(run)


@scenario("shared", clients=JAVA, runs_embedded=False, has_transactions=True)
def transaction_restart(run):
    receive_traffic(run)
    transact(run, "committed", "commit", part_of_each_batch(run))
    run.await_acknowledgements()
    run.restart()
    run.observe("redelivered", run.drain())
    commit_rest(run)


# With index acknowledgements, Go's last one in a batch conflicts with its earlier ones, also on Pulsar.
@scenario(
    "key-shared", clients=[c for c in GO if not c.has_index_acks] + JAVA, runs_embedded=False, has_transactions=True
)
def transaction_abort(run):
    receive_traffic(run, fences=0)
    transact(run, "aborted", "abort", run.pending())
    run.observe("redelivered", run.drain(run.pending()))
    commit_rest(run)


@scenario("exclusive", clients=JAVA, runs_embedded=False, has_transactions=True)
def transaction_cumulative(run):
    def commit_up_to(number):
        transaction = run.begin()
        run.acknowledge_up_to(number, transaction=transaction)
        run.driver.request("commit", transaction)

    run.subscribe()
    before, *batch = run.publish("+ -++-++-++-")
    run.observe("delivered", run.receive(batch))
    commit_up_to(batch[2])
    run.await_cursor(before)
    run.resubscribe()
    run.observe("redelivered", run.receive(batch[-1:]))
    commit_up_to(batch[-1])
    run.await_backlog()


# Moving the cursor


def seek_into_batch(run, find_id, **options):
    """Seeks to the id that `find_id` returns for a message in the middle of a batch."""
    run.subscribe(**options)
    _, *batch = run.publish("+ --++-++-++-")
    run.observe("batch", run.receive(batch))
    run.observe("later", run.drain())
    run.ask("seek", payload=find_id(batch[2]))
    run.observe("after the seek", run.drain())


def stored_id(run, number):
    """Returns the producer's id of a message, which a reader reports."""
    consumer = run.consumer
    run.subscribe("read")
    list(run.receive([number]))
    run.consumer = consumer
    return run.handles[number]


@scenario("exclusive")
def seek(run):
    seek_into_batch(run, run.handles.get)
    finish_cumulatively(run)


@scenario("exclusive", "failover", is_short=False)
def seek_stored(run):
    seek_into_batch(run, lambda number: stored_id(run, number))
    finish_cumulatively(run)


@scenario("exclusive", "failover", clients=NON_DURABLE, is_short=False)
def seek_non_durable(run):
    seek_into_batch(run, lambda number: stored_id(run, number), non_durable="yes")


@scenario("exclusive", is_short=False)
def seek_then_rewind(run):
    """Go still drops the first indexes of the batch after a seek by time."""
    seek_into_batch(run, lambda number: stored_id(run, number))
    run.ask("rewind")
    run.observe("after the seek and a rewind", run.drain())
    finish_cumulatively(run)


@scenario("exclusive", is_short=False)
def seek_between_restarts(run):
    """The client drops the first indexes of that batch on later connections too. With `--previous`, the id is older."""

    def restart(number):
        handle = stored_id(run, number)
        run.restart()
        run.drain()
        return handle

    seek_into_batch(run, restart)
    run.restart()
    run.observe("after the seek and a restart", run.drain())
    finish_cumulatively(run)


@scenario("shared")
def rewind(run):
    receive_traffic(run, fences=0)
    finish(run)
    run.ask("rewind")
    run.acknowledged.clear()
    receive_again(run, wanted=run.pending())
    finish(run)


@scenario("shared", "exclusive")
def skip(run):
    run.subscribe(queue=4)
    # The batch uses up the consumer's permits. The single message stays unacknowledged, so the gateway waits five minutes
    # instead of 30 seconds before it resends the batch to a silent consumer.
    _, first, *_ = run.publish("+ " + "++-" * 8)
    run.observe("delivered", run.receive([first]))
    traffic(run)
    run.administer("POST", f"subscription/{SUBSCRIPTION}/skip_all")
    run.acknowledged.update(run.pending())
    receive_again(run, "after the skip")
    finish(run)


# Faults


@scenario("key-shared", "exclusive")
def restart(run):
    receive_traffic(run)
    acknowledge_part(run)
    await_record(run)
    run.restart()
    receive_again(run)
    finish(run)


@scenario("exclusive")
def restart_cumulative(run):
    """If the rest of the batch comes back with lower indexes, the client drops it as duplicates."""
    acknowledge_into_batch(run)
    await_record(run)
    run.restart()
    run.observe("redelivered", run.drain())
    finish_cumulatively(run)


@scenario("shared", "exclusive", clients=GROUPING, runs_embedded=False, is_short=False)
def restart_grouped(run):
    """The client drops the redelivered messages whose acknowledgements it has not sent yet."""
    seconds = 3
    run.subscribe(**{".weir.batch-index-ack": "false"})
    run.acknowledge(list(run.receive(run.publish("-++"))))
    run.await_backlog()
    run.ask("close")
    run.subscribe(group=seconds * 1000)
    run.observe("delivered", run.receive(run.publish("-+-++ ++-+ +++")))
    run.stage.together(run.stage.stop)
    run.acknowledge([group[-1] for group in run.pending_by_entry()])
    run.restart()
    observe_pending(run, numbers := run.drain())
    time.sleep(seconds)
    run.acknowledge(numbers)
    process(run, [run.consumer])


def interrupt_batch(run, stop, resume, **options):
    """Acknowledges a message in the middle of a batch while the consumer is disconnected. All others must arrive."""
    run.subscribe(queue=2, **options)
    first, second, *_ = run.publish("--++++++ +-++-")
    run.observe("delivered", run.receive([first, second]))
    run.acknowledge([first])
    stop()
    run.acknowledge([second])
    resume()
    # The client's queue may still have messages from before. Which of them arrive twice depends on timing.
    (last,) = run.publish("+")
    for number in run.receive([*run.pending(), last]):
        run.acknowledge([number])
    if not options:
        process(run, [run.consumer])


def interrupt_by_restart(run, **options):
    interrupt_batch(run, lambda: run.stage.together(run.stage.stop), run.restart, **options)


@scenario("shared", "exclusive", clients=DEFAULTS)
def unload_in_batch(run):
    interrupt_batch(run, run.unload, lambda: None)


@scenario("shared", "exclusive", clients=DEFAULTS, is_short=False)
def restart_in_batch(run):
    interrupt_by_restart(run)


@scenario("exclusive", "shared", "failover", clients=NON_DURABLE, is_short=False)
def non_durable_unload(run):
    interrupt_batch(run, run.unload, lambda: None, non_durable="yes")


@scenario("exclusive", "shared", "failover", clients=NON_DURABLE, is_short=False)
def non_durable_restart(run):
    interrupt_by_restart(run, non_durable="yes")


@scenario("shared")
def unload(run):
    """The consumer subscribes again on the same connection."""
    receive_traffic(run)
    acknowledge_part(run)
    run.unload()
    receive_again(run)
    finish(run)


@scenario("exclusive", runs_embedded=False)
def admin_outage(run):
    """The filter is a property of the subscription, which the gateway reads from the admin API."""
    run.bind(None)
    run.subscribe()
    if run.route != "pulsar" and FILTERS[run.filter]:
        run.administer("PUT", f"subscription/{SUBSCRIPTION}/properties", {"weir.filter": f"cel:{FILTERS[run.filter]}"})

    def toggle():
        run.stage.together(run.stage.toggle_admin_api)

    # Without the admin API, delivery may pause. Nothing may be missing afterwards.
    steps = {"before": [run.resubscribe], "during": [toggle, run.unload], "restarted": [toggle, run.restart]}
    for step, faults in steps.items():
        for fault in faults:
            fault()
        run.publish("-++- -")
        if toggle in faults:
            toggle()
        receive_again(run, step)
        finish(run)


# Binding changes


@scenario("exclusive")
def rebind(run):
    run.subscribe()
    for step, name in enumerate([run.filter, "none", "selective", "all"]):
        run.bind(FILTERS[name])
        run.is_selective = name.startswith("selective")
        run.publish("+-+ -")
        receive_again(run, f"filter {step}")
        finish(run)


@scenario("exclusive")
def rebind_cumulative(run):
    acknowledge_into_batch(run)
    await_record(run)
    reject_acknowledged(run)
    run.restart()
    observe_pending(run, run.drain())
    finish_cumulatively(run)


@scenario("exclusive", clients=SWITCHING, runs_embedded=False)
def first_filter_cumulative(run):
    """The consumer acknowledges into a batch and reconnects before any filter applies."""
    run.bind(None)
    run.is_selective = False
    acknowledge_into_batch(run)
    run.unload()
    run.drain()
    run.bind(f"!(payload.n in {sorted(run.acknowledged)}) && (payload.keep || payload.n < {len(run.entries)})")
    run.is_selective = True
    list(run.receive(run.publish("-++")))
    run.restart()
    observe_pending(run, run.drain())
    finish_cumulatively(run)


@scenario("exclusive", clients=SWITCHING, runs_embedded=False, is_short=False)
def first_filter_reconnecting(run):
    """The consumer's only acknowledgement arrives between SUBSCRIBE and SUCCESS, when a first filter applies."""
    run.bind(None)
    run.is_selective = False
    receive_traffic(run, fences=0)
    before, *batch = run.publish("+ -++-++-++")
    run.observe("batch", run.drain())
    run.bind(f"payload.n > {batch[3]}")
    run.stage.together(run.stage.stop)
    # The gateway holds SUCCESS back until it has read the subscription's properties.
    run.stage.admin_relay.delay = 0.5
    run.stage.together(lambda: time.sleep(1))
    run.acknowledge_up_to(batch[3])
    run.stage.together(run.stage.resume)
    if run.route == "pulsar":
        run.await_cursor(before)
        run.unload()
    observe_pending(run, run.drain())
    finish_cumulatively(run)


@scenario("exclusive", clients=GROUPING, runs_embedded=False, is_short=False)
def rebind_grouped(run):
    """The client merges its acknowledgements of two deliveries, if it has not sent those of the first."""
    run.subscribe(group=600_000)
    first, second, *_ = batch = run.publish("-+++")
    run.observe("delivered", run.receive(batch))
    run.acknowledge([first])
    run.bind(FILTERS["all"])
    run.restart()
    run.acknowledge([number for number in run.drain([second]) if number <= second])
    run.resubscribe()
    observe_pending(run, numbers := run.drain())
    run.acknowledge(numbers)
    run.await_backlog()


@scenario("exclusive", clients=SWITCHING, runs_embedded=False, is_short=False)
def rebind_grouped_masked(run):
    switch_to_masking(run)
    rebind_grouped(run)


def acknowledge_late(run, reconnect):
    """Acknowledges deliveries from before `reconnect`. That must not complete any other message."""
    held, late = dict(run.handles), part_of_each_batch(run)
    reconnect()
    run.drain()
    run.handles.update({number: held[number] for number in late})
    run.acknowledge(late)
    run.await_acknowledgements()
    run.resubscribe()
    observe_pending(run, numbers := run.drain())
    run.acknowledge(numbers)
    run.await_backlog()


@scenario("shared", is_short=False)
def late_after_restart(run):
    """With `--previous`, this is a rolling upgrade."""
    receive_traffic(run)
    acknowledge_late(run, run.restart)


@scenario("shared")
def late_after_unbind(run):
    receive_traffic(run)
    run.bind(None)
    acknowledge_late(run, run.restart)


@scenario("shared")
def late_after_rebind(run):
    receive_traffic(run, fences=2)
    acknowledge_part(run)
    reject_acknowledged(run)
    acknowledge_late(run, run.restart)


@scenario("shared", clients=[JAVA_4_1])
def late_after_masking(run):
    """As after an upgrade, a consumer of masked batches acknowledges messages of rewritten ones."""

    def upgrade():
        run.ask("close")
        run.restart()
        run.subscribe()

    receive_traffic(run, **{".weir.batch-index-ack": "false"})
    acknowledge_late(run, upgrade)
