"""Temporary faults under the clients that give up soonest: a running Go or Rust consumer outlasts each of them.

A case is named by its fault. It has an Exclusive consumer of each client, with default options, on each route. The route
`pulsar` is the control, without weir. Through weir, no consumer may report an error, and each must receive exactly the
accepted messages. A control that ends is only reported: the Rust client waits for a plain broker for about 40 seconds,
which a restart can exceed on a busy machine.
"""

import argparse
import contextlib
import os
import pathlib
import re
import signal
import tempfile
import threading
import time
import traceback

import servers
from faulty_network import Network
from servers import StepError, until
from suites.differential.clients import ClientError, Driver

LIBRARIES = ("go", "rust")
CONTROL = "pulsar"
# Longer than either client waits for the answer to its CONNECT.
OUTAGE_SECONDS = 15
PUBLISH_INTERVAL_SECONDS = 0.02


class Consumer:
    """A client process, whose consumer receives and acknowledges until it reports an error."""

    def __init__(self, driver, topic, name):
        self.driver, self.name, self.received, self.error = driver, name, set(), None
        driver.request("consume", name, topic=topic, subscription=name)
        threading.Thread(target=self.consume, daemon=True).start()

    def consume(self):
        try:
            while True:
                if message := self.driver.request("receive", self.name, within=1000):
                    self.received.add(message["payload"])
                    # Without a connection, a client may refuse it. The message then arrives again.
                    with contextlib.suppress(ClientError):
                        self.driver.request("acknowledge", self.name, payload=message["payload"])
        except (StepError, OSError) as error:
            self.error = error

    @property
    def is_control(self):
        return self.name.startswith(CONTROL)

    def is_done(self, payloads):
        """Returns whether it has received these, or is a control that has ended."""
        if self.error and not self.is_control:
            raise RuntimeError(f"{self.name} has ended: {self.error}")
        return bool(self.error) or payloads <= self.received


class Stage(contextlib.ExitStack):
    """A topic on the cluster's second broker and on an embedded broker, and the routes to them."""

    def __init__(self, arguments, cluster):
        super().__init__()
        self.arguments, self.cluster = arguments, cluster
        self.consumers, self.accepted, self.network = [], set(), None

    def start(self, has_network):
        self.topic = f"{self.enter_context(self.cluster.namespace('clients'))}/t"
        self.move_to_second_broker()
        volume = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()), "volume")
        volume.mkdir()
        self.state = volume.with_name("state")
        self.state.symlink_to(volume)
        self.gateway = self.start_weir([*self.cluster.gateway_settings(self.state), "gateway.state-max-outage=10s"])
        self.embedded = self.start_weir([])
        self.embedded.create_namespace(self.topic.removesuffix("/t"))
        self.producers = [server.client.create_producer(self.topic) for server in (self.cluster, self.embedded)]
        self.callback(self.producers[0].close)
        routes = {CONTROL: self.cluster.address, "gateway": self.gateway.address, "embedded": self.embedded.address}
        if has_network:
            addresses = [*routes.values(), self.cluster.addresses[2]]
            self.network = Network({address: servers.free_address() for address in addresses})
            routes = {route: self.network.addresses[address] for route, address in routes.items()}
        for weir in self.gateway, self.embedded:
            weir.bind("properties.keep == 'yes'", topic=self.topic)
        for route, address in routes.items():
            for library in LIBRARIES:
                driver = Driver(library, self.arguments.target, f"pulsar://{address}")
                self.callback(driver.process.kill)
                self.consumers.append(Consumer(driver, f"persistent://{self.topic}", f"{route}-{library}"))

    def start_weir(self, settings):
        return self.enter_context(contextlib.closing(servers.Weir(self.arguments.weir, settings)))

    def move_to_second_broker(self):
        lookup, second = f"/lookup/v2/topic/persistent/{self.topic}", self.cluster.addresses[3]
        bundle = self.cluster.call("GET", f"{lookup}/bundle").decode()
        unload = f"/admin/v2/namespaces/{self.topic.removesuffix('/t')}/{bundle}/unload?destinationBroker={second}"

        def is_moved():
            if second in self.cluster.call("GET", lookup)["httpUrl"]:
                return True
            self.cluster.call("PUT", unload)
            return False

        until("the topic to move", is_moved)

    def publish(self, payload, keep):
        for producer in self.producers:
            producer.send(payload.encode(), properties={"keep": keep})

    def catch_up(self):
        """Publishes an accepted message, and rejected ones until every consumer has it. Returns the seconds of each."""
        start, seconds, payload = time.monotonic(), {}, str(len(self.accepted))
        self.accepted.add(payload)
        self.publish(payload, "yes")
        while waiting := [consumer for consumer in self.consumers if consumer.name not in seconds]:
            elapsed = time.monotonic() - start
            if elapsed > servers.TIMEOUT_SECONDS:
                raise StepError(f"these consumers are not back: {[consumer.name for consumer in waiting]}")
            seconds |= {consumer.name: elapsed for consumer in waiting if consumer.is_done(self.accepted)}
            # A gateway acknowledges these itself, also on a dead client's connection.
            self.publish("rejected", "no")
            time.sleep(PUBLISH_INTERVAL_SECONDS)
        return seconds

    def command_cluster(self, line):
        print(line, file=self.cluster.script.stdin, flush=True)
        if (reply := self.cluster.script.stdout.readline().strip()) != "ok":
            raise StepError(f"{line}: {reply}")


def lost_connection(stage):
    """As after the failover of a load balancer, only the clients learn of it."""
    stage.network.forget()
    stage.network.disconnect()


def broker_restart(stage):
    stage.command_cluster("kill 1")
    stage.embedded.stop(signal.SIGKILL)
    stage.embedded.start(stage.embedded.binary)
    stage.command_cluster("start 1")


def gateway_restart(stage):
    stage.gateway.stop(signal.SIGKILL)
    stage.gateway.start(stage.gateway.binary)


def state_outage(stage):
    """The clients reconnect while the gateway has been cut off for longer than it allows."""

    def is_refusing():
        with contextlib.suppress(StepError):
            return not stage.gateway.is_ready()
        return True

    volume = stage.state.readlink()
    stage.state.unlink()
    until("the gateway to notice the outage", is_refusing)
    stage.network.disconnect()
    time.sleep(OUTAGE_SECONDS)
    stage.state.symlink_to(volume)


# Each fault, and whether it needs a network. That would accept connections for a server that is down.
FAULTS = {
    "lost-connection": (lost_connection, True),
    "state-outage": (state_outage, True),
    "gateway-restart": (gateway_restart, False),
    "broker-restart": (broker_restart, False),
}


def measure(stage, fault, has_network):
    stage.start(has_network)
    stage.catch_up()
    fault(stage)
    seconds = stage.catch_up()
    stage.catch_up()
    for consumer in stage.consumers:
        if "rejected" in consumer.received and not consumer.is_control:
            raise StepError(f"{consumer.name} received a rejected message")
    return ", ".join(f"{it.name} ENDED" if it.error else f"{it.name} {seconds[it.name]:.0f} s" for it in stage.consumers)


def main(arguments):
    cases = {f"clients/{name}": case for name, case in FAULTS.items() if re.search(arguments.only, f"clients/{name}")}
    # A broker is killed, so the cluster cannot be a shared one.
    arguments.cluster = None
    cluster, passed = servers.Cluster(arguments) if cases else None, 0
    for name, case in cases.items():
        try:
            with Stage(arguments, cluster) as stage:
                print(f"{name}: {measure(stage, *case)}", flush=True)
            passed += 1
        except Exception:  # noqa: BLE001
            print(f"FAILED {name}: {traceback.format_exc()}", end="", flush=True)
    print(f"{passed} of {len(cases)} cases passed", flush=True)
    return passed == len(cases)


parser = argparse.ArgumentParser(description=__doc__)
servers.add_arguments(parser)
parser.add_argument("--only", default="", help="run the cases that match this regular expression")
# After an error, threads may still be waiting.
os._exit(0 if main(parser.parse_args()) else 1)
