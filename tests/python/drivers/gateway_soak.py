"""Continuous traffic for the gateway's soak test: gateway_soak.py URL TOPIC TARGET_DIRECTORY

Publishes numbered messages in batches, of which demo.LateFlights accepts every third. One in a hundred of those is not
JSON, and must be quarantined. Python consumes them on one subscription of each type, and Java 4.1 on two more. For each
input line, prints a line once every subscription has received a newer message. At the end of the input, waits for all
confirmed messages, prints the totals, and keeps acknowledging until it is killed.
"""

import contextlib
import pathlib
import sys
import threading
import time

import pulsar
from common import client, say
from suites.differential.clients import JAVA_4_1, Driver

TYPES = {
    "exclusive": pulsar.ConsumerType.Exclusive,
    "failover": pulsar.ConsumerType.Failover,
    "shared": pulsar.ConsumerType.Shared,
    "key-shared": pulsar.ConsumerType.KeyShared,
}
JAVA_TYPES = {"java-exclusive": "exclusive", "java-key-shared": "key-shared"}
MAX_PENDING = 600
# On a busy machine, the slowest subscription could otherwise fall so far behind that it seems stalled.
MAX_LEAD = 2000
TIMEOUT_SECONDS = 50


def is_corrupt(number):
    return number % 300 == 3


def is_accepted(number):
    return number % 3 == 0 and not is_corrupt(number)


class Traffic:
    def __init__(self, url, topic, target):
        self.topic = topic
        self.changed = threading.Condition()
        self.sent = self.answered = self.duplicates = 0
        self.confirmed = set()
        self.received = {name: set() for name in TYPES | JAVA_TYPES}
        self.newest = dict.fromkeys(self.received, -1)
        self.is_stopping = False
        self.client = client(url)
        for name, kind in TYPES.items():
            # The failover subscription gets masked batches, and the others rewritten ones.
            is_masked = name == "failover"
            consumer = self.client.subscribe(
                topic,
                name,
                consumer_type=kind,
                receiver_queue_size=50,
                batch_index_ack_enabled=is_masked,
                properties={"weir.batch-index-ack": str(is_masked)},
            )
            threading.Thread(target=self.consume, args=(name, consumer), daemon=True).start()
        java = Driver(JAVA_4_1.library, pathlib.Path(target), url)
        for name, kind in JAVA_TYPES.items():
            java.request("consume", name, topic=topic, subscription=name, type=kind)
            threading.Thread(target=self.consume_in_java, args=(name, java), daemon=True).start()
        self.producer = self.client.create_producer(
            topic,
            batching_enabled=True,
            batching_max_messages=5,
            compression_type=pulsar.CompressionType.LZ4,
            send_timeout_millis=0,
        )
        self.publisher = threading.Thread(target=self.publish, daemon=True)
        self.publisher.start()

    def may_publish(self):
        return self.sent - self.answered < MAX_PENDING and self.sent - min(self.newest.values()) < MAX_LEAD

    def publish(self):
        while not self.is_stopping:
            with self.changed:
                if not self.changed.wait_for(self.may_publish, 1):
                    continue
                number = self.sent
                self.sent += 1
            self.producer.send_async(
                b'{"n": ' if is_corrupt(number) else b'{"n": %d}' % number,
                lambda result, _, number=number: self.record_answer(number, result),
                properties={"n": str(number), "delay": "0" if number % 3 else "90"},
            )
            time.sleep(0.001)

    def record_answer(self, number, result):
        with self.changed:
            self.answered += 1
            if result == pulsar.Result.Ok:
                self.confirmed.add(number)
            self.changed.notify_all()

    def consume(self, name, consumer):
        while True:
            message = consumer.receive()
            self.record_delivery(name, int(message.properties()["n"]))
            if name == "exclusive":
                consumer.acknowledge_cumulative(message)
            else:
                consumer.acknowledge(message)

    def consume_in_java(self, name, java):
        while True:
            if message := java.request("receive", name, within=1000, keep=name):
                self.record_delivery(name, int(message[".n"]))
                java.request("acknowledge-up-to" if name == "java-exclusive" else "acknowledge", name, payload=name)

    def record_delivery(self, name, number):
        with self.changed:
            self.duplicates += number in self.received[name]
            self.received[name].add(number)
            self.newest[name] = max(self.newest[name], number)
            self.changed.notify_all()

    def quarantined(self, name, wanted):
        """Returns the messages in a subscription's quarantine, once it has the wanted ones."""
        reader, found = self.client.create_reader(f"{self.topic}-{name}-WEIR-DLQ", pulsar.MessageId.earliest), set()
        with contextlib.suppress(pulsar.Timeout):
            while not wanted <= found or reader.has_message_available():
                found.add(int(reader.read_next(TIMEOUT_SECONDS * 1000).properties()["n"]))
        return found

    def await_progress(self):
        with self.changed:
            mark = self.sent
            self.changed.wait_for(lambda: min(self.newest.values()) >= mark, TIMEOUT_SECONDS)
            say(stalled=[name for name, newest in self.newest.items() if newest < mark])

    def finish(self):
        self.is_stopping = True
        self.publisher.join()
        with self.changed:
            self.changed.wait_for(lambda: self.answered == self.sent, TIMEOUT_SECONDS)
            wanted = {number for number in self.confirmed if is_accepted(number)}
            self.changed.wait_for(lambda: all(wanted <= got for got in self.received.values()), TIMEOUT_SECONDS)
        corrupt = set(filter(is_corrupt, self.confirmed))
        quarantines = [self.quarantined(name, corrupt) for name in self.received]
        with self.changed:
            say(
                subscriptions=list(self.received),
                confirmed=len(self.confirmed),
                corrupt=len(corrupt),
                not_quarantined=sum(len(corrupt - found) for found in quarantines),
                wrongly_quarantined=sum(not is_corrupt(number) for found in quarantines for number in found),
                lost=sum(len(wanted - got) for got in self.received.values()),
                leaked=sum(not is_accepted(number) for got in self.received.values() for number in got),
                duplicates=self.duplicates,
            )


traffic = Traffic(*sys.argv[1:])
for _ in sys.stdin:
    traffic.await_progress()
traffic.finish()
threading.Event().wait()
