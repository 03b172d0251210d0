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
from concurrent.futures import ThreadPoolExecutor

import pulsar

WORKSPACE = pathlib.Path(__file__).resolve().parents[2]
TARGET = pathlib.Path(os.getenv("CARGO_TARGET_DIR", str(WORKSPACE / "target")))
# The time that any one step may take. It allows for a busy machine.
TIMEOUT_SECONDS = int(os.getenv("WEIR_TESTS_TIMEOUT", "150"))
# Below the ephemeral range, so that no outgoing connection takes the port of a restarting server.
PORTS = itertools.count(random.randrange(10_000, 19_000))
# By default, a JVM prints its own warnings to standard output, where they would be taken for a driver's replies.
JVM = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xlog:disable", "-Xlog:all=warning:stderr"]
JVM += ["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]
# A child is killed when the thread that started it ends. This thread lasts as long as the test.
PARENT = ThreadPoolExecutor(1)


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


def spawn(command, home, **streams):
    """Starts a process that never outlives the test. By default, its output is appended to `home/log`."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("WEIR_")}
    # See tests/src/weir/home.rs.
    environment |= {"LONG_DEFAULT_DEADLINE": "1", "SHARED_CODE_CACHE": str(TARGET.absolute() / "compiled")}
    with (home / "log").open("ab") as log:
        options = {"cwd": home, "env": environment, "stdout": log, "stderr": log, **streams}
        return PARENT.submit(subprocess.Popen, ["setpriv", "--pdeathsig", "KILL", *command], **options).result()


def check_running(process, home):
    if process.poll() is not None:
        raise RuntimeError(f"the process in {home} exited:\n{(home / 'log').read_text()}")
    return True


class Weir(Server):
    """A weir process that keeps its addresses and data across restarts.

    A gateway gets a state of its own unless the settings name one. `listeners` has the keys of `[listen]`.
    """

    def __init__(self, binary, settings, plugins=(), home=None, listeners=None):
        listeners = listeners or {"pulsar": free_address(), "admin": free_address()}
        listeners = {f"rocketmq-{key}": "127.0.0.1:0" for key in ("name-server", "broker", "filter-server")} | listeners
        super().__init__(listeners["pulsar"], listeners["admin"])
        self.cleanup = contextlib.ExitStack()
        self.home = home or pathlib.Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="weir-")))
        self.log, self.config, self.own_state = self.home / "log", self.home / "weir.toml", self.home / "gateway-state"
        self.config.touch()
        (self.home / "plugins").mkdir()
        for plugin in plugins:
            shutil.copy(plugin, self.home / "plugins")
        self.settings = [*(f"listen.{key}={address}" for key, address in listeners.items()), *settings]
        keys = {setting.partition("=")[0] for setting in settings}
        if keys & {"gateway.pulsar-service-url", "gateway.rocketmq-name-servers"} and "gateway.state" not in keys:
            self.settings.append(f"gateway.state={self.own_state}")
        self.create_state(binary)
        self.start(binary)

    def create_state(self, binary):
        """Runs `weir gateway init` if the settings name a shared state."""
        if store := [f"--set={setting}" for setting in self.settings if re.match("gateway.state=.", setting)]:
            subprocess.run([binary, "gateway", "init", *store], check=True, stdout=subprocess.DEVNULL)

    def start(self, binary):
        self.spawn(binary)
        until("weir to be ready", self.is_ready)

    def spawn(self, binary):
        self.binary = os.path.abspath(binary)
        command = [self.binary, "serve", "--config=weir.toml", "--data=data", "--plugins=plugins"]
        self.process = spawn([*command, *(f"--set={setting}" for setting in self.settings)], self.home)

    def is_ready(self):
        check_running(self.process, self.home)
        self.call("GET", "/weir/v1/ready")
        return True

    def stop(self, signal):
        self.process.send_signal(signal)
        self.process.wait()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def bind(self, expression, *classes, **scope):
        filters = [{"class": "weir.Cel", "config": {"expression": expression}}, *classes]
        self.call("PUT", "/weir/v1/bindings", {**scope, "filters": filters})

    def close(self):
        self.client.shutdown()
        self.kill()
        self.cleanup.close()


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
