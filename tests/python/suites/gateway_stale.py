"""An operator changes the cluster behind the gateway's back, while stock consumers stay connected."""

import argparse
import contextlib
import io
import tempfile
import time

import fastavro
import servers
from pulsar import ConsumerType, InitialPosition, MessageId
from pulsar.schema import AvroSchema

ORDER = {"region": "eu", "email": "hidden@example.com"}


def definition(*fields):
    return {
        "type": "record",
        "name": "Order",
        "fields": [{"name": name, "type": "string"} for name in fields],
    }


def receive(consumer):
    consumer.acknowledge(message := consumer.receive(servers.TIMEOUT_SECONDS * 1000))
    return message


def replaced_schema(cluster, gateway, topic, producer_name):
    """The new version 0 has the same fields in another order, so either definition decodes any message."""
    old, new = definition("region", "email"), definition("email", "region")

    def produce(schema, name):
        return cluster.client.create_producer(
            topic, name, AvroSchema(None, schema_definition=schema)
        )

    def expect(schema, label):
        message = receive(consumer)
        shown = fastavro.schemaless_reader(io.BytesIO(message.data()), schema)
        assert (message.properties(), shown) == (
            {"is": label},
            {"region": "eu", "email": ""},
        ), message.data()

    with contextlib.closing(produce(old, None)) as lingering:
        redaction = {"class": "weir.Redact", "config": {"allow": ["region"]}}
        gateway.call(
            "PUT",
            "/weir/v1/bindings",
            {"required": "pii", "topic": topic, "filters": [redaction]},
        )
        gateway.bind('payload.region == "eu"', topic=topic)
        consumer = gateway.client.subscribe(topic, "s")
        with contextlib.closing(produce(old, producer_name)) as producer:
            for sender in producer, lingering:
                sender.send(ORDER, {"is": "old"})
                expect(old, "old")
        cluster.call("DELETE", f"/admin/v2/schemas/{topic}/schema?force=true")
        with contextlib.closing(produce(new, producer_name)) as producer:
            producer.send(ORDER, {"is": "new"})
            expect(new, "new")
            lingering.send(ORDER, {"is": "doubtful"})
            if gateway is cluster:
                # The embedded broker uses no version twice.
                return expect(old, "doubtful")
            producer.send(ORDER, {"is": "last"})
            expect(new, "last")
    kept = gateway.call("GET", f"/weir/v1/quarantine?topic={topic}&subscription=s")
    assert str(kept).count("may have the earlier definition") == 1, kept
    try:
        release = gateway.call(
            "POST",
            f"/weir/v1/quarantine/release?topic={topic}&subscription=s&all=true&to={topic}2&force=true",
        )
    except servers.StepError as error:
        release = error
    assert "would be read with the new one" in str(release), release
    letters = cluster.client.create_reader(f"{topic}-s-WEIR-DLQ", MessageId.earliest)
    assert letters.read_next(60_000).properties()["WEIR_DOUBTFUL_SCHEMA"] == "true"
    letters.close()
    return consumer.close()


def replaced_schema_with_backlog(cluster, gateway, topic):
    """The consumer is away during the replacement, and the backlog has a version that the gateway has never seen."""

    def publish(schema, label):
        typed = AvroSchema(None, schema_definition=schema)
        with contextlib.closing(
            cluster.client.create_producer(topic, schema=typed)
        ) as producer:
            producer.send(ORDER, {"is": label})

    def expect(*labels):
        with contextlib.closing(
            gateway.client.subscribe(
                topic, "s", initial_position=InitialPosition.Earliest
            )
        ) as consumer:
            assert tuple(receive(consumer).properties()["is"] for _ in labels) == labels

    def extended(schema):
        return {
            **schema,
            "fields": [
                *schema["fields"],
                {"name": "note", "type": "string", "default": ""},
            ],
        }

    old, new = definition("region", "email"), definition("email", "region")
    publish(old, "old")
    gateway.bind('payload.region == "eu"', topic=topic)
    expect("old")
    publish(extended(old), "doubtful")
    cluster.call("DELETE", f"/admin/v2/schemas/{topic}/schema?force=true")
    for schema in new, extended(new):
        publish(schema, "new")
    expect("new", "new")
    kept = gateway.call("GET", f"/weir/v1/quarantine?topic={topic}&subscription=s")
    assert str(kept).count("may have the earlier definition") == 1, kept


def replaced_schema_with_quarantine(cluster, gateway, topic):
    """The replacement comes after the message has been quarantined, so its dead letter says nothing of it."""

    def publish(schema, *labels):
        typed = AvroSchema(None, schema_definition=schema)
        with contextlib.closing(
            cluster.client.create_producer(topic, schema=typed)
        ) as producer:
            for label in labels:
                producer.send(ORDER, {"n": label})

    gateway.bind("1 / int(properties.n) == 1", topic=topic)
    query = f"topic={topic}&subscription=s"
    with contextlib.closing(
        gateway.client.subscribe(topic, "s", consumer_type=ConsumerType.Shared)
    ):
        publish(definition("region", "email"), "1", "0", "1")
        (letter,) = servers.until(
            "the quarantine",
            lambda: gateway.call("GET", f"/weir/v1/quarantine?{query}")["messages"],
        )
    show = f"/weir/v1/quarantine/message?{query}&message={letter['id']}"
    assert len(gateway.call("GET", show)["decoded"]["messages"]) == 1
    cluster.call("DELETE", f"/admin/v2/schemas/{topic}/schema?force=true")
    publish(definition("email", "region"), "1")
    assert not gateway.call("GET", show)["decoded"]["messages"]
    try:
        release = gateway.call(
            "POST", f"/weir/v1/quarantine/release?{query}&all=true&to={topic}2&force=true"
        )
    except servers.StepError as error:
        release = error
    assert "would be read with the new one" in str(release), release


def cleared_backlog(cluster, gateway, topic):
    def publish(keep, count):
        for _ in range(count - 1):
            producer.send_async(b"job", lambda *_: None, {"keep": keep})
        producer.send(b"job", {"keep": keep})

    def stats():
        return cluster.subscription(topic, "s")

    gateway.bind('properties.keep != "no"', topic=topic)
    consumer = gateway.client.subscribe(topic, "s", receiver_queue_size=1)
    producer = cluster.client.create_producer(topic)
    publish("no", 300)
    servers.until("an empty backlog", lambda: stats()["msgBacklog"] == 0)
    publish("yes", 200)
    servers.until("the gateway to read ahead", lambda: stats()["msgOutCounter"] > 320)
    cluster.call_topic("POST", topic, "subscription/s/skip_all")
    publish("later", 1)
    delivered = list(iter(lambda: receive(consumer).properties()["keep"], "later"))
    assert len(delivered) <= 1 + 32, len(delivered)
    consumer.close()


def cleared_backlog_of_batches(cluster, gateway, topic):
    """For the first permits, the broker sends one batch each."""
    gateway.bind('properties.keep != "no"', topic=topic)
    producer = cluster.client.create_producer(
        topic, batching_enabled=True, batching_max_messages=10
    )
    for _ in range(900):
        producer.send_async(b"job", lambda *_: None, {"keep": "yes"})
    producer.flush()
    consumer = gateway.client.subscribe(
        topic, "s", receiver_queue_size=20, initial_position=InitialPosition.Earliest
    )
    receive(consumer)
    assert cluster.subscription(topic, "s")["msgOutCounter"] > 20 + 32
    cluster.call_topic("POST", topic, "subscription/s/skip_all")
    producer.send(b"job", {"keep": "later"})
    # The consumer is slow. A fast one races with the deletion, also without weir.
    time.sleep(0.2)
    delivered = list(iter(lambda: receive(consumer).properties()["keep"], "later"))
    assert len(delivered) <= 20 + 32, len(delivered)
    consumer.close()


def main(arguments, stack):
    cluster = servers.Cluster(arguments)
    stack.callback(cluster.client.close)
    namespace = stack.enter_context(cluster.namespace("stale"))
    settings = cluster.gateway_settings(
        stack.enter_context(tempfile.TemporaryDirectory(prefix="weir-state-"))
    )
    gateway = stack.enter_context(
        contextlib.closing(servers.Weir(arguments.weir, settings))
    )
    replaced_schema(cluster, gateway, f"{namespace}/generated", None)
    replaced_schema(cluster, gateway, f"{namespace}/named", "shop")
    replaced_schema_with_backlog(cluster, gateway, f"{namespace}/backlog")
    replaced_schema_with_quarantine(cluster, gateway, f"{namespace}/letters")
    cleared_backlog(cluster, gateway, f"{namespace}/jobs")
    cleared_backlog_of_batches(cluster, gateway, f"{namespace}/batches")
    embedded = stack.enter_context(contextlib.closing(servers.Weir(arguments.weir, [])))
    replaced_schema(embedded, embedded, "public/default/orders", None)


parser = argparse.ArgumentParser(description=__doc__)
servers.add_arguments(parser)
with contextlib.ExitStack() as resources:
    main(parser.parse_args(), resources)
