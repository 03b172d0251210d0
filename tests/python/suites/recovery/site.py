"""A partitioned topic under the right state: even numbers whose key is in a table, without their email."""

import contextlib
import json
import os
import pathlib
import subprocess
import tempfile

import pulsar
from servers import Weir, until

PARTITIONS = 3
TABLE = "opted-out"
# It accepts every message with the right configuration, and none with the wrong one.
CONFIGURED, RIGHT_CONFIG, WRONG_CONFIG = "demo.LateFlights", '{"minutes": 10}', '{"minutes": 100}'
RIGHT_ROWS, WRONG_ROWS = "k\na\nx\ny\n", "k\nb\nx\ny\n"
RIGHT = f'!(properties.k in table("{TABLE}"))'


class Site(contextlib.ExitStack):
    def __init__(self, arguments, cluster, settings=()):
        super().__init__()
        self.binary, self.cluster = os.path.abspath(arguments.weir), cluster
        self.guests = arguments.target.resolve() / "guests"
        self.home = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.store = self.home / "state"
        self.store.mkdir()
        self.settings = [*cluster.gateway_settings(self.store), *settings]
        self.namespace = self.enter_context(cluster.namespace("recovery"))
        self.topic = f"{self.namespace}/orders"
        cluster.call_topic("PUT", self.topic, "partitions", PARTITIONS)
        self.producers = [
            cluster.client.create_producer(name, batching_enabled=index > 0, batching_max_messages=7)
            for index, name in enumerate(self.partitions())
        ]
        for producer in self.producers:
            self.callback(producer.close)
        self.sent, self.consumers, self.received = 0, {}, {}
        self.cumulative, self.consumer_properties = set(), {}

    def partitions(self):
        return [f"{self.topic}-partition-{index}" for index in range(PARTITIONS)]

    def start(self, *settings, plugins=()):
        return self.enter_context(contextlib.closing(Weir(self.binary, [*self.settings, *settings], plugins)))

    def run(self, weir, *words, rows=None, check=True):
        command = [self.binary, *map(str, words), f"--url={weir.admin}"]
        done = subprocess.run(command, input=rows, capture_output=True, text=True, check=False)
        assert not check or done.returncode == 0, done
        return done

    def put(self, weir, rows):
        self.run(weir, "table", "put", TABLE, "-", "--key=k", rows=rows)

    def register(self, weir, name):
        self.run(weir, "extension", "register", self.guests / f"{name}.wasm", "--force")

    def set_right_state(self, weir, *selector):
        self.put(weir, RIGHT_ROWS)
        self.register(weir, "even")
        redaction = {"class": "weir.Redact", "config": {"fields": [{"path": "email", "action": "remove"}]}}
        weir.call("PUT", "/weir/v1/bindings", {"required": "pii", "topic": self.topic, "filters": [redaction]})
        return self.run(weir, "filter", "bind", *selector, "demo.Swap", "--cel", RIGHT)

    def publish(self, count):
        for n in range(self.sent, self.sent + count):
            payload = json.dumps({"n": n, "email": "hidden@example.com"}).encode()
            properties = {"n": str(n), "k": "a" if n % 5 == 0 else "b", "delay": "50"}
            self.producers[n % PARTITIONS].send_async(payload, lambda *_: None, properties)
        self.sent += count
        for producer in self.producers:
            producer.flush()

    def connect(self, weir, name, kind=pulsar.ConsumerType.Shared):
        self.received.setdefault(name, set())
        self.consumers[name] = until("a consumer", lambda: self.subscribe(weir, name, kind))

    def subscribe(self, weir, name, kind):
        with contextlib.suppress(pulsar.ConsumerBusy):
            return weir.client.subscribe(self.topic, name, kind, properties=self.consumer_properties)
        return None

    def disconnect(self):
        while self.consumers:
            self.consumers.popitem()[1].close()

    def backlog(self):
        """Consumes what has arrived, and returns the number of entries that are left."""
        for name, consumer in self.consumers.items():
            with contextlib.suppress(pulsar.Timeout):
                while message := consumer.receive(50):
                    assert b"hidden" not in message.data(), f"{name} has seen a hidden field"
                    self.received[name].add(json.loads(message.data())["n"])
                    (consumer.acknowledge_cumulative if name in self.cumulative else consumer.acknowledge)(message)
        stats = self.cluster.call_topic("GET", self.topic, "partitioned-stats?getPreciseBacklog=true")
        return sum(stats["subscriptions"][name]["msgBacklog"] for name in self.consumers)

    def missing(self):
        """Returns the wanted messages that each subscription lacks once its backlog is empty."""
        until("empty backlogs", self.backlog, lambda entries: entries == 0)
        wanted = {n for n in range(self.sent) if n % 2 == 0 and n % 5 != 0}
        return {name: sorted(wanted - got) for name, got in self.received.items() if wanted - got}
