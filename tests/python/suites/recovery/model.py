"""A model of pauses and recoveries, in both modes. Each round makes a mistake, and disturbs its recovery.

Every wanted message must arrive. None may arrive twice, unless a seek has asked for that, or a crash has lost the memory.
"""

import collections
import contextlib
import datetime
import json
import os
import random
import signal
import subprocess
import tempfile
import time

import pulsar
from servers import Weir, until

PARTITIONS = 2
RIGHT = 'payload.n % 5 != 0 && !(string(payload.n % 7) in table("blocked"))'
MISTAKES = ["binding", "two bindings", "table", "quarantine", "late row"]
DISTURBANCES = ["restart", "pause", "kill", "further mistake", "rewind", "seek"]


class Model(contextlib.ExitStack):
    def __init__(self, arguments, cluster, seed):
        super().__init__()
        self.binary, self.scale, self.rng = os.path.abspath(arguments.weir), arguments.scale, random.Random(seed)
        # The embedded broker would retry a Shared subscription's failures for minutes.
        settings = ["broker.quarantine-after=1"]
        if cluster:
            settings = cluster.gateway_settings(self.enter_context(tempfile.TemporaryDirectory()))
        self.weirs = [self.enter_context(contextlib.closing(Weir(self.binary, settings))) for _ in range(2 if cluster else 1)]
        self.broker = cluster or self.weirs[0]
        if cluster:
            namespace = self.enter_context(cluster.namespace("model"))
        else:
            self.broker.create_namespace(namespace := "public/model")
        self.topic = f"{namespace}/orders"
        self.selector = ["--topic", self.topic, "-s", "s"]
        self.broker.call_topic("PUT", self.topic, "partitions", PARTITIONS)
        self.sent, self.received, self.consumer, self.printed = 0, collections.Counter(), None, ""

    def run(self, *words, rows=None):
        command = [self.binary, *map(str, words), f"--url={self.rng.choice(self.weirs).admin}"]
        done = subprocess.run(command, input=rows, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done
        self.printed += "" if "json" in words else done.stdout
        return done.stdout

    def bind(self, expression):
        self.run("filter", "bind", *self.selector, "--cel", expression)

    def put(self, *remainders):
        self.run("table", "put", "blocked", "-", "--key=k", rows="".join(f"{row}\n" for row in ["k", "x", "y", *remainders]))

    def publish(self, count, batch=9):
        """Messages with the remainder 3 of 11 lack the field `m`."""
        for index in range(PARTITIONS):
            name = f"{self.topic}-partition-{index}"
            producer = self.broker.client.create_producer(
                name, batching_enabled=True, batching_max_messages=batch, block_if_queue_full=True
            )
            for n in range(self.sent + index, self.sent + count, PARTITIONS):
                producer.send_async(json.dumps({"n": n} if n % 11 == 3 else {"n": n, "m": 1}).encode(), lambda *_: None)
            producer.flush()
            producer.close()
        self.sent += count

    def connect(self):
        weir = self.rng.choice(self.weirs)
        self.consumer = self.consumer or weir.client.subscribe(self.topic, "s", pulsar.ConsumerType.Shared)

    def disconnect(self):
        self.consumer.close()
        self.consumer = None

    def backlog(self):
        with contextlib.suppress(pulsar.Timeout):
            while message := self.consumer.receive(100):
                self.received[json.loads(message.data())["n"]] += 1
                self.consumer.acknowledge(message)
        return self.broker.call_topic("GET", self.topic, "partitioned-stats")["subscriptions"]["s"]["msgBacklog"]

    def drain(self):
        self.connect()
        until("an empty backlog", self.backlog, lambda entries: entries == 0)

    def wanted(self, first=0):
        return {n for n in range(first, self.sent) if n % 5 != 0 and n % 7 != 6}

    def notices(self, kind):
        (row,) = json.loads(self.run("subscription", "list", self.topic, "-o", "json"))
        return [notice for notice in row["attention"] if notice["kind"] == kind]

    def make_mistake(self, mistake):
        """Returns the commands that undo it."""
        last = json.loads(self.run("filter", "history", *self.selector, "-o", "json"))[-1]["number"]
        undo = [["filter", "rollback", *self.selector, "--to", last, "--rewind"]]
        if mistake == "table":
            self.put(6, 2)
            undo = [["table", "rollback", "blocked", "--rewind"]]
        elif mistake == "late row":
            since = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
            self.put(6, 4)
            undo = [["subscription", "rewind", self.topic, "-s", "s", "--missed-since", since]]
        elif mistake == "quarantine":
            self.run("filter", "bind", *self.selector, "--cel", f"{RIGHT} && payload.m == 1")
            if self.rng.random() < 0.7:
                undo = [undo[0][:-1], ["quarantine", "release", self.topic, "-s", "s", "--all"]]
        else:
            self.bind(f"{RIGHT} && payload.n % 3 != 1")
        first = self.sent
        self.publish(self.rng.randrange(40, 90) * self.scale)
        self.drain()
        if mistake == "two bindings":
            self.bind(f"{RIGHT} && payload.n % 4 != 1")
            self.publish(self.rng.randrange(40, 90) * self.scale)
            self.drain()
        if mistake == "late row":
            self.put(6)
        assert self.wanted(first) - self.received.keys(), f"{mistake} has lost nothing"
        return undo

    def restart(self, how):
        for weir in self.weirs:
            weir.stop(how)
            weir.start(self.binary)

    def disturb(self, disturbance):
        """Returns whether all messages are to arrive again."""
        if disturbance == "kill":
            self.restart(signal.SIGKILL)
        elif disturbance == "further mistake":
            self.bind("payload.n % 2 == 0")
            self.run("filter", "rollback", *self.selector, "--rewind")
        elif disturbance == "rewind":
            self.run("subscription", "rewind", self.topic, "-s", "s", "--to", "earliest")
        elif disturbance == "seek":
            # The pause keeps the recovery from ending first.
            self.run("subscription", "pause", self.topic, "-s", "s")
            self.connect()
            self.consumer.seek(1)
            self.disconnect()
            self.run("subscription", "resume", self.topic, "-s", "s")
            # A seek within a second before a mistake counts as one after it, because clocks can differ.
            time.sleep(1.1)
        return disturbance in ("rewind", "seek")

    def round(self, mistake, disturbance):
        self.printed, before = "", self.received.copy()
        undo = self.make_mistake(mistake)
        if disturbance == "pause":
            self.run("subscription", "pause", self.topic, "-s", "s")
            known = self.received.copy()
            self.publish(20)
        else:
            self.disconnect()
        has_crashed = disturbance == "kill" and self.rng.random() < 0.5
        if has_crashed or disturbance == "restart":
            self.restart(signal.SIGKILL if has_crashed else signal.SIGTERM)
        for command in undo:
            self.run(*command)
        if disturbance == "pause":
            assert self.backlog() > 0 and self.received == known, "a paused subscription has received messages"
            assert len(self.notices("paused")) == 1
            self.run("subscription", "resume", self.topic, "-s", "s")
        had = self.received.copy()
        repeats_all = not has_crashed and self.disturb(disturbance)
        self.drain()
        until("the end of the recovery", lambda: not self.notices("recovering"))
        context = f"{mistake}, {disturbance}:\n{self.printed}"
        assert self.wanted() <= self.received.keys(), f"{sorted(self.wanted() - self.received.keys())} are lost, {context}"
        if repeats_all:
            assert self.wanted() <= (self.received - had).keys(), f"the seek has skipped messages, {context}"
            self.run("quarantine", "drop", self.topic, "-s", "s", "--all")
            return
        repeated = sorted(n for n, times in (self.received - before).items() if times > 1 or n in before)
        assert not repeated or (has_crashed and "arrives twice" in self.printed), f"{repeated} have arrived twice, {context}"
        listing = ["quarantine", "list", self.topic, "-s", "s", "-o", "json"]
        until(f"an empty quarantine, {context}", lambda: json.loads(self.run(*listing)), lambda rows: not rows)

    def release_under_a_quota(self):
        """A rewind would exceed the quota, and the broker would skip the messages."""
        self.run("filter", "bind", *self.selector, "--cel", f"{RIGHT} && payload.m == 1")
        self.publish(40)
        self.drain()
        self.bind(RIGHT)
        listing = ["quarantine", "list", self.topic, "-s", "s", "-o", "json"]
        held, namespace = json.loads(self.run(*listing)), self.topic.rpartition("/")[0]
        quota = {"limitSize": 100, "limitTime": -1, "policy": "consumer_backlog_eviction"}
        self.broker.call("POST", f"/admin/v2/namespaces/{namespace}/backlogQuota", quota)
        command = [self.binary, "quarantine", "release", self.topic, "-s", "s", "--all", f"--url={self.weirs[0].admin}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 1 and "backlog quota" in done.stderr, done
        assert held and len(json.loads(self.run(*listing))) == len(held)

    def pause_under_large_messages(self):
        """They exceed the memory of a paused consumer, which must reconnect without splitting or repeating one."""
        topic, client = f"{self.topic}-large", self.weirs[0].client
        consumer = client.subscribe(topic, "s")
        self.run("subscription", "pause", topic, "-s", "s")
        producer = client.create_producer(topic, chunking_enabled=True, batching_enabled=False)
        for n in range(4):
            producer.send(bytes([n]) * 6_000_000)
        self.run("subscription", "resume", topic, "-s", "s")
        assert [consumer.receive(60_000).data()[0] for _ in range(4)] == [0, 1, 2, 3]
        producer.close()
        consumer.close()


def run(arguments, cluster, seed):
    """Without a cluster, the broker is embedded. Every disturbance occurs once."""
    with Model(arguments, cluster, seed) as model:
        model.put(6)
        model.bind(RIGHT)
        model.connect()
        mistakes = model.rng.sample(MISTAKES, len(MISTAKES)) * 2
        for mistake, disturbance in zip(mistakes, model.rng.sample(DISTURBANCES, len(DISTURBANCES)), strict=False):
            print(f"seed {seed}, {mistake}, {disturbance}", flush=True)
            model.round(mistake, disturbance)
        if cluster:
            model.pause_under_large_messages()
            model.release_under_a_quota()
