"""The cases in which Pulsar's releases differ. Expectations come from the broker: its settings, or a direct consumer."""

import contextlib
import dataclasses
import json
import re
import subprocess
import tempfile
import uuid

import pulsar
from differential.clients import Driver
from servers import TIMEOUT_SECONDS, WORKSPACE, Cluster, Server, StepError, Weir, until

CASES = []
KEEP = 'properties.keep == "yes"'
INDEX_ACKS, RANGES = "acknowledgmentAtBatchIndexLevelEnabled", "managedLedgerMaxUnackedRangesToPersist"
PATIENCE = TIMEOUT_SECONDS * 1000


@dataclasses.dataclass
class Case:
    name: str
    steps: object
    profile: str
    is_short: bool
    # The only release that it applies to.
    line: str | None


def case(profile="defaults", is_short=True, line=None):
    return lambda steps: CASES.append(Case(steps.__name__.replace("_", "-"), steps, profile, is_short, line))


class Fixture(contextlib.ExitStack):
    """A broker, two gateways that share their state, and one without access to the admin API."""

    def __init__(self, arguments):
        super().__init__()
        self.binary, self.cluster = arguments.weir, Cluster(arguments)
        self.release = arguments.target / "pulsar/versions" / arguments.line
        # Pulsar 2.10 cannot find the last message of a compacted batch that is compressed.
        self.compression = pulsar.CompressionType.NONE if arguments.line == "2.10" else pulsar.CompressionType.LZ4
        self.java = Driver("java-4.0.9", arguments.target, self.cluster.url)
        self.callback(self.java.process.kill)
        settings = self.cluster.gateway_settings(self.enter_context(tempfile.TemporaryDirectory(prefix="weir-state-")))
        without_admin = [one for one in settings if not one.startswith(("gateway.state", "gateway.pulsar-admin-url"))]
        without_admin.append("broker.consumer-filters=off")
        self.gateway, self.second, self.without_admin = (
            self.enter_context(contextlib.closing(Weir(self.binary, own)))
            for own in (settings, settings, without_admin)
        )
        self.settings = self.cluster.configuration

    def topic(self, **policies):
        """Returns a new topic's name. With policies, it has a namespace of its own."""
        name = uuid.uuid4().hex[:8]
        if not policies:
            return f"public/default/{name}"
        self.cluster.call("PUT", f"/admin/v2/namespaces/public/{name}", {"bundles": {"numBundles": 1}})
        for policy, value in policies.items():
            self.cluster.call("POST", f"/admin/v2/namespaces/public/{name}/{policy}", value)
        return f"public/{name}/t"

    def publish(self, topic, shape, batch=0, payloads=None):
        """Publishes a numbered message for each sign, and returns those with `+`, which the filter accepts."""
        # Without a subscription, the broker may delete them.
        self.cluster.client.subscribe(topic, "retaining").close()
        producer = self.cluster.client.create_producer(
            topic,
            send_timeout_millis=PATIENCE,
            compression_type=self.compression,
            batching_enabled=batch > 1,
            batching_max_messages=max(batch, 2),
            batching_max_publish_delay_ms=PATIENCE,
            max_pending_messages=len(shape),
            block_if_queue_full=True,
        )
        for number, sign in enumerate(shape):
            payload, properties = (
                payloads[number] if payloads else str(number),
                {"keep": "yes" if sign == "+" else "no"},
            )
            producer.send_async(payload.encode(), lambda *_: None, properties=properties, partition_key=str(number))
        producer.flush()
        producer.close()
        return [number for number, sign in enumerate(shape) if sign == "+"]

    def run(self, gateway, *words):
        command = [self.binary, "--url", f"http://{gateway.admin}", *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise StepError(f"{words}: {done.stderr}")
        return done.stdout + done.stderr

    def binding_names(self, setting, topic, is_expected, gateway=None):
        """Binds the filter, and checks whether that warns of a setting. A busy broker can miss the time limit."""
        until(
            f"a binding {'with' if is_expected else 'without'} {setting}",
            lambda: self.run(gateway or self.gateway, "filter", "bind", "--topic", topic, "--cel", KEEP),
            lambda said: (setting in said) == is_expected and "in time" not in said,
        )

    def await_empty_backlog(self, topic):
        until("an empty backlog", lambda: self.cluster.subscription(topic, "s")["msgBacklog"], lambda found: found == 0)

    def consume_in_java(self, server, topic, connection=None, **options):
        """Returns the name of a new consumer. That of its client is the same."""
        name = uuid.uuid4().hex
        self.java.request("connect", name, url=server.url, **connection or {})
        self.java.request(
            "consume", name, client=name, topic=f"persistent://{topic}", **{"subscription": "s", **options}
        )
        return name

    def receive_in_java(self, consumer):
        """Returns the next message's number. Later commands call the message like its consumer."""
        message = self.java.request("receive", consumer, within=PATIENCE, keep=consumer)
        assert message, "no message arrives"
        return int(message["payload"])


def subscribe(server, topic, **options):
    earliest = pulsar.InitialPosition.Earliest
    return server.client.subscribe(topic, "s", pulsar.ConsumerType.Shared, initial_position=earliest, **options)


def warning(gateway, topic):
    subscriptions = gateway.call("GET", "/weir/v1/gateway")["subscriptions"]
    return " ".join(one.get("warning", "") for one in subscriptions if one["topic"].endswith(topic))


def await_warning(gateway, topic, text):
    until(f"the status to say {text}", lambda: warning(gateway, topic), lambda found: text in found)


def collect(consumer, count):
    return [consumer.receive(PATIENCE) for _ in range(count)]


def numbers(messages):
    return sorted(int(message.data()) for message in messages)


def acknowledge(consumer, messages):
    for message in messages:
        consumer.acknowledge(message)
    return messages


def commit(fixture, server, topic, batch):
    """Consumes 60 batches of this shape in transactions. Returns the backlog and the unacknowledged messages."""
    java, accepted = fixture.java, fixture.publish(topic, batch * 60, batch=len(batch))
    consumer, received = fixture.consume_in_java(server, topic, {"transactional": "yes"}, type="shared"), []
    while len(received) < len(accepted):
        java.request("begin", consumer, client=consumer)
        for _ in range(20):
            received.append(fixture.receive_in_java(consumer))
            java.request("acknowledge", consumer, payload=consumer, transaction=consumer)
        java.request("commit", consumer)
    assert sorted(received) == accepted, received
    stats = fixture.cluster.subscription(topic, "s")
    return stats["msgBacklog"], stats["unackedMessages"]


def commit_all(fixture, accepted_in_batch):
    """The batches have more rejected messages than a consumer may leave unacknowledged."""
    topic = fixture.topic()
    fixture.gateway.bind(KEEP, topic=topic)
    found = commit(fixture, fixture.gateway, topic, "+".rjust(1000 // accepted_in_batch, "-") * accepted_in_batch)
    expected = commit(fixture, fixture.cluster, fixture.topic(), "+" * accepted_in_batch)
    assert found == expected, (found, expected)


@case("features")
def transactions_complete_batches(fixture):
    commit_all(fixture, 2)


@case("features")
def transactions_complete_batches_with_one_accepted_message(fixture):
    commit_all(fixture, 1)


def collect_sparse_batches(fixture, gateway):
    topic, has_index_acks = fixture.topic(), fixture.settings[INDEX_ACKS] == "true"
    accepted = fixture.publish(topic, "+".ljust(1000, "-") * 60, batch=1000)
    fixture.binding_names(INDEX_ACKS, topic, not has_index_acks, gateway)
    consumer = subscribe(gateway, topic)
    held = collect(consumer, len(accepted) if has_index_acks else 50)
    if has_index_acks:
        assert not warning(gateway, topic)
    else:
        await_warning(gateway, topic, f"{INDEX_ACKS} is off")
    acknowledge(consumer, held)
    assert numbers(held + acknowledge(consumer, collect(consumer, len(accepted) - len(held)))) == accepted
    fixture.await_empty_backlog(topic)


@case()
def collecting_consumer_is_served_or_the_setting_is_named(fixture):
    collect_sparse_batches(fixture, fixture.gateway)


@case(is_short=False)
def setting_is_known_without_the_admin_api(fixture):
    collect_sparse_batches(fixture, fixture.without_admin)


@case(is_short=False)
def lifting_the_limits_is_a_remedy(fixture):
    topic = fixture.topic(maxUnackedMessagesPerConsumer=0, maxUnackedMessagesPerSubscription=0)
    fixture.binding_names(INDEX_ACKS, topic, is_expected=False)
    accepted = fixture.publish(topic, "+".ljust(1000, "-") * 60, batch=1000)
    assert numbers(collect(subscribe(fixture.gateway, topic), len(accepted))) == accepted


@case()
def low_limit_of_unacknowledged_messages_is_named(fixture):
    topic = fixture.topic(maxUnackedMessagesPerConsumer=100)
    fixture.binding_names("maxUnackedMessagesPerConsumer is 100", topic, is_expected=True)
    fixture.publish(topic, "+".ljust(100, "-") * 3, batch=100)
    with contextlib.closing(subscribe(fixture.gateway, topic)):
        await_warning(fixture.gateway, topic, "stopped delivery at maxUnackedMessagesPerConsumer")


@case(is_short=False)
def acknowledgements_survive_an_unload_or_the_setting_is_named(fixture):
    topic, held = fixture.topic(), 10_200
    fixture.gateway.bind(KEEP, topic=topic)
    accepted = fixture.publish(topic, "+-" * (held + 100))
    consumer = subscribe(fixture.gateway, topic)
    messages = collect(consumer, len(accepted))
    acknowledge(consumer, messages[held:])

    def backlog():
        return fixture.cluster.subscription(topic, "s")["msgBacklog"]

    until("the acknowledgements", backlog, lambda found: found == held)
    if int(fixture.settings[RANGES]) < held:
        await_warning(fixture.gateway, topic, RANGES)
        acknowledge(consumer, messages[:held])
        until("the warning to end", lambda: not warning(fixture.gateway, topic))
    else:
        assert not warning(fixture.gateway, topic)
        consumer.close()
        fixture.cluster.call_topic("PUT", topic, "unload")
        assert until("the topic to load", backlog) == held


def quarantine_one(fixture, gateway, topic):
    gateway.bind("payload.n > 0", topic=topic)
    fixture.publish(topic, "++", payloads=["not JSON", '{"n": 1}'])
    consumer = subscribe(gateway, topic)
    assert json.loads(acknowledge(consumer, collect(consumer, 1))[0].data()) == {"n": 1}
    return consumer


@case()
def quarantine_is_exempt_from_ttl_and_quotas(fixture):
    """Two instances prepare each dead-letter topic at once, because they serve one partition each."""
    first = fixture.topic(messageTTL=3600)
    topics, has_policies = (
        [f"{first}{count}" for count in range(3)],
        fixture.settings["topicLevelPoliciesEnabled"] == "true",
    )
    fixture.binding_names("topicLevelPoliciesEnabled", first, not has_policies)
    partitions = []
    for topic in topics:
        fixture.cluster.call_topic("PUT", topic, "partitions", 2)
        fixture.gateway.bind("payload.n > 0", topic=topic)
        for index, gateway in enumerate([fixture.gateway, fixture.second]):
            partitions.append((gateway, f"{topic}-partition-{index}"))
            fixture.publish(partitions[-1][1], "++", payloads=["not JSON", '{"n": 1}'])
    consumers = [subscribe(*partition) for partition in partitions]
    for consumer, (gateway, partition) in zip(consumers, partitions, strict=True):
        acknowledge(consumer, collect(consumer, 1))
        fixture.await_empty_backlog(partition)
        if not has_policies:
            await_warning(gateway, partition, "topicLevelPoliciesEnabled")

    def own_policies(topic):
        ttl, quotas = (
            fixture.cluster.call_topic("GET", f"{topic}-s-WEIR-DLQ", name) for name in ("messageTTL", "backlogQuotaMap")
        )
        return ttl, len(quotas)

    if has_policies:
        until("the exemptions", lambda: set(map(own_policies, topics)), lambda found: found == {(b"0", 2)})


@case()
def quarantine_outlives_subscription_expiry_or_the_setting_is_named(fixture):
    topic, setting = fixture.topic(subscriptionExpirationTime=60), "subscriptionExpirationTimeMinutes"
    with contextlib.closing(quarantine_one(fixture, fixture.gateway, topic)):

        def outcome():
            if setting in warning(fixture.gateway, topic):
                return "named"
            return fixture.cluster.call_topic("GET", f"{topic}-s-WEIR-DLQ", "subscriptionExpirationTime")

        expires = until("an exemption or a warning", outcome, lambda found: found in ("named", b"0")) == "named"
    for name in topic, f"{topic}-future":
        fixture.binding_names(setting, name, expires)


@case()
def compacted_topic_is_read_to_its_end(fixture):
    def read(server):
        with contextlib.closing(
            server.client.create_reader(topic, pulsar.MessageId.earliest, is_read_compacted=True)
        ) as reader:
            return numbers(reader.read_next(PATIENCE) for _ in iter(reader.has_message_available, False))

    topic = fixture.topic()
    accepted = fixture.publish(topic, "+-+-" * 2, batch=4)
    fixture.cluster.call_topic("PUT", topic, "compaction")
    until("the compaction", lambda: fixture.cluster.call_topic("GET", topic, "compaction")["status"] == "SUCCESS")
    fixture.gateway.bind(KEEP, topic=topic)
    assert read(fixture.cluster) == list(range(8))
    assert (found := read(fixture.gateway)) == accepted, found


@case("features")
def rewritten_batches_keep_the_brokers_time(fixture):
    def stamps(server, subscription, count):
        consumer = fixture.consume_in_java(server, topic, subscription=subscription)
        return {
            fixture.receive_in_java(consumer): fixture.java.request("stamp", consumer, payload=consumer)
            for _ in range(count)
        }

    topic = fixture.topic()
    fixture.gateway.bind(KEEP, topic=topic)
    accepted = fixture.publish(topic, "++++ -++- -+-- +-+-".replace(" ", ""), batch=4)
    direct = stamps(fixture.cluster, "direct", 16)
    assert all("null" not in stamp.values() for stamp in direct.values()), direct
    # The accepted messages of the last batch are not adjacent.
    expected = {number: direct[number] | ({"index": "null"} if number >= 12 else {}) for number in accepted}
    assert (found := stamps(fixture.gateway, "s", len(accepted))) == expected, found


@case("features")
def trimmed_batches_keep_the_brokers_index(fixture: Fixture) -> None:
    def stamps(server: Server, count: int) -> dict[int, dict[str, str]]:
        reader = uuid.uuid4().hex
        fixture.java.request("connect", reader, url=server.url)
        fixture.java.request("read", reader, client=reader, topic=f"persistent://{topic}")
        return {
            fixture.receive_in_java(reader): fixture.java.request("stamp", reader, payload=reader) for _ in range(count)
        }

    topic = fixture.topic()
    fixture.gateway.bind(KEEP, topic=topic)
    accepted = fixture.publish(topic, "-++- +--- +-+- +--+".replace(" ", ""), batch=4)
    direct = stamps(fixture.cluster, 16)
    assert all("null" not in stamp.values() for stamp in direct.values()), direct
    found = stamps(fixture.gateway, len(accepted))
    assert found == {number: direct[number] for number in accepted}, found


@case()
def stored_filter_applies_on_every_instance(fixture):
    topic = fixture.topic()
    accepted = fixture.publish(topic, "-+-+", batch=4)
    fixture.java.request("close", fixture.consume_in_java(fixture.gateway, topic, type="shared", filter=f"cel:{KEEP}"))
    consumer = subscribe(fixture.second, topic)
    assert numbers(acknowledge(consumer, collect(consumer, 2))) == accepted
    fixture.await_empty_backlog(topic)


def run_java(fixture, *arguments):
    """Runs a program of tests/pulsar/versions with the release's jars, and returns its lines."""
    class_path = f"{fixture.release}/classes:{(fixture.release / 'classpath').read_text()}"
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", class_path, *arguments]
    return subprocess.check_output(command, text=True, timeout=2 * TIMEOUT_SECONDS).splitlines()


def outcomes(fixture: Fixture, *arguments: str) -> list[str]:
    return [line.removeprefix("outcome: ") for line in run_java(fixture, *arguments) if line.startswith("outcome: ")]


def use_v5(fixture: Fixture, server: Server, count: int, *steps: tuple[str, str]) -> list[str]:
    """Returns the outcome of each step of `Scalable.java`."""
    return outcomes(fixture, "Scalable", server.url, str(count), *(word for step in steps for word in step))


@case(line="5.0")
def v5_client_gets_the_accepted_messages(fixture: Fixture) -> None:
    plain, partitioned, required = (fixture.topic() for _ in range(3))
    fixture.cluster.call_topic("PUT", partitioned, "partitions", 2)
    fixture.gateway.bind(KEEP, topic=plain)
    fixture.gateway.bind(KEEP, topic=partitioned)
    fixture.gateway.bind(KEEP, topic=required, required="v5")
    steps = ["produce", "queue", "checkpoint", "classic"]
    all_steps = [(step, f"persistent://{topic}") for topic in (plain, partitioned, required) for step in steps]
    found = use_v5(fixture, fixture.gateway, 3, *all_steps)
    assert found == ["sent", *["[0, 3, 6]"] * 3] * 3, found
    fixture.await_empty_backlog(plain)


@case(line="5.0")
def scalable_topics_are_refused(fixture: Fixture) -> None:
    ordinary, migrated, absent = (fixture.topic() for _ in range(3))
    topic = f"topic://{fixture.topic()}"
    direct = use_v5(
        fixture, fixture.cluster, 0, ("queue", topic), ("produce", migrated), ("stream", f"persistent://{ordinary}")
    )
    assert direct[:2] == ["[]", "sent"] and "subscribe failed" in direct[2], direct
    fixture.cluster.call("POST", f"/admin/v2/scalable/{migrated}/migrate")

    steps = [(step, topic) for step in ("produce", "queue", "checkpoint", "stream", "group")]
    steps += [("queue", f"topic://{absent}"), ("queue", f"persistent://{migrated}"), ("namespace", "public/default")]
    steps += [("stream", f"persistent://{ordinary}")]
    refused = use_v5(fixture, fixture.gateway, 0, *steps)
    assert len(refused) == len(steps) and all("weir gateway refuses scalable" in one for one in refused), refused
    assert f"topic://{absent}" not in fixture.cluster.call("GET", "/admin/v2/scalable/public/default")

    direct = outcomes(fixture, "RawCommands", fixture.cluster.url, topic)
    segment = f"{topic.replace('topic:', 'segment:')}/0000-ffff-0"
    *relayed, subscribed = outcomes(fixture, "RawCommands", fixture.gateway.url, topic, segment)
    assert subscribed == "4 InvalidTopicName", subscribed
    assert direct == ["1 served", "2 served", "3 served"], direct
    refusal = "NotAllowedError the weir gateway refuses scalable topics"
    assert [line.split(",")[0] for line in relayed] == [f"{number} {refusal}" for number in (1, 2, 3)], relayed


@case(line="5.0")
def every_command_is_classified(fixture):
    table = (WORKSPACE / "host/protocols/pulsar-gateway/src/relay/commands.rs").read_text()
    classified = {f"{number} {name}" for number, name in re.findall(r'^ +\((\d+), "(\w+)",', table, re.MULTILINE)}
    in_jar = set(run_java(fixture, "RawCommands"))
    assert in_jar and classified == in_jar, sorted(classified ^ in_jar)
