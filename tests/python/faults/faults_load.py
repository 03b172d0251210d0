"""Slow peers of a Pulsar gateway: it gets slow, and nothing worse.

Each case has its own gateway in front of the real cluster, and stock clients. It checks that every accepted message
arrives once, how many copies the gateway has written, and its peak memory against the rule in docs/deployment.md.
"""

import argparse
import base64
import contextlib
import hmac
import json
import os
import pathlib
import re
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

import pulsar
import servers
from faulty_network import Network
from servers import TIMEOUT_SECONDS, StepError, until
from suites.differential.clients import Driver

MIB = 1 << 20
BASE_BYTES, BUDGET_BYTES = 80 * MIB, 64 * MIB
# The test cluster's bookie cannot store a chunk of the default size.
MAX_MESSAGE_BYTES = 4 * MIB
SLOW_CONSUMERS, SLOW_SECONDS = 60, 20
EXPRESSION = "payload.n >= 0"
QUIET = pulsar.FileLogger(pulsar.LoggerLevel.Error, os.devnull)


class Stage(contextlib.ExitStack):
    """A namespace of the cluster, and a gateway that filters all its topics."""

    def __init__(self, cluster, arguments):
        super().__init__()
        self.cluster, self.arguments = cluster, arguments
        self.namespace = self.enter_context(cluster.namespace("load"))

    def start(self, *settings):
        settings = [*self.cluster.gateway_settings("")[:-1], *settings]
        settings.append(f"limits.total-pending-deliveries={BUDGET_BYTES // MIB}MiB")
        self.weir = self.enter_context(contextlib.closing(servers.Weir(self.arguments.weir, settings)))

    def publish(self, name, numbers, size, batch=0):
        """Fills a topic and binds the filter to it. A negative number is rejected, and the filter fails on None."""
        topic = f"persistent://{self.namespace}/{name}"
        options = {"batching_max_messages": batch, "batching_max_publish_delay_ms": 1000} if batch else {}
        options["chunking_enabled"] = size > MAX_MESSAGE_BYTES
        producer = self.cluster.client.create_producer(topic, batching_enabled=bool(batch), **options)
        for count, number in enumerate(numbers, 1):
            text = json.dumps({"n": number, "text": "x" * size})
            producer.send_async((text if number is not None else text[1:]).encode(), None)
            # The client's queue and the broker's buffers are not larger.
            if count % 1000 == 0 or size > MIB:
                producer.flush()
        producer.flush()
        producer.close()
        self.weir.bind(EXPRESSION, topic=topic)
        return topic

    def subscribe(self, url, topic, name):
        client = pulsar.Client(url, logger=QUIET, operation_timeout_seconds=TIMEOUT_SECONDS)
        self.callback(client.shutdown)
        return client.subscribe(topic, name, initial_position=pulsar.InitialPosition.Earliest)

    def limit_publishing(self, messages=-1, size=-1):
        limit = {"publishThrottlingRateInMsg": messages, "publishThrottlingRateInByte": size}
        self.cluster.call("POST", f"/admin/v2/namespaces/{self.namespace}/publishRate", limit)

    def stored(self, topic):
        return self.cluster.call_topic("GET", topic.split("//")[1], "stats")["msgInCounter"]

    def check_memory(self, connections, entry_bytes):
        status = pathlib.Path(f"/proc/{self.weir.process.pid}/status").read_text()
        # An unoptimized binary alone exceeds the rule's base, so mapped files do not count.
        peak, files = (int(re.search(rf"{field}:\s*(\d+)", status)[1]) << 10 for field in ("VmHWM", "RssFile"))
        peak -= files
        rule = BASE_BYTES + BUDGET_BYTES + connections * max(3 * entry_bytes, MIB)
        figure = f"a peak of {peak // MIB} MiB, where the rule gives {rule // MIB}"
        if peak > rule:
            raise StepError(figure)
        return figure


def consume(consumer, numbers):
    """Expects the accepted messages, once and in order, and returns the seconds that they took."""
    start = time.monotonic()
    for expected in (number for number in numbers if number is not None and number >= 0):
        message = consumer.receive(TIMEOUT_SECONDS * 1000)
        if (number := json.loads(message.data())["n"]) != expected:
            raise StepError(f"received {number} instead of {expected}")
        consumer.acknowledge(message)
    return time.monotonic() - start


def slow_consumers(stage, url, numbers, release, **form):
    """Lets many consumers lag beside a fast one. After `release`, they must get everything."""
    small = range(100_000)
    topic, other = stage.publish("slow", numbers, **form), stage.publish("fast", small, 100, batch=100)
    consume(stage.subscribe(stage.weir.url, other, "warm-up"), small)
    alone = consume(stage.subscribe(stage.weir.url, other, "alone"), small)
    consumers = [stage.subscribe(url, topic, f"s{index}") for index in range(SLOW_CONSUMERS)]
    time.sleep(SLOW_SECONDS)
    status = stage.weir.call("GET", "/weir/v1/gateway")
    if not status["held-bytes"] + status["buffered-bytes"]:
        raise StepError("the status says that nothing is held")
    beside = consume(stage.subscribe(stage.weir.url, other, "beside"), small)
    memory = stage.check_memory(SLOW_CONSUMERS, form["size"] * form.get("batch", 1))
    release()
    for consumer in consumers:
        consume(consumer, numbers)
    held = f"{status['held-bytes'] // MIB} MiB held and {status['buffered-bytes'] // MIB} buffered"
    return f"{memory}; {held}; a fast consumer took {beside / alone:.1f} times as long beside them"


def slow_links(stage):
    stage.start()
    address = servers.free_address()
    network = Network({stage.weir.address: address})
    network.bytes_per_second = 200_000
    numbers = [number if number % 5 else -1 for number in range(20)]

    def release():
        network.bytes_per_second = None

    return slow_consumers(stage, f"pulsar://{address}", numbers, release, size=1_000_000)


def slow_applications(stage):
    """The broker sends a batch for each permit, which is far more than these consumers have asked for."""
    stage.start()
    return slow_consumers(stage, stage.weir.url, range(6000), lambda: None, size=1000, batch=100)


def quarantine(stage, count, size, slow_down):
    numbers = [None if number % 2 else number for number in range(2 * count + 1)]
    topic = stage.publish("t", numbers, size, batch=1000 if size < 100 else 0)
    slow_down()
    seconds = consume(stage.subscribe(stage.weir.url, topic, "s"), numbers)
    until("an empty backlog", lambda: not stage.cluster.subscription(topic.split("//")[1], "s")["msgBacklog"])
    if (letters := stage.stored(f"{topic}-s-WEIR-DLQ")) != count * (size // MAX_MESSAGE_BYTES + 1):
        raise StepError(f"{letters} dead letters for {count} bad messages")
    return f"{count} dead letters in {seconds:.0f} s, none repeated; {stage.check_memory(1, size)}"


def message_limit(stage):
    stage.start()
    return quarantine(stage, 300, 10, lambda: stage.limit_publishing(messages=10))


def byte_limit(stage):
    stage.start()
    return quarantine(stage, 60, 100_000, lambda: stage.limit_publishing(size=100_000))


def chunks_under_a_limit(stage):
    """After each chunk, the broker reads nothing for 28 seconds. Meanwhile, the consumer is over its memory limit."""
    stage.start()
    return quarantine(stage, 2, 11_000_000, lambda: stage.limit_publishing(size=150_000))


def slow_confirmations(stage):
    """The link to the brokers is slow, so that a group of dead letters takes longer than one receipt may."""
    network = Network({address: servers.free_address() for address in stage.cluster.addresses})
    relays = list(network.addresses.values())
    stage.start(
        f"gateway.pulsar-service-url=pulsar://{relays[0]}",
        f"gateway.pulsar-admin-url=http://{relays[1]}",
        f"gateway.pulsar-allowed-brokers={relays}",
    )
    # A backlog that takes a minute would delay a PONG so long that the client reconnects, and repeats a letter.
    return quarantine(stage, 24, 100_000, lambda: setattr(network, "bytes_per_second", 100_000))


def throttled_producer(stage):
    """The answer to the gateway's challenge waits behind sends for about 20 seconds."""
    files, secret = pathlib.Path(stage.enter_context(tempfile.TemporaryDirectory())), os.urandom(32)
    (files / "key").write_bytes(secret)
    stage.limit_publishing(size=2_000_000)
    stage.start(f"auth.token-secret-key={files / 'key'}")

    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    def write_token(**claims):
        signed = encode(b'{"alg":"HS256"}') + b"." + encode(json.dumps({"sub": "app", **claims}).encode())
        (files / "token").write_bytes(signed + b"." + encode(hmac.digest(secret, signed, "sha256")))

    # The C++ client, and so Python's, can write its answer into the middle of a waiting send.
    os.environ["LOGIN_TOKEN_FILE"] = str(files / "token")
    write_token(exp=(expiry := int(time.time()) + 30))
    driver = Driver("java-4.2.4", stage.arguments.target, stage.weir.url)
    stage.callback(driver.process.kill)
    topic, count = f"persistent://{stage.namespace}/t", 220
    driver.request("produce", "p", topic=topic)
    write_token()
    time.sleep(expiry - time.time() - 2)
    connections = stage.weir.log.read_text().count("connected")
    for copies in count - 1, 1:
        driver.request("send", "p", payload="x" * 200_000, copies=copies)
        driver.request("flush", "p")
    if stage.weir.log.read_text().count("connected") != connections:
        raise StepError(f"the producer has reconnected:\n{stage.weir.log.read_text()}")
    if (stored := stage.stored(topic)) != count:
        raise StepError(f"{stored} messages were stored instead of {count}")
    return f"{count} messages, none repeated; {stage.check_memory(1, 200_000)}"


def main(arguments):
    settings = f"maxMessageSize={MAX_MESSAGE_BYTES}", "authenticationEnabled=false", "authorizationEnabled=false"
    cluster = servers.Cluster(arguments, *settings)

    def perform(case):
        name = f"pulsar/{case.__name__.replace('_', '-')}"
        if not re.search(arguments.only, name):
            return True
        try:
            with Stage(cluster, arguments) as stage:
                print(f"{name}: {case(stage)}\n", end="", flush=True)
        except Exception:  # noqa: BLE001
            print(f"FAILED {name}: {traceback.format_exc()}", end="", flush=True)
            return False
        return True

    # The first two compare rates, so they run alone.
    results = [perform(slow_links), perform(slow_applications)]
    waiting = [message_limit, byte_limit, chunks_under_a_limit, slow_confirmations, throttled_producer]
    results += ThreadPoolExecutor(len(waiting)).map(perform, waiting)
    return all(results)


parser = argparse.ArgumentParser(description=__doc__)
servers.add_arguments(parser)
parser.add_argument("--only", default="", help="run the cases that match this regular expression")
sys.exit(not main(parser.parse_args()))
