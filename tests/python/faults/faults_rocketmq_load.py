"""Slow peers of RocketMQ: they make weir slow, and nothing worse.

In the cases `slow-consumers/ROUTE`, consumers on slow links ask for more than the memory budget. Each must receive
exactly its accepted messages, and a consumer of another topic must stay fast.

In the cases `slow-broker/FAULT`, a filter fails on a run of messages while a real broker takes long over weir's writes.
Stock consumers must receive the message behind them, no offset may pass a message before its copy, and weir must write
each copy once.

In all cases, weir's peak memory must follow the rule in docs/deployment.md.
"""

import argparse
import collections
import contextlib
import functools
import itertools
import json
import pathlib
import re
import socket
import statistics
import struct
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from faulty_network import Network
from servers import TIMEOUT_SECONDS, StepError, until
from suites.rocketmq_cases import processes
from suites.rocketmq_cases.consumers import id_of
from suites.rocketmq_cases.remoting import (
    CLIENT_VERSION,
    PULL_HAS_SUBSCRIPTION,
    Broker,
    Code,
)

# It fails on a message without that property.
FILTERS = [{"class": "weir.Cel", "config": {"expression": "properties.keep == 'yes'"}}]
SEND_V2, POP, PULL_BY_CLASS = 310, 200050, 8
SYSTEM_BUSY, FLUSH_SLAVE_TIMEOUT = 2, 12
BUDGET_MIB, GATEWAY_MIB, EMBEDDED_MIB = 256, 80, 200
SLOW_CONSUMERS, QUEUES, LARGE_BYTES, LINK_BYTES_PER_SECOND = 40, 4, 4_000_000, 800_000
# A slow consumer takes five seconds for one message, so a pull that waited for one would take longer.
FAST_PULL_SECONDS = 1.5


def encode(header, body=b""):
    head = json.dumps({"flag": 0, "language": "JAVA", "version": CLIENT_VERSION, **header}).encode()
    return struct.pack(">II", 4 + len(head) + len(body), len(head)) + head + body


def frames(read):
    """Yields each frame with its JSON header and its body."""
    while len(prefix := read(8)) == 8:
        size, head_size = struct.unpack(">II", prefix)
        rest = read(size - 4)
        yield prefix + rest, json.loads(rest[:head_size]), memoryview(rest)[head_size:]


def ids_in(stored):
    """Returns the property `id` of the stored messages or the properties in these bytes."""
    return [int(number) for number in re.findall(rb"id\x01(\d+)\x02", stored)]


def publish(broker, topic, queue, keeps, size=1, first=0):
    """Sends a message for each value of the property `keep` in one batch. A message's id is its offset."""
    batch = b""
    for number, keep in enumerate(keeps, first):
        text = (f"id\1{number}\2" + (f"keep\1{keep}\2" if keep else "")).encode()
        batch += struct.pack(f">5i{size}xh", 22 + size + len(text), 0, 0, 0, size, len(text)) + text
    request = {"producerGroup": "raw", "topic": topic, "defaultTopic": "TBW102", "defaultTopicQueueNums": 1}
    request |= {"queueId": queue, "sysFlag": 0, "bornTimestamp": int(time.time() * 1000), "flag": 0}
    broker.call(Code.SEND, batch, also=[FLUSH_SLAVE_TIMEOUT], properties="", batch=True, **request)


def bind(weir, topic, group):
    weir.call("PUT", "/weir/v1/bindings", {"group": f"{topic}@{group}", "all-consumers": True, "filters": FILTERS})


def check_memory(weir, rule_mib):
    """Returns the peak in MiB, without the program's code: that of a debug build alone exceeds the rule."""
    status = pathlib.Path(f"/proc/{weir.process.pid}/status").read_text()
    kibibytes = {name: int(value) for name, value in re.findall(r"(\w+):\s*(\d+) kB", status)}
    peak = (kibibytes["VmHWM"] - kibibytes["RssFile"]) >> 10
    if peak > rule_mib:
        raise StepError(f"weir held {peak} MiB; the manual's rule gives {rule_mib}")
    return peak


def pull_fields(topic, group, queue, offset, flags=PULL_HAS_SUBSCRIPTION):
    fields = {"consumerGroup": group, "topic": topic, "queueId": queue, "queueOffset": offset, "maxMsgNums": 32}
    fields |= {"sysFlag": flags, "subscription": "*", "subVersion": 0, "expressionType": "TAG"}
    return fields | {"commitOffset": 0, "suspendTimeoutMillis": 0, "bname": processes.BROKERS[0]}


class SlowConsumer:
    """Keeps one request open for each queue, as a stock consumer does, but reads from a slow link."""

    def __init__(self, port, topic, group, kind):
        self.port, self.topic, self.group, self.kind = port, topic, group, kind
        self.offsets, self.received = [0] * QUEUES, [[] for _ in range(QUEUES)]

    def request(self, queue):
        flags = PULL_BY_CLASS if self.kind == "class" else PULL_HAS_SUBSCRIPTION
        fields = pull_fields(self.topic, self.group, queue, self.offsets[queue], flags)
        if self.kind == "pop":
            fields |= {"invisibleTime": 600_000, "pollTime": 0, "bornTime": int(time.time() * 1000), "initMode": 0}
            fields |= {"expType": "TAG", "exp": "*", "order": "false"}
        fields = {name: str(value) for name, value in fields.items()}
        return encode({"code": POP if self.kind == "pop" else Code.PULL, "opaque": queue, "extFields": fields})

    def consume(self, last):
        """Returns the ids of each queue, once all have reached `last`."""
        deadline = time.monotonic() + 2 * TIMEOUT_SECONDS
        with socket.create_connection(("127.0.0.1", self.port), TIMEOUT_SECONDS) as link, link.makefile("rb") as stream:
            link.sendall(b"".join(map(self.request, range(QUEUES))))
            for _, header, body in frames(functools.partial(self.read_slowly, stream)):
                queue = header["opaque"]
                self.received[queue] += ids_in(body)
                self.offsets[queue] = int(header.get("extFields", {}).get("nextBeginOffset", self.offsets[queue]))
                if all(last in ids for ids in self.received):
                    return self.received
                if time.monotonic() > deadline:
                    raise StepError(f"a slow consumer has only {self.received}; its last response was {header}")
                if last not in self.received[queue]:
                    time.sleep(0 if body else 0.1)
                    link.sendall(self.request(queue))
        raise StepError("weir has closed the connection of a slow consumer")

    @staticmethod
    def read_slowly(stream, size):
        parts = []
        for start in range(0, size, 1 << 16):
            parts.append(stream.read(min(1 << 16, size - start)))
            time.sleep(len(parts[-1]) / LINK_BYTES_PER_SECOND)
        return b"".join(parts)


def slow_consumers(lab, cluster, name, kind, is_embedded=False):
    name_servers = [] if is_embedded else [cluster().name_server.address]
    weir = processes.RocketMqWeir(lab, name, name_servers, ["rocketmq.upload=true"])
    with contextlib.ExitStack() as stack:
        stack.callback(weir.kill)
        broker = weir.broker if is_embedded else cluster().brokers[0]
        served = weir.broker if is_embedded else Broker(broker.name, weir.filter_server_port)
        large, small = f"{name}-large", f"{name}-small"
        broker.create_topic(large, QUEUES)
        broker.create_topic(small, 1)
        for queue, (number, keep) in itertools.product(range(QUEUES), enumerate(["yes", "no", "yes"])):
            publish(broker, large, queue, [keep], LARGE_BYTES if keep == "yes" else 1, first=number)
        publish(broker, small, 0, ["yes"] * 32, 1000)
        # POP consumers of one group would share the messages.
        groups = [f"{name}-{index if kind == 'pop' else 0}" for index in range(SLOW_CONSUMERS)]
        for group in set(groups):
            if kind == "class":
                upload = {"consumerGroup": group, "topic": large, "className": "demo.Keep", "classCRC": "0"}
                link = stack.enter_context(socket.create_connection(("127.0.0.1", served.port), TIMEOUT_SECONDS))
                link.sendall(encode({"code": 302, "opaque": 0, "extFields": upload}, b"sql92:keep = 'yes'"))
                if (response := next(frames(stack.enter_context(link.makefile("rb")).read))[1])["code"]:
                    raise StepError(f"the upload failed: {response}")
            elif kind != "unfiltered":
                bind(weir, large, group)
        bind(weir, small, "fast")

        def fast_pull():
            start = time.monotonic()
            if ids_in(served.call(Code.PULL, **pull_fields(small, "fast", 0, 0))[1]) != list(range(32)):
                raise StepError("the fast consumer did not get its messages")
            return time.monotonic() - start

        until("the first pull", fast_pull)
        threads = ThreadPoolExecutor(SLOW_CONSUMERS)
        consumers = [threads.submit(SlowConsumer(served.port, large, group, kind).consume, 2) for group in groups]
        waits = []
        while not any(consumer.done() for consumer in consumers):
            time.sleep(1)
            waits.append(fast_pull())
        expected = [[0, 1, 2] if kind == "unfiltered" else [0, 2]] * QUEUES
        if wrong := [received for consumer in consumers if (received := consumer.result()) != expected]:
            raise StepError(f"{len(wrong)} slow consumers received other messages, such as {wrong[0]}")
        # The first slow consumers take several responses each, before the last ones have asked for any.
        if sum(wait > FAST_PULL_SECONDS for wait in waits) > 1:
            raise StepError(f"the fast consumer's pulls took {[round(wait, 1) for wait in waits]} s")
        peak = check_memory(weir, BUDGET_MIB + (EMBEDDED_MIB if is_embedded else GATEWAY_MIB))
        if peak < BUDGET_MIB * 3 / 4:
            raise StepError(f"the consumers did not fill the budget: {peak} MiB")
        return f"peak {peak} MiB; a fast pull took {statistics.median(waits):.2f} s, and at most {max(waits):.1f} s"


class SlowWrites(Network):
    """A network that passes each of weir's writes to `fault`, and records those that reach the broker."""

    def __init__(self, addresses, fault):
        self.fault, self.written, self.refused, self.lock = fault, [], 0, threading.Lock()
        self.locks = collections.defaultdict(threading.Lock)
        super().__init__(addresses)

    def send(self, sink, frame):
        with self.lock:
            lock = self.locks[sink]
        # weir closes its connections when it is killed.
        with lock, contextlib.suppress(OSError):
            sink.sendall(frame)

    def copy(self, source, sink, _generation, replacements):
        def write(frame, fields):
            self.written.append((fields["b"], fields["i"]))
            self.send(sink, frame)

        def refuse(opaque):
            self.refused += 1
            self.send(source, encode({"code": SYSTEM_BUSY, "flag": 1, "opaque": opaque, "remark": "flow control"}))

        with contextlib.suppress(OSError), source.makefile("rb") as stream:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for original, header, _ in frames(stream.read):
                frame = original
                for old, new in replacements.items():
                    frame = frame.replace(old.encode(), new.encode())
                if header["code"] == SEND_V2:
                    self.fault(
                        functools.partial(write, frame, header["extFields"]),
                        functools.partial(refuse, header["opaque"]),
                    )
                else:
                    self.send(sink, frame)
            sink.shutdown(socket.SHUT_RDWR)

    def copied(self, group):
        """Returns the ids of the messages of which the broker has a copy for this group."""
        own = (text for topic, text in list(self.written) if topic == f"%RETRY%{group}" or f":{group}\2" in text)
        return {number for text in own for number in ids_in(text.encode())}


def unchanged(write, _refuse):
    write()


def late(seconds):
    """Each write takes this long, and other requests overtake it."""
    return lambda write, _refuse: threading.Timer(seconds, write).start()


def throttled(write, _refuse):
    """The broker reads one write at a time, so all other requests of the connection wait too."""
    time.sleep(1.5)
    write()


def busy():
    """The broker refuses every third write, as its flow control does."""
    count = itertools.count(1)
    return lambda write, refuse: write() if next(count) % 3 else refuse()


class ClusterWithoutReplica(processes.Cluster):
    """Its master confirms a write only when it has waited three seconds for its replica."""

    def settings(self, broker):
        return super().settings(broker) | {"brokerRole": "SYNC_MASTER", "totalReplicas": 2, "inSyncReplicas": 2}


# The kind of each stock consumer, its selector, and the number of copies of a message on which the filter fails.
CONSUMERS = {
    "push": ("push", {"type": "TAG", "expression": "*"}, 2),
    "class": ("push", {"type": "CLASS", "expression": "demo.Bound", "source": ""}, 2),
    "lite": ("lite", {"type": "TAG", "expression": "*"}, 1),
    "pop": ("pop", {"type": "TAG", "expression": "*"}, 1),
}


def slow_broker(lab, cluster, name, fault, failing, consumers=tuple(CONSUMERS), min_seconds=0):
    broker, base, driver = cluster().brokers[0], lab.claim_ports(), lab.driver()
    relays = {cluster().name_server.address: f"127.0.0.1:{base}", broker.address: f"127.0.0.1:{base + 4}"}
    network, groups = SlowWrites(relays, fault), {f"{name}-{it}": CONSUMERS[it] for it in consumers}
    broker.create_topic(name, 1)
    publish(broker, name, 0, ["yes", *[None] * failing, "no", "yes"])
    failed, accepted = list(range(1, failing + 1)), [0, failing + 2]
    weir = processes.RocketMqWeir(lab, name, [f"127.0.0.1:{base}"], ["broker.quarantine-after=2"])
    with contextlib.ExitStack() as stack:
        stack.callback(weir.kill)
        start = time.monotonic()
        for group, (kind, selector, _) in groups.items():
            bind(weir, name, group)
            if kind == "pop":
                broker.use_pop(name, group)
            fields = {"name": group, "group": group, "instance": group, "kind": kind, "topic": name, **selector}
            fields |= {"name_server": weir.name_server.address, "brokers": processes.BROKERS, "is_patient": False}
            until("the consumer to start", lambda fields=fields: driver.request("start", **fields) is None)
            stack.callback(driver.request, "stop", name=group)

        def unfinished():
            for group, (kind, _, _) in groups.items():
                # The offset of a POP group is past all that is popped.
                passed = set(failed[: max(0, broker.committed(group, name) - 1)]) if kind != "pop" else set()
                if lost := passed - network.copied(group):
                    raise AssertionError(f"the offset of {group} has passed {sorted(lost)}, which have no copies")
            return [
                group
                for group in groups
                if set(accepted) - set(map(id_of, driver.deliveries[group])) or broker.end(f"%DLQ%{group}") < failing
            ]

        until("these groups to get their messages and dead letters", unfinished, lambda rest: not rest)
        if (seconds := time.monotonic() - start) < min_seconds:
            raise StepError(f"the broker was not slow: all copies took {seconds:.0f} s")
        for group in groups:
            if (received := sorted(map(id_of, driver.deliveries[group]))) != accepted:
                raise StepError(f"{group} received {received} instead of {accepted}")
            if (dead := sorted(map(id_of, lab.dead_letters([broker], group)))) != failed:
                raise StepError(f"the dead letters of {group} are {dead} instead of {failed}")
        # A retried message whose dead letter is refused returns to the retry queue.
        returned = sum("WEIR_IN_VAIN" in text for _, text in network.written)
        written, due = len(network.written), failing * sum(copies for _, _, copies in groups.values())
        if written - returned != due or returned > network.refused:
            raise StepError(f"weir wrote {written} copies instead of {due}, of which {returned} returned a message")
        # Small messages need none of the budget.
        return f"{written} copies, none repeated, in {seconds:.0f} s; peak {check_memory(weir, GATEWAY_MIB)} MiB"


CASES = {
    "slow-consumers/embedded": functools.partial(slow_consumers, kind="unfiltered", is_embedded=True),
    "slow-consumers/embedded-binding": functools.partial(slow_consumers, kind="binding", is_embedded=True),
    **{
        f"slow-consumers/gateway-{kind}": functools.partial(slow_consumers, kind=kind)
        for kind in ("unfiltered", "binding", "class", "pop")
    },
    "slow-broker/healthy": functools.partial(slow_broker, fault=unchanged, failing=16),
    "slow-broker/replica-down": functools.partial(slow_broker, fault=unchanged, failing=16, min_seconds=16 * 3),
    "slow-broker/late": functools.partial(slow_broker, fault=late(8), failing=6),
    "slow-broker/later-than-a-pull": functools.partial(slow_broker, fault=late(35), failing=1),
    "slow-broker/throttled": functools.partial(slow_broker, fault=throttled, failing=8),
    # A popped message whose dead letter is refused returns after a minute, and those behind it with it.
    "slow-broker/busy": functools.partial(slow_broker, fault=busy(), failing=8, consumers=("push", "class", "lite")),
}


def main(lab):
    names, lock = [name for name in CASES if re.search(lab.arguments.only, f"rocketmq-{name}")], threading.Lock()

    @functools.cache
    def start_cluster(kind):
        return kind(lab, processes.NEWEST_BROKER, kind.__name__)

    def perform(name):
        def cluster():
            with lock:
                return start_cluster(ClusterWithoutReplica if name.endswith("replica-down") else processes.Cluster)

        try:
            print(f"rocketmq-{name}: {CASES[name](lab, cluster, name.replace('/', '-'))}\n", end="")
        except Exception:  # noqa: BLE001
            print(f"FAILED rocketmq-{name}: {traceback.format_exc()}", end="")
            return False
        return True

    # Slow consumers keep the machine busy and measure time, so those cases run alone. The others mostly wait.
    alone = [name for name in names if name.startswith("slow-consumers")]
    passed = sum(map(perform, alone))
    passed += sum(ThreadPoolExecutor(len(CASES)).map(perform, [name for name in names if name not in alone]))
    print(f"{passed} of {len(names)} cases passed")
    return passed == len(names)


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--only", default="", help="run the cases that match this regular expression")
processes.run(parser, main)
