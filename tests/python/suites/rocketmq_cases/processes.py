"""The processes of a test: a real RocketMQ cluster, weir, and the drivers of stock clients."""

import base64
import collections
import contextlib
import itertools
import json
import os
import pathlib
import queue
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback

import servers
from servers import JVM, TIMEOUT_SECONDS, WORKSPACE, StepError, check_running, until

from .remoting import Broker, Remoting

NEWEST_BROKER = "5.5.1"
NEWEST_CLIENT = "5.4.0"
# In the order in which they join. The second one sorts first.
BROKERS = ("broker-2", "broker-10")
# Below the ports of the other tests, and those of outgoing connections.
PORT_BLOCKS = range(2000, 6600, 20)
# A server, or a driver's first consumer, loads its classes on one thread, which competes with hundreds.
START_TIMEOUT_SECONDS = 4 * TIMEOUT_SECONDS
JAVA = [*JVM, "-Xms128m", "-Xmx1g"]
JAVA += [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.nio", "sun.nio.ch", "jdk.internal.ref")]
# SQL92 needs the first. The others only let a broker run on a small, busy machine.
BROKER_SETTINGS = {
    "enablePropertyFilter": "true",
    "mappedFileSizeCommitLog": 64 << 20,
    "diskMaxUsedSpaceRatio": 95,
    "brokerFastFailureEnable": "false",
    "osPageCacheBusyTimeOutMills": 60_000,
}
# A master sends a consumer that is far behind to its replica. With the ratio 0, every consumer is.
REPLICA_READS = {"slaveReadEnable": "true", "accessMessageInMemoryMaxRatio": 0}


class Lab:
    """Owns the processes, ports and files of a test."""

    def __init__(self, arguments):
        self.arguments, self.home = arguments, pathlib.Path(tempfile.mkdtemp(prefix="weir-rocketmq-"))
        self.processes, self.claims, self.drivers, self.lock = [], [], {}, threading.Lock()

    def require(self, path, target):
        path = self.arguments.target.absolute() / path
        if not path.exists():
            raise RuntimeError(f"{path} is missing; run `make {target}`")
        return path

    def directory(self, name):
        (self.home / name).mkdir(parents=True)
        return self.home / name

    def spawn(self, command, home, **streams):
        process = servers.spawn(command, home, **streams)
        self.processes.append(process)
        return process

    def claim_ports(self):
        """Returns the first of a block of free ports. A socket below it keeps other runs out of the block."""
        for base in PORT_BLOCKS:
            with contextlib.suppress(OSError):
                self.claims.append(socket.create_server(("127.0.0.1", base)))
                for port in range(base + 1, base + PORT_BLOCKS.step):
                    socket.create_server(("127.0.0.1", port)).close()
                return base + 1
        raise RuntimeError(f"no free ports in {PORT_BLOCKS}")

    def driver(self, version=NEWEST_CLIENT):
        with self.lock:
            if version not in self.drivers:
                self.drivers[version] = Driver(self, version)
            return self.drivers[version]

    def dead_letters(self, brokers, group):
        stored = b"".join(broker.read(f"%DLQ%{group}") for broker in brokers)
        return self.driver().request("decode", stored=base64.b64encode(stored).decode()) if stored else []


def run(parser, main):
    """Runs `main(lab)`, which returns whether the test has passed, and exits. A failure keeps the logs."""
    parser.add_argument("--weir", required=True, type=os.path.abspath, help="the binary under test")
    target = os.getenv("CARGO_TARGET_DIR", str(WORKSPACE / "target"))
    parser.add_argument("--target", type=pathlib.Path, default=target, help="Cargo's target directory")
    # An idle broker wakes every millisecond. Children inherit this slack, which saves much of that CPU time.
    with contextlib.suppress(OSError):
        pathlib.Path("/proc/self/timerslack_ns").write_text("10000000")
    lab, is_passed = Lab(parser.parse_args()), False
    sys.stdout.reconfigure(line_buffering=True)
    try:
        is_passed = main(lab)
    except (Exception, KeyboardInterrupt):  # noqa: BLE001
        traceback.print_exc()
    for process in lab.processes:
        process.kill()
        process.wait()
    for directory in [lab.home] if is_passed else list(lab.home.glob("**/store")):
        shutil.rmtree(directory)
    if not is_passed:
        print(f"the logs are in {lab.home}")
    # After an error, threads may still be waiting.
    os._exit(0 if is_passed else 1)


class Cluster:
    """A name server and two brokers. Only the first broker runs at first."""

    def __init__(self, lab, version, name, has_replica=False):
        self.has_replica = has_replica
        self.lab, self.version, self.home, self.processes = lab, version, lab.directory(name), {}
        self.jars, base = lab.require(f"rocketmq/{version}", "rocketmq-matrix"), lab.claim_ports()
        self.name_server = Remoting(base)
        self.brokers = [Broker(name, base + 4 + 4 * index) for index, name in enumerate(BROKERS)]
        self.replica = Broker(BROKERS[0], base + 4 + 4 * len(BROKERS))
        self.launch("namesrv", "namesrv", {"listenPort": base})
        self.start(self.brokers[0])

    def launch(self, name, role, settings):
        home = self.home / name
        (home / "conf").mkdir(parents=True, exist_ok=True)
        # Version 4 does not start without this file.
        (home / f"conf/logback_{role}.xml").write_text('<configuration><root level="OFF"/></configuration>')
        settings = {"bindAddress": "127.0.0.1", **settings}
        (home / "conf/settings").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        (home / "log").write_text("")
        command = [*JAVA, f"-Duser.home={home}", f"-Drocketmq.home.dir={home}", "-cp", f"{self.jars}/*"]
        command += [
            "-Drocketmq.broker.diskSpaceWarningLevelRatio=0.99",
            f"org.apache.rocketmq.{role}.{role.title()}Startup",
        ]
        process = self.processes[name] = self.lab.spawn([*command, "-c", "conf/settings"], home)
        # This broker prints nothing, so only its registration shows that it has started.
        if (self.version, role) == ("4.2.0", "broker"):
            return
        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        while check_running(process, home) and "boot success" not in (home / "log").read_text():
            if time.monotonic() > deadline:
                raise StepError(f"timed out waiting for {name} to start")
            time.sleep(0.3)

    def settings(self, broker):
        settings = {"brokerName": broker.name, "listenPort": broker.port, "haListenPort": broker.port + 1}
        settings |= {"brokerIP1": "127.0.0.1", "brokerIP2": "127.0.0.1", "namesrvAddr": self.name_server.address}
        return settings | BROKER_SETTINGS | (REPLICA_READS if self.has_replica else {})

    def start_replica(self):
        self.launch("replica", "broker", self.settings(self.replica) | {"brokerId": 1, "brokerRole": "SLAVE"})

    def start(self, broker):
        self.launch(broker.name, "broker", self.settings(broker))
        until(f"{broker.name} to register", lambda: self.name_server.lists(broker.name) and broker.end("TBW102") == 0)

    def stop(self, broker):
        process = self.processes.pop(broker.name)
        process.terminate()
        process.wait(TIMEOUT_SECONDS)
        until(f"{broker.name} to unregister", lambda: not self.name_server.lists(broker.address))

    def close(self):
        for process in self.processes.values():
            process.kill()


class RocketMqWeir(servers.Weir):
    """A gateway to these name servers or, without any, the embedded broker, with the lab's ports and directory."""

    def __init__(self, lab, name, name_servers, settings, plugins=(), binary=None):
        self.lab, base = lab, lab.claim_ports()
        self.name_server, self.broker, self.filter_server_port = Remoting(base + 1), Broker("weir", base + 5), base + 8
        ports = {"admin": base, "pulsar": base + 2, "rocketmq-name-server": self.name_server.port}
        ports |= {"rocketmq-broker": self.broker.port, "rocketmq-filter-server": self.filter_server_port}
        listeners = {key: f"127.0.0.1:{port}" for key, port in ports.items()}
        gateway = [f"gateway.rocketmq-name-servers={json.dumps(name_servers)}"] if name_servers else []
        plugins = [lab.require(f"guests/{plugin}", "guests") for plugin in plugins]
        super().__init__(binary or lab.arguments.weir, [*gateway, *settings], plugins, lab.directory(name), listeners)

    def create_state(self, binary):
        """Also records that no client has outdated routes, which spares a new gateway a minute."""
        super().create_state(binary)
        if self.own_state.exists():
            records, deployment = self.own_state / "rocketmq", 1 << 30 | self.name_server.port
            records.mkdir(parents=True)
            (records / "deployment").write_text(str(deployment))
            (records / f"routes-{deployment}-{self.filter_server_port}").write_text("true")

    def spawn(self, binary):
        super().spawn(binary)
        self.lab.processes.append(self.process)


class Driver:
    """A JVM with one version of the stock client. `tests/java/differential/Driver.java` has the commands."""

    def __init__(self, lab, version, keeps_sockets=True):
        home, jars = lab.directory(f"java-{version}"), lab.require(f"java/{version}", "rocketmq-matrix")
        command = [*JAVA, f"-Duser.home={home}", "-Drocketmq.client.logLevel=WARN", "-Drocketmq.log.level=WARN"]
        # Some requests time out after a second. On a busy machine, that must not cause reconnects and so duplicates.
        command += ["-Dcom.rocketmq.remoting.client.closeSocketIfTimeout=false"] if keeps_sockets else []
        command += ["-cp", f"{lab.require('java/differential', 'java')}:{jars}/*", "Driver"]
        self.process = lab.spawn(command, home, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
        self.tags, self.replies, self.lock = itertools.count(), {}, threading.Lock()
        self.version, self.deliveries = version, collections.defaultdict(list)
        threading.Thread(target=self.route_lines, daemon=True).start()

    def route_lines(self):
        for line in map(json.loads, self.process.stdout):
            if "consumer" in line:
                self.deliveries[line.pop("consumer")].append(line)
            else:
                self.replies.pop(line["tag"]).put(line)

    def request(self, verb, **fields):
        # The default timeout of three seconds is too short for a busy machine. 4.2.0 cannot change it.
        fields.setdefault("is_patient", self.version != "4.2.0")
        with self.lock:
            tag = next(self.tags)
            replies = self.replies[tag] = queue.SimpleQueue()
            print(json.dumps({"tag": tag, "verb": verb, **fields}), file=self.process.stdin, flush=True)
        try:
            reply = replies.get(timeout=START_TIMEOUT_SECONDS if verb == "start" else TIMEOUT_SECONDS)
        except queue.Empty:
            raise StepError(f"{verb}: the client does not return") from None
        if "error" in reply:
            raise StepError(f"{verb}: {reply['error']}")
        return reply.get("result")


class Freezer:
    """A TCP relay that, while `is_frozen` is set, accepts connections and never answers, like a stopped JVM."""

    def __init__(self, port):
        self.port, self.is_frozen, self.listener = port, False, socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            ends = self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.port))
            for direction in ends, ends[::-1]:
                threading.Thread(target=self.copy, args=direction, daemon=True).start()

    def copy(self, source, sink):
        # Either side may be killed.
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if not self.is_frozen:
                    sink.sendall(data)
            if not self.is_frozen:
                sink.shutdown(socket.SHUT_RDWR)
