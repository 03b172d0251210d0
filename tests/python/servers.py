"""Servers for tests that are written in Python: the Pulsar cluster, weir processes and a TCP relay."""

import contextlib
import functools
import http.client
import itertools
import json
import os
import pathlib
import random
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import time
import urllib.parse
import uuid

import pulsar

WORKSPACE = pathlib.Path(__file__).resolve().parents[2]
TARGET = pathlib.Path(os.getenv("CARGO_TARGET_DIR", str(WORKSPACE / "target")))
CODE_CACHE = TARGET.absolute() / "compiled"
# The time that any one step may take. It allows for a busy machine.
TIMEOUT_SECONDS = int(os.getenv("WEIR_TESTS_TIMEOUT", "150"))
# Below the ephemeral range, so that no outgoing connection takes the port of a restarting server.
PORTS = itertools.count(random.randrange(10_000, 19_000))
# By default, a JVM prints its own warnings to standard output, where they would be taken for a driver's replies.
JVM = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xlog:disable", "-Xlog:all=warning:stderr"]
JVM += ["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]


class StepError(Exception):
    """A server or client reported an error, or did not finish a step in time."""


def add_arguments(parser):
    parser.add_argument("--weir", required=True, help="the binary under test")
    parser.add_argument("--target", type=pathlib.Path, default=TARGET, help="Cargo's target directory")
    parser.add_argument(
        "--cluster",
        default=os.getenv("WEIR_TESTS_CLUSTER"),
        help="the line that start-cluster printed; without it, a cluster is started",
    )


def until(description, probe, is_done=bool, seconds=TIMEOUT_SECONDS):
    """Polls `probe` until its result satisfies `is_done`. Errors are retried."""
    deadline, interval = time.monotonic() + seconds, 0.05
    while True:
        try:
            if is_done(last := probe()):
                return last
        except (OSError, StepError) as error:
            last = error
        if time.monotonic() > deadline:
            raise StepError(f"timed out waiting for {description}: {last}")
        time.sleep(interval)
        interval = min(interval * 1.5, 1)


def free_address():
    while True:
        port = next(PORTS)
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return f"127.0.0.1:{port}"


class Server:
    """A Pulsar address and an admin address. Topics are named `tenant/namespace/name`."""

    def __init__(self, address, admin):
        self.address, self.admin, self.url = address, admin, f"pulsar://{address}"
        logger = pulsar.FileLogger(pulsar.LoggerLevel.Error, os.devnull)
        self.client = pulsar.Client(self.url, logger=logger, operation_timeout_seconds=TIMEOUT_SECONDS)

    def call(self, method, path, body=None, host=None):
        with contextlib.closing(http.client.HTTPConnection(host or self.admin, timeout=TIMEOUT_SECONDS)) as link:
            link.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
            response = link.getresponse()
            text = response.read()
        if response.status == 307:
            owner = urllib.parse.urlsplit(response.headers["Location"])
            return self.call(method, f"{owner.path}?{owner.query}", body, owner.netloc)
        if response.status >= 300:
            raise StepError(f"{method} {path}: {response.status} {text[:300]}")
        return json.loads(text) if text.startswith((b"{", b"[")) else text

    def call_topic(self, method, topic, path, body=None):
        return self.call(method, f"/admin/v2/persistent/{topic}/{path}", body)

    def subscription(self, topic, name):
        return self.call_topic("GET", topic, "stats?getPreciseBacklog=true")["subscriptions"][name]

    def create_namespace(self, namespace):
        """Creates a namespace that retains acknowledged messages."""
        path = f"/admin/v2/namespaces/{namespace}"
        self.call("PUT", path)
        self.call("POST", f"{path}/retention", {"retentionTimeInMinutes": 60, "retentionSizeInMB": -1})

    def read(self, topic):
        """Returns the messages that a topic holds now."""
        with contextlib.closing(self.client.create_reader(topic, pulsar.MessageId.earliest)) as reader:
            return [reader.read_next(TIMEOUT_SECONDS * 1000) for _ in iter(reader.has_message_available, False)]


class Cluster(Server):
    """The real cluster. If this process starts it, as it does for other `settings`, it ends with this process."""

    def __init__(self, arguments, *settings):
        line = arguments.cluster
        if settings or not line:
            command = [WORKSPACE / "tests/pulsar/broker/start-cluster", arguments.target / "pulsar/broker", *settings]
            self.script = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            line = self.script.stdout.readline()
        self.addresses = line.split()[:4]
        super().__init__(*self.addresses[:2])

    @functools.cached_property
    def configuration(self):
        return self.call("GET", "/admin/v2/brokers/configuration/runtime")

    @contextlib.contextmanager
    def namespace(self, prefix):
        namespace = f"public/{prefix}-{uuid.uuid4().hex[:8]}"
        self.create_namespace(namespace)
        yield namespace
        self.call("PUT", f"/admin/v2/namespaces/{namespace}/unload")

    def gateway_settings(self, state, admin=None):
        admin = admin or self.admin
        return [
            f"gateway.pulsar-service-url={self.url}",
            f"gateway.pulsar-admin-url=http://{admin}",
            f"gateway.pulsar-allowed-brokers={json.dumps([*self.addresses, admin])}",
            f"gateway.state={state}",
        ]


def with_state(settings, directory):
    """Returns a gateway's settings, with a state of its own unless they name one."""
    has_state = any(one.startswith("gateway.state=") for one in settings)
    return list(settings) if has_state else [*settings, f"gateway.state={directory}"]


def create_state(binary, settings):
    """Runs `weir gateway init` if the settings name a shared state."""
    if store := [f"--set={setting}" for setting in settings if re.match("gateway.state=.", setting)]:
        subprocess.run([binary, "gateway", "init", *store], check=True, stdout=subprocess.DEVNULL)


class Weir(Server):
    """A weir process that keeps its addresses and data across restarts."""

    def __init__(self, binary, settings, plugins=()):
        super().__init__(free_address(), free_address())
        self.home = tempfile.TemporaryDirectory(prefix="weir-")
        self.log = pathlib.Path(self.home.name, "log")
        self.config = self.log.with_name("weir.toml")
        self.config.touch()
        self.log.with_name("plugins").mkdir()
        for plugin in plugins:
            shutil.copy(plugin, self.log.with_name("plugins"))
        if any(one.startswith("gateway.pulsar-service-url=") for one in settings):
            settings = with_state(settings, self.log.with_name("gateway-state"))
        self.settings = [f"listen.pulsar={self.address}", f"listen.admin={self.admin}", *settings]
        self.settings += [f"listen.rocketmq-{name}=127.0.0.1:0" for name in ("name-server", "broker", "filter-server")]
        create_state(binary, settings)
        self.start(binary)

    def start(self, binary):
        self.spawn(binary)
        until("weir to be ready", self.is_ready)

    def spawn(self, binary):
        """Starts the process. It is killed when the calling thread ends, so it never outlives the test."""
        self.binary = os.path.abspath(binary)
        command = [
            "setpriv",
            "--pdeathsig",
            "KILL",
            self.binary,
            "serve",
            "--config=weir.toml",
            "--data=data",
            "--plugins=plugins",
        ]
        command += [f"--set={setting}" for setting in self.settings]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("WEIR_")}
        # See tests/src/weir/home.rs.
        environment["LONG_DEFAULT_DEADLINE"] = "1"
        environment["SHARED_CODE_CACHE"] = str(CODE_CACHE)
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, cwd=self.home.name, env=environment, stdout=log, stderr=log)

    def is_ready(self):
        if self.process.poll() is not None:
            raise RuntimeError(f"weir exited:\n{self.log.read_text()}")
        self.call("GET", "/weir/v1/ready")
        return True

    def stop(self, signal):
        self.process.send_signal(signal)
        self.process.wait()

    def bind(self, expression, *classes, **scope):
        filters = [{"class": "weir.Cel", "config": {"expression": expression}}, *classes]
        self.call("PUT", "/weir/v1/bindings", {**scope, "filters": filters})

    def close(self):
        self.client.shutdown()
        self.process.kill()
        self.process.wait()
        self.home.cleanup()


class Relay:
    """A TCP relay that ends every connection with traffic while `is_down` is set, and adds `delay` seconds."""

    def __init__(self, target):
        self.target, self.is_down, self.delay = tuple(target.split(":")), False, 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            ends = self.listener.accept()[0], socket.create_connection(self.target)
            for direction in ends, ends[::-1]:
                threading.Thread(target=self.copy, args=direction, daemon=True).start()

    def copy(self, source, sink):
        # Either side may be killed.
        with contextlib.suppress(OSError):
            while (data := source.recv(65536)) and not self.is_down:
                time.sleep(self.delay)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
