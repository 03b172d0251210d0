"""The stock Python client (of the C++ core), told what to do by lines: `tests/src/stock.rs` says which."""

import re
import sys
import threading
from datetime import timedelta

import pulsar
from common import COMPRESSION, client, look_for_topics_every
from pulsar import schema


class Number(schema.Record):
    """What a producer with the schema "number" sends."""

    amount = schema.Integer()


class Text(schema.Record):
    """What one with "text" sends: the same name, another type."""

    amount = schema.String()


TYPES = {
    "exclusive": pulsar.ConsumerType.Exclusive,
    "shared": pulsar.ConsumerType.Shared,
    "failover": pulsar.ConsumerType.Failover,
    "key-shared": pulsar.ConsumerType.KeyShared,
}


class Client:
    """One connection, and what was opened over it by the names that the test gave."""

    def __init__(self, url):
        self.client = client(url)
        self.open = {}
        self.received = {}
        self.failed = []

    def connect(self, given, _properties):
        """Opens another client."""
        if "transactional" in given:
            return "unable"
        self.open[given["as"]] = client(given["url"])
        return "ok"

    def client_for(self, given):
        return self.open[given["client"]] if "client" in given else self.client

    def produce(self, given, _properties):
        """A producer; with a schema only to see whether it is taken."""
        if "schema" in given:
            record = {"number": Number, "text": Text}[given["schema"]]
            self.client.create_producer(given["topic"], schema=schema.JsonSchema(record)).close()
            return "ok"
        batch = int(given.get("batch", 1))
        self.open[given["as"]] = self.client_for(given).create_producer(
            given["topic"],
            compression_type=COMPRESSION[given.get("compression", "none")],
            batching_enabled=batch > 1,
            batching_max_messages=max(batch, 2),
            # Batches are as large as the test says: it flushes, the clock does not.
            batching_max_publish_delay_ms=60_000,
            chunking_enabled="chunked" in given,
            access_mode=getattr(pulsar.ProducerAccessMode, given.get("access", "Shared")),
            producer_name=given.get("name"),
        )
        return "ok"

    def send(self, given, properties):
        """Does not wait: `flush` does."""

        def answered(result, _message_id):
            if result != pulsar.Result.Ok:
                self.failed.append(str(result))

        delay = timedelta(milliseconds=int(given["delay"])) if "delay" in given else None
        self.open[given["as"]].send_async(
            given["payload"].encode(),
            answered,
            properties=properties,
            partition_key=given.get("key"),
            deliver_after=delay,
            sequence_id=int(given["sequence"]) if "sequence" in given else None,
        )
        return "ok"

    def flush(self, given, _properties):
        """What was sent is acknowledged, or the first failure is told."""
        self.open[given["as"]].flush()
        if self.failed:
            raise RuntimeError(self.failed.pop())
        return "ok"

    def consume(self, given, properties):
        """A consumer of a topic or a pattern, from the beginning."""
        if "retries" in given or "receipts" in given:
            return "unable"
        hashes = None
        if "hashes" in given:
            ends = tuple(int(end) for end in given["hashes"].split("-"))
            hashes = pulsar.ConsumerKeySharedPolicy(pulsar.KeySharedMode.Sticky, sticky_ranges=[ends])
        letters = None
        if "dead-letters" in given:
            letters = pulsar.ConsumerDeadLetterPolicy(int(given.get("redeliveries", 1)), given["dead-letters"])
        self.open[given["as"]] = self.client_for(given).subscribe(
            re.compile(given["pattern"]) if "pattern" in given else given["topic"],
            given["subscription"],
            consumer_type=TYPES[given.get("type", "exclusive")],
            initial_position=pulsar.InitialPosition.Earliest,
            negative_ack_redelivery_delay_ms=int(given.get("delay", 100)),
            consumer_name=given.get("name"),
            batch_index_ack_enabled=given.get("batch-index", "no") != "no",
            dead_letter_policy=letters,
            key_shared_policy=hashes,
            # It takes no less than ten seconds.
            unacked_messages_timeout_ms=max(int(given["patience"]), 10_000) if "patience" in given else None,
            receiver_queue_size=int(given.get("queue", 1000)),
            properties=properties,
        )
        return "ok"

    def read(self, given, _properties):
        """A reader from the beginning."""
        self.open[given["as"]] = self.client_for(given).create_reader(given["topic"], pulsar.MessageId.earliest)
        return "ok"

    def more(self, given, _properties):
        """Whether a reader has something to come."""
        return f"ok\tmore={str(self.open[given['as']].has_message_available()).lower()}"

    def receive(self, given, _properties):
        """The next message, if one comes in time."""
        source, within = self.open[given["as"]], int(given["within"])
        try:
            reads = isinstance(source, pulsar.Reader)
            message = source.read_next(within) if reads else source.receive(within)
        except pulsar.Timeout:
            return "nothing"
        payload = message.data().decode()
        self.received[given.get("keep", payload)] = message
        words = ["ok", f"payload={payload}", f"topic={message.topic_name()}"]
        if message.partition_key():
            words.append(f"key={message.partition_key()}")
        words += [f".{key}={value}" for key, value in message.properties().items()]
        return "\t".join(words)

    def acknowledge(self, given, _properties):
        """One message, by its payload."""
        self.open[given["as"]].acknowledge(self.received[given["payload"]])
        return "ok"

    def acknowledge_up_to(self, given, _properties):
        """It and all before it."""
        self.open[given["as"]].acknowledge_cumulative(self.received[given["payload"]])
        return "ok"

    def refuse(self, given, _properties):
        """Negatively acknowledges a message."""
        self.open[given["as"]].negative_acknowledge(self.received[given["payload"]])
        return "ok"

    def redeliver(self, given, _properties):
        """Asks for all unacknowledged messages again."""
        self.open[given["as"]].redeliver_unacknowledged_messages()
        return "ok"

    def identify(self, given, _properties):
        """Returns the ID of a received message, in the Java client's format."""
        found = self.received[given["payload"]].message_id()
        return f"ok\tid={found.ledger_id()}:{found.entry_id()}:{found.partition()}:{found.batch_index()}"

    def seek(self, given, _properties):
        """Seeks to a received message."""
        self.open[given["as"]].seek(self.received[given["payload"]].message_id())
        return "ok"

    def begin(self, _given, _properties):
        """There are no transactions."""
        return "unable"

    def rewind(self, given, _properties):
        """To the beginning of the topic."""
        self.open[given["as"]].seek(pulsar.MessageId.earliest)
        return "ok"

    def close(self, given, _properties):
        """A producer, consumer or reader."""
        self.open.pop(given["as"]).close()
        return "ok"


def reply(stock, line):
    verb, *words = line.rstrip("\n").split("\t")
    given = dict(word.split("=", 1) for word in words)
    properties = {name[1:]: given.pop(name) for name in list(given) if name.startswith(".")}
    try:
        return getattr(stock, verb.replace("-", "_"))(given, properties)
    except Exception as error:  # whatever the client says is what the test wants to know
        return "error\t" + " ".join(f"{type(error).__name__}: {error}".split())


def main():
    look_for_topics_every(1)
    stock, output = Client(sys.argv[1]), threading.Lock()

    def reply_with_tag(tag, command):
        answer = reply(stock, command)
        with output:
            print(f"{tag}\t{answer}", flush=True)

    for line in sys.stdin:
        if line.startswith("@"):
            threading.Thread(target=reply_with_tag, args=line.split("\t", 1), daemon=True).start()
        else:
            print(reply(stock, line), flush=True)


main()
