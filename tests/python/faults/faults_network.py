"""Network faults in front of real brokers: stock consumers recover through weir, as they do directly.

Each case is named ROUTE/FAULT, and has its own network, behind which are both weir and the direct consumers. A producer
outside it publishes throughout. A consumer has recovered once it has everything up to the first message that was
published after the fault. It must receive every accepted message, and through weir no rejected one. The fault `idle`
is the healthy case: the brokers answer weir's probes, and no connection is closed.
"""

import argparse
import base64
import contextlib
import functools
import itertools
import os
import re
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

import servers
from faulty_network import Network
from servers import StepError, until
from suites.differential import clients
from suites.rocketmq_cases import processes
from suites.rocketmq_cases.consumers import id_of
from suites.rocketmq_cases.remoting import Broker, Code, Remoting

# Longer than any client, broker or weir waits for an answer.
BLACK_HOLE_SECONDS = 75
# Longer than two intervals of the probes under test, and shorter than the idle timeout of RocketMQ's clients.
IDLE_SECONDS = 45
PUBLISH_INTERVAL_SECONDS = 0.5
DIRECT = "direct"
EXPRESSION = "properties.keep == 'yes'"
CLOSED_IN_LOG = "has not answered a"
PULSAR_CLIENTS = ("java-4.2.4", "python", "go")
# The last of these still uploads its class, and so can use a filter server.
ROCKETMQ_CLIENTS = (processes.NEWEST_CLIENT, "4.9.8")


def is_accepted(number):
    return number % 2 == 0


def properties(number):
    return {"id": str(number), "keep": "yes" if is_accepted(number) else "no"}


class Shared:
    """The clusters and drivers that cases share. Each starts when it is first needed."""

    def __init__(self, lab):
        self.lab, self.started, self.lock, self.threads = lab, {}, threading.Lock(), ThreadPoolExecutor(16)

    def get(self, key, start):
        with self.lock:
            if key not in self.started:
                self.started[key] = self.threads.submit(start)
        return self.started[key].result()

    def pulsar(self):
        return self.get("pulsar", lambda: servers.Cluster(self.lab.arguments))

    def pulsar_driver(self, library):
        return self.get(library, lambda: clients.Driver(library, self.lab.arguments.target, self.pulsar().url))

    def rocketmq(self, version, name):
        return self.get(("cluster", name), lambda: processes.Cluster(self.lab, version, f"cluster-{name}"))

    def rocketmq_driver(self, version):
        return self.get(("driver", version), lambda: processes.Driver(self.lab, version, keeps_sockets=False))


class PulsarStage(contextlib.ExitStack):
    """Two gateways. The second pings clients before they would ping the broker, so they cannot notice a fault."""

    def __init__(self, shared, name):
        super().__init__()
        self.shared, self.name, self.cluster = shared, name, shared.pulsar()
        self.network = Network({address: servers.free_address() for address in self.cluster.addresses})
        self.consumers, self.is_done = {}, False

    def start(self):
        self.topic = f"persistent://{self.enter_context(self.cluster.namespace('network'))}/t"
        self.producer = self.cluster.client.create_producer(self.topic, batching_enabled=True)
        self.callback(self.producer.close)
        relays = list(self.network.addresses.values())
        settings = [f"gateway.pulsar-service-url=pulsar://{relays[0]}", f"gateway.pulsar-admin-url=http://{relays[1]}"]
        settings += [f"gateway.pulsar-allowed-brokers={relays}"]
        urls, self.gateways = {DIRECT: f"pulsar://{relays[0]}"}, []
        for route, own in {"weir": [], "weir with keep-alive 10s": ["limits.keep-alive=10s"]}.items():
            weir = self.enter_context(contextlib.closing(servers.Weir(self.shared.lab.arguments.weir, settings + own)))
            weir.bind(EXPRESSION, topic=self.topic)
            self.gateways.append(weir)
            urls[route] = weir.url
        threads = self.enter_context(ThreadPoolExecutor(len(urls) * len(PULSAR_CLIENTS)))
        self.callback(setattr, self, "is_done", True)
        for (route, url), library in itertools.product(urls.items(), PULSAR_CLIENTS):
            driver, name = self.shared.pulsar_driver(library), f"{self.name}-{len(self.consumers)}"
            driver.request("connect", f"{name}-client", url=url)
            driver.request("consume", name, client=f"{name}-client", topic=self.topic, subscription=name)
            received = []
            reading = threads.submit(self.consume, driver, name, received)
            self.consumers[route, library] = functools.partial(self.received, reading, received)

    def consume(self, driver, name, received):
        while not self.is_done:
            if message := driver.request("receive", name, within=1000, keep=name):
                received.append(int(message["payload"]))
                # Without a connection, some clients refuse it. The message then arrives again.
                with contextlib.suppress(clients.ClientError):
                    driver.request("acknowledge", name, payload=name)
        driver.request("close", f"{name}-client")

    @staticmethod
    def received(reading, received):
        if reading.done():
            raise RuntimeError("a consumer has stopped") from reading.exception()
        return list(received)

    def publish(self, numbers):
        *first, last = numbers
        for number in first:
            self.producer.send_async(b"%d" % number, None, properties=properties(number))
        self.producer.send(b"%d" % last, properties=properties(last))

    def stay_idle(self):
        time.sleep(IDLE_SECONDS)

    def is_ready(self):
        return all(weir.is_ready() for weir in self.gateways)

    def log(self):
        return "".join(weir.log.read_text() for weir in self.gateways)


class RocketmqStage(contextlib.ExitStack):
    """weir as the consumers' name server, or as a filter server that they learn of from their own."""

    def __init__(self, shared, name, version, is_filter_server=False):
        super().__init__()
        self.shared, self.name, self.is_filter_server = shared, name, is_filter_server
        # A broker gives consumers all its filter servers, so cases cannot share it.
        self.cluster = shared.rocketmq(version, name if is_filter_server else version)
        self.broker, base = self.cluster.brokers[0], shared.lab.claim_ports()
        self.name_server = f"127.0.0.1:{base}"
        self.network = Network(
            {self.cluster.name_server.address: self.name_server, self.broker.address: f"127.0.0.1:{base + 4}"}
        )
        self.consumers = {}

    def start(self):
        self.weir = processes.RocketMqWeir(self.shared.lab, self.name, [self.name_server], ["rocketmq.upload=true"])
        self.callback(self.weir.kill)
        # The broker then registers again, with its filter servers.
        self.broker.create_topic(self.name, 1)
        for client in ROCKETMQ_CLIENTS[-1:] if self.is_filter_server else ROCKETMQ_CLIENTS:
            self.subscribe(DIRECT, client, self.name_server, type="TAG", expression="*")
            if not self.is_filter_server:
                self.subscribe("weir", client, self.weir.name_server.address, type="TAG", expression="*")
        name_server = self.name_server if self.is_filter_server else self.weir.name_server.address
        by_class = {"type": "CLASS", "expression": "demo.Keep", "source": "sql92:keep = 'yes'"}
        self.subscribe("weir with a class filter", ROCKETMQ_CLIENTS[-1], name_server, **by_class)

    def subscribe(self, route, client, name_server, **selector):
        driver, group = self.shared.rocketmq_driver(client), f"{self.name}-{len(self.consumers)}"
        if route != DIRECT and selector["type"] == "TAG":
            filters = [{"class": "weir.Cel", "config": {"expression": EXPRESSION}}]
            binding = {"group": f"{self.name}@{group}", "all-consumers": True, "filters": filters}
            self.weir.call("PUT", "/weir/v1/bindings", binding)
        fields = {"name": group, "group": group, "instance": group, "kind": "push", "topic": self.name}
        fields |= {"name_server": name_server, "is_patient": False, **selector}
        until("the consumer to start", lambda: driver.request("start", **fields) is None)
        self.callback(driver.request, "stop", name=group)
        self.consumers[route, f"java-{client}"] = lambda: [id_of(it) for it in driver.deliveries[group]]

    def publish(self, numbers):
        driver, body = self.shared.rocketmq_driver(ROCKETMQ_CLIENTS[-1]), base64.b64encode(b"body").decode()
        fields = {"instance": f"{self.name}-producer", "name_server": self.cluster.name_server.address}
        fields |= {"topic": self.name, "broker": self.broker.name, "queue": 0}
        fields["messages"] = [{"body": body, "flag": 0, "properties": properties(number)} for number in numbers]
        until("the producer", lambda: driver.request("send", **fields), lambda _: True)

    def stay_idle(self):
        """Uses connections of its own, because those of stock consumers are rarely silent for long."""
        name_server = Remoting(self.weir.name_server.port)
        broker = Broker(self.broker.name, self.weir.filter_server_port)
        for wait in 0, IDLE_SECONDS:
            time.sleep(wait)
            # Otherwise they would reconnect.
            name_server.last_used = broker.last_used = time.monotonic()
            name_server.lists(broker.name)
            broker.call(Code.MAX_OFFSET, topic=self.name, queueId=0, bname=broker.name)

    def is_ready(self):
        return self.weir.is_ready()

    def log(self):
        return self.weir.log.read_text()


class Traffic:
    """The numbered messages of a stage."""

    def __init__(self, stage):
        self.stage, self.published = stage, 0

    def publish(self):
        """Publishes a rejected message and an accepted one, and returns the number of the latter."""
        self.stage.publish([self.published + 1, self.published + 2])
        self.published += 2
        return self.published

    def continue_for(self, seconds):
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            self.publish()
            time.sleep(PUBLISH_INTERVAL_SECONDS)

    def catch_up(self, keeps_publishing=False):
        """Publishes, and returns for each consumer the seconds until it has all accepted messages so far."""
        start, seconds = time.monotonic(), {}
        due = set(filter(is_accepted, range(1, self.publish() + 1)))

        def waiting():
            if keeps_publishing:
                self.publish()
            for consumer, received in self.stage.consumers.items():
                if due <= set(received()):
                    seconds.setdefault(consumer, time.monotonic() - start)
            return sorted(self.stage.consumers.keys() - seconds.keys())

        until("these consumers to receive all accepted messages", waiting, lambda rest: not rest)
        return {consumer: seconds[consumer] for consumer in self.stage.consumers}


def forgotten(stage, _traffic):
    stage.network.forget()


def black_hole(stage, traffic):
    with stage.network.black_hole():
        traffic.continue_for(BLACK_HOLE_SECONDS)


def idle(stage, _traffic):
    stage.stay_idle()
    if CLOSED_IN_LOG in stage.log():
        raise StepError("weir has closed a healthy connection")


def measure(stage, fault):
    """Returns the figures of one case."""
    traffic = Traffic(stage)
    stage.start()
    traffic.catch_up()
    traffic.continue_for(2)
    fault(stage, traffic)
    seconds = traffic.catch_up(keeps_publishing=True)
    traffic.catch_up()
    until("weir to be ready", stage.is_ready)
    repeated, routes = 0, {}
    for (route, client), received in stage.consumers.items():
        routes.setdefault(route, []).append(f"{client} {seconds[route, client]:.0f} s")
        if route != DIRECT:
            numbers = received()
            repeated += len(numbers) - len(set(numbers))
            if rejected := list(itertools.filterfalse(is_accepted, numbers)):
                raise StepError(f"{client} received the rejected messages {rejected} through {route}")
    figures = [f"{route}: {', '.join(times)}" for route, times in routes.items()]
    return "; ".join([*figures, f"{traffic.published} messages, none lost, {repeated} repeated through weir"])


FAULTS = {"forgotten": forgotten, "black-hole": black_hole, "idle": idle}
ROUTES = {
    "pulsar": (PulsarStage, FAULTS),
    "rocketmq-5-proxy": (functools.partial(RocketmqStage, version=processes.NEWEST_BROKER), FAULTS),
    "rocketmq-4-proxy": (functools.partial(RocketmqStage, version="4.9.7"), ["idle"]),
    "rocketmq-filter-server": (
        functools.partial(RocketmqStage, version="4.2.0", is_filter_server=True),
        ["forgotten", "black-hole"],
    ),
}


def main(lab):
    shared = Shared(lab)
    cases = [(route, fault) for route, (_, faults) in ROUTES.items() for fault in faults]
    cases = [case for case in cases if re.search(lab.arguments.only, "/".join(case))]

    def perform(case):
        route, fault = case
        try:
            with ROUTES[route][0](shared, f"{route}-{fault}") as stage:
                print(f"{route}/{fault}: {measure(stage, FAULTS[fault])}\n", end="")
        except Exception:  # noqa: BLE001
            print(f"FAILED {route}/{fault}: {traceback.format_exc()}", end="")
            return False
        return True

    passed = sum(ThreadPoolExecutor(lab.arguments.jobs).map(perform, cases))
    print(f"{passed} of {len(cases)} cases passed")
    return 0 < passed == len(cases)


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--only", default="", help="run the cases that match this regular expression")
parser.add_argument("--jobs", type=int, default=9, help="the number of cases that run at once")
parser.add_argument("--cluster", default=os.getenv("WEIR_TESTS_CLUSTER"), help="the line that start-cluster printed")
processes.run(parser, main)
