"""The servers, topics and consumers of one scenario, and the steps that apply to all of them at once."""

import contextlib
import dataclasses
import itertools
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

from servers import TIMEOUT_SECONDS, StepError, until

from .comparison import difference
from .consumers import CLIENTS, Consumer
from .messages import LONG_DEADLINES, MENDED, PLUGINS, Fate
from .processes import NEWEST_CLIENT, Freezer, RocketMqWeir
from .remoting import Broker, Code

# The broker and the queue of each lane in the real cluster.
LAYOUT = ((0, 0), (1, 0), (0, 1))
LANES = range(len(LAYOUT))


@dataclasses.dataclass
class Lane:
    broker: Broker
    queue: int
    # By queue offset.
    messages: list = dataclasses.field(default_factory=list)


@dataclasses.dataclass
class Topic:
    name: str
    lanes: list
    # Those on which it has been created.
    brokers: list = dataclasses.field(default_factory=list)


class Stage:
    def __init__(self, lab, cluster, scenario, cases):
        self.lab, self.cluster, self.scenario, self.cases = lab, cluster, scenario, cases
        self.name = f"{cluster.version.replace('.', '')}_{scenario.name}"
        self.servers, self.topics, self.consumers, self.producers = {"direct": cluster}, {}, {}, set()
        self.ids, self.allows_duplicates = itertools.count(), False
        self.freezers = [Freezer(cluster.name_server.port) for _ in range(scenario.freezers)]
        for freezer in self.freezers[:1]:
            freezer.is_frozen = True
        name_servers = [server.address for server in (*self.freezers, cluster.name_server)]
        if scenario.has_neighbour:
            self.start_weir("neighbour", name_servers)
        state = [f"gateway.state={lab.directory(f'{self.name}/state')}"] if scenario.has_shared_state else []
        gateway = self.start_weir("gateway", name_servers, *state)
        if not self.freezers:
            until("the gateway to find the broker", lambda: gateway.name_server.lists(cluster.brokers[0].name))

    def start_weir(self, role, name_servers, *settings):
        settings, binary = [*LONG_DEADLINES, *self.scenario.settings, *settings], self.lab.arguments.previous
        self.servers[role] = RocketMqWeir(self.lab, f"{self.name}/{role}", name_servers, settings, PLUGINS, binary)
        return self.servers[role]

    def perform(self):
        """Runs the scenario, and returns the fault of each case that has failed."""
        try:
            self.prepare()
            self.scenario.steps(self)
            self.settle()
            self.compare()
        except StepError as error:
            for consumer in self.active():
                consumer.fault = str(error)
        faults = {}
        for case in self.cases:
            own, reference = (self.consumers[it].fault for it in (case, case.reference))
            if own or reference:
                faults[case] = f"{own}; directly on RocketMQ: {reference}" if reference else own
        self.close()
        return faults

    def prepare(self):
        for route in ("direct", "gateway"):
            lanes = [Lane(self.cluster.brokers[broker], queue) for broker, queue in LAYOUT]
            self.topics[route] = Topic(f"{self.name}_{route}".ljust(self.scenario.topic_length, "x"), lanes)
        brokers = [broker for broker in self.cluster.brokers if broker.name in self.cluster.processes]
        if any(case.route == "embedded" for case in self.cases):
            brokers.append(self.start_weir("embedded", []).broker)
            self.topics["embedded"] = Topic(f"{self.name}_embedded", [Lane(brokers[-1], queue) for queue in LANES])
        for case in dict.fromkeys([*self.cases, *(case.reference for case in self.cases)]):
            reads_everything = (case.selector, case.route) == ("unfiltered", "direct")
            topic = self.topics["gateway" if reads_everything else case.route]
            self.consumers[case] = Consumer(self, case, topic, self.servers[case.route])
        for broker in brokers:
            self.create_topics(broker)
        self.each(lambda consumer: consumer.bind(consumer.selector.binding))

    def create_topics(self, broker):
        attributes = {"attributes": "+queue.type=BatchCQ"} if self.scenario.stores_batches else {}
        for topic in self.topics.values():
            if queues := sum(lane.broker is broker for lane in topic.lanes):
                broker.create_topic(topic.name, queues, **attributes)
                topic.brokers.append(broker)
        for consumer in self.active():
            if consumer.case.kind == "pop" and broker in consumer.topic.brokers:
                broker.use_pop(consumer.topic.name, consumer.group)

    def close(self):
        self.each(Consumer.stop, self.consumers.values())
        for client, instance in self.producers:
            self.lab.driver(client).request("stop-producers", instance=instance)
        for role in self.servers.keys() - {"direct"}:
            self.servers[role].kill()
        if self.scenario.has_own_cluster:
            self.cluster.close()
            return
        # A broker writes and registers all its topics whenever it gets a new one.
        for broker, consumer in itertools.product(self.cluster.brokers, self.consumers.values()):
            if consumer.case.route != "embedded" and consumer.case.kind in ("push", "orderly", "pop"):
                broker.call(Code.DELETE_TOPIC, topic=f"%RETRY%{consumer.group}")

    def active(self):
        return [consumer for consumer in self.consumers.values() if not consumer.fault]

    def each(self, action, consumers=None):
        """Applies `action`, which may return a fault. Consumers that share a client instance take turns."""
        instances = {}
        for consumer in consumers or self.active():
            instances.setdefault((consumer.driver, consumer.instance), []).append(consumer)

        def apply(members):
            for member in members:
                fault = attempt(action, member)
                member.fault = member.fault or fault

        with ThreadPoolExecutor(9) as threads:
            list(threads.map(apply, instances.values()))

    def wait(self, find_fault, interval=0.2):
        """Waits until no consumer has the fault. Those that keep it have failed, and take no further steps."""
        timeout = TIMEOUT_SECONDS + self.scenario.extra_seconds
        waiting, deadline = self.active(), time.monotonic() + timeout
        while faults := {it: fault for it in waiting if (fault := attempt(find_fault, it))}:
            if len(faults) < len(waiting):
                waiting, deadline = list(faults), time.monotonic() + timeout
            if time.monotonic() > deadline:
                for consumer, fault in faults.items():
                    consumer.fault = fault
                return
            time.sleep(interval)

    def start(self):
        self.each(Consumer.start)

    def receive(self):
        self.wait(Consumer.missing)

    def settle(self):
        self.receive()
        self.wait(Consumer.missing_dead_letters, interval=2)
        self.wait(Consumer.lag, interval=2)

    def compare(self):
        self.each(lambda it: difference(it, self.consumers[it.case.reference]) if it.case in self.cases else None)

    def mend(self, is_due):
        """Replaces the filter of each consumer as soon as it has received the messages that are due."""
        self.wait(lambda consumer: consumer.missing(is_due) or consumer.bind(MENDED))

    def produce(self, verb, route, client=NEWEST_CLIENT, **fields):
        """Repeats a producer's request until it succeeds."""
        fields |= {"instance": f"{self.name}_{route}_producer", "name_server": self.servers[route].name_server.address}
        if self.freezers and route == "gateway":
            fields["is_patient"] = False
        self.producers.add((client, fields["instance"]))
        return until(f"the {route} producer", lambda: self.lab.driver(client).request(verb, **fields), lambda _: True)

    def publish(self, templates, lanes=LANES, is_batch=True, through="direct", **options):
        """Publishes messages to each lane, and returns them. The reference topic gets only the accepted ones.

        `through` is the route of the producer of the gateway's topic.
        """
        published = []
        for lane in lanes:
            numbered = zip(templates, self.ids, strict=False)
            messages = [it.but(id=number, lane=lane, body=it.body or b"body %d" % number) for it, number in numbered]
            for route, topic in self.topics.items():
                sent = [it for it in messages if route != "direct" or it.fate is Fate.ACCEPTED]
                for batch in filter(None, [sent] if is_batch else [[it] for it in sent]):
                    self.send(through if route == "gateway" else route, topic, batch, options)
            published += messages
        return published

    def send(self, route, topic, batch, options):
        lane = topic.lanes[batch[0].lane]
        # A broker of version 4 gives every message the random key that a newer producer gives to the batch.
        if len(batch) > 1 and self.cluster.version < "5":
            options = {"client": CLIENTS[0], **options}
        if batch[0].sys_flag is None:
            queue = {"topic": topic.name, "broker": lane.broker.name, "queue": lane.queue}
            offset = self.produce("send", route, messages=[it.for_driver() for it in batch], **queue, **options)
        else:
            offset = lane.broker.send(topic.name, lane.queue, *batch)
        if offset != len(lane.messages):
            raise StepError(f"a message for offset {len(lane.messages)} on {lane.broker.name} was stored at {offset}")
        lane.messages += batch

    @contextlib.contextmanager
    def outage(self, loses_data=False):
        """Kills weir. The gateway stays down during the block; the embedded broker must be up to be published to."""
        self.allows_duplicates, gateway = True, self.servers["gateway"]
        gateway.kill()
        if embedded := self.servers.get("embedded"):
            embedded.kill()
            embedded.start(self.lab.arguments.weir)
        lost = None
        if loses_data:
            lost = (gateway.home / "data/state/name").read_text()
            shutil.rmtree(gateway.home / "data")
            if not self.scenario.has_shared_state:
                shutil.rmtree(gateway.own_state / "rocketmq")
        yield
        gateway.start(self.lab.arguments.weir)
        if lost:
            # The successor has another name, and its changes fail while the lost instance has not confirmed them.
            gateway.call("DELETE", f"/weir/v1/gateway/instances?instance={lost}")


def attempt(action, consumer):
    try:
        return action(consumer) or None
    except StepError as error:
        return str(error)
