"""The RocketMQ gateway's main job on real input, while its instances are killed in turn.

The flights of nycflights13 are published as JSON to two brokers, with one body in a thousand corrupted. A group has a stock
consumer on each of two gateway instances, and one of them uploads the Java source of the filter. Exactly the intact late
flights must arrive. The corrupted ones must be in the group's dead-letter topic, and the lag must reach zero. A kill may
cause duplicates, as the loss of a connection to RocketMQ does.
"""

import argparse
import base64
import itertools
import json
import math
import random
import subprocess
import zlib

from drivers.flights import delay, flights
from rocketmq_cases import processes
from rocketmq_cases.consumers import id_of
from rocketmq_cases.processes import NEWEST_BROKER, NEWEST_CLIENT, Cluster, RocketMqWeir
from rocketmq_cases.scenarios import FEW_ATTEMPTS
from servers import WORKSPACE, StepError, until

TOPIC, GROUP, CLASS = "flights", "dispatchers", "airline.LateFlights"
# Only the first uploads the source. The second gets the filter through the shared state.
CLIENTS = ("4.9.8", NEWEST_CLIENT)
QUEUES_PER_BROKER = 4
BATCH_SIZE = 200
CORRUPTIONS = [
    lambda body: body[: len(body) // 2],
    lambda body: bytes(byte ^ 0x80 for byte in body),
    lambda body: body.replace(b'"dep_delay"', b'"dep_de1ay"'),
    lambda body: json.dumps({**json.loads(body), "dep_delay": "late"}).encode(),
    lambda body: bytes(len(body)),
]


class Flights:
    """The topic, and the row and CRC of each late and each corrupted flight that has been published."""

    def __init__(self, lab, cluster):
        count, self.driver = lab.arguments.count, lab.driver()
        self.rows, self.late, self.corrupted = flights(0, count), set(), set()
        self.rows_to_corrupt = set(random.Random(1).sample(range(count), round(count / 1000)))
        self.queues = list(itertools.product(cluster.brokers, range(QUEUES_PER_BROKER)))
        self.turns = itertools.cycle(self.queues)
        self.producer = {"instance": "producer", "name_server": cluster.name_server.address, "topic": TOPIC}
        for broker in cluster.brokers:
            broker.create_topic(TOPIC, QUEUES_PER_BROKER)
        until("the route", lambda: self.driver.request("route", **self.producer) == len(self.queues))

    def message(self, row, flight):
        body = json.dumps({**flight, "dep_delay": delay(flight)}).encode()
        if row in self.rows_to_corrupt:
            body = CORRUPTIONS[len(self.corrupted) % len(CORRUPTIONS)](body)
            self.corrupted.add((row, zlib.crc32(body)))
        elif (delay(flight) or 0) > 60:
            self.late.add((row, zlib.crc32(body)))
        return {"body": base64.b64encode(body).decode(), "properties": {"id": row}}

    def publish(self, count):
        messages = itertools.starmap(self.message, itertools.islice(self.rows, count))
        while batch := list(itertools.islice(messages, BATCH_SIZE)):
            broker, queue = next(self.turns)
            self.driver.request("send", broker=broker.name, queue=queue, messages=batch, **self.producer)

    def lag(self):
        return sum(abs(broker.lag(GROUP, TOPIC, queue)) for broker, queue in self.queues)


def contents(messages):
    return {(id_of(message), message["crc"]) for message in messages}


def drain(description, remaining):
    """Waits until a count is zero. Only a lack of progress times out."""
    count = remaining()
    while count:
        count = until(description, remaining, lambda now, before=count: now < before)


def start_instances(lab, cluster):
    compiler = lab.arguments.target.absolute() / "tools/projects/java"
    subprocess.run([lab.arguments.weir, "java", "install", compiler], check=True)
    settings = [f"gateway.state={lab.directory('state')}", f"rocketmq.java-compiler={compiler}", *FEW_ATTEMPTS]
    return [RocketMqWeir(lab, f"gateway-{index}", [cluster.name_server.address], settings) for index in range(2)]


def main(lab):
    cluster = Cluster(lab, NEWEST_BROKER, "cluster")
    instances, drivers = start_instances(lab, cluster), [lab.driver(client) for client in CLIENTS]
    cluster.start(cluster.brokers[1])
    topic, source = Flights(lab, cluster), (WORKSPACE / "tests/java/filters/LateFlights.java").read_text()
    consumer = {"name": GROUP, "group": GROUP, "kind": "push", "topic": TOPIC, "type": "CLASS", "expression": CLASS}
    for instance, driver in zip(instances, drivers, strict=True):
        address = instance.name_server.address
        driver.request("start", instance=instance.home.name, name_server=address, source=source, **consumer)

    def received():
        return [message for driver in drivers for message in driver.deliveries[GROUP]]

    def is_balanced():
        return all(len(driver.request("offsets", name=GROUP)) == len(topic.queues) / 2 for driver in drivers)

    portion = math.ceil(lab.arguments.count / lab.arguments.kills / 2)
    for turn in range(lab.arguments.kills):
        instance, own = instances[turn % 2], drivers[turn % 2].deliveries[GROUP]
        until("both consumers to have queues", is_balanced)
        before = len(own)
        topic.publish(portion)
        until(f"{instance.home.name} to deliver", own.__len__, before.__lt__)
        instance.kill()
        print(f"killed {instance.home.name} with {len(topic.late - contents(received()))} late flights under way")
        topic.publish(portion)
        instance.start(instance.binary)
        drain("the late flights", lambda: len(topic.late - contents(received())))
    drain("the dead letters", lambda: len(topic.corrupted - contents(lab.dead_letters(cluster.brokers, GROUP))))
    drain("a lag of zero", lambda: topic.lag() + sum(it.lag(GROUP, f"%RETRY%{GROUP}") for it in cluster.brokers))
    letters = lab.dead_letters(cluster.brokers, GROUP)
    for name, found, expected in ("delivered", received(), topic.late), ("dead-lettered", letters, topic.corrupted):
        if wrong := contents(found) ^ expected:
            raise StepError(f"{len(wrong)} flights were wrongly {name}: {sorted(wrong)[:20]}")
        print(f"{len(expected)} flights {name}, with {len(found) - len(expected)} duplicates")
    print(f"{lab.arguments.count} flights, {lab.arguments.kills} kills, no lag")
    return True


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--count", type=int, default=336_776, help="the number of flights; all by default")
parser.add_argument("--kills", type=int, default=6)
processes.run(parser, main)
