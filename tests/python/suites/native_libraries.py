"""Runs the native filter of tests/sdk/rust/native through outages, crashes and changes of its files."""

import argparse
import concurrent.futures
import contextlib
import hashlib
import os
import pathlib
import resource
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import traceback

import pulsar
from differential.clients import Driver
from servers import (
    TIMEOUT_SECONDS,
    Cluster,
    StepError,
    Weir,
    add_arguments,
    free_address,
    until,
)

CLASS = "test.Lookup"
EXTENSION = f"/weir/v1/extensions/{CLASS}"
# A reader would have skipped a message after a second.
FEW_ATTEMPTS = ["broker.quarantine-after=2", "broker.withhold-initial-backoff=200ms"]


class Service:
    """Answers each id with its first letter. It never answers `wait`."""

    def __init__(self):
        self.address, self.waiting = free_address(), []
        self.start()

    def start(self):
        host, port = self.address.split(":")
        self.listener = socket.create_server((host, int(port)))
        threading.Thread(target=self.serve, args=[self.listener], daemon=True).start()

    def serve(self, listener):
        with contextlib.suppress(OSError):
            while True:
                link = listener.accept()[0]
                if (letter := link.recv(1)) == b"w":
                    self.waiting.append(link)
                else:
                    with link:
                        link.sendall(letter)

    def stop(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


def start(settings=()):
    return contextlib.closing(Weir(arguments.weir, settings, [arguments.library, arguments.sibling]))


def plugins(weir):
    return weir.log.with_name("plugins")


def drop(weir, name, content):
    (temporary := plugins(weir) / ".new").write_bytes(content)
    temporary.rename(plugins(weir) / name)


def bind(weir, topic, config=None, **options):
    step = {"class": CLASS} if config is None else {"class": CLASS, "config": config}
    weir.call("PUT", "/weir/v1/bindings", {"topic": f"persistent://{topic}", "filters": [step], **options})


def send(server, topic, *ids):
    with contextlib.closing(server.client.create_producer(topic)) as producer:
        for name in ids:
            producer.send(name.encode(), properties={"id": name})


def subscribe(weir, topic, name="s", kind=pulsar.ConsumerType.Shared):
    return weir.client.subscribe(topic, name, kind, initial_position=pulsar.InitialPosition.Earliest)


def expect(receiver, *expected):
    """Receives exactly these messages next. Only a Shared consumer's order may differ."""
    is_reader, got = isinstance(receiver, pulsar.Reader), []
    for _ in expected:
        message = (receiver.read_next if is_reader else receiver.receive)(TIMEOUT_SECONDS * 1000)
        got.append(message.data().decode())
        if not is_reader:
            receiver.acknowledge(message)
    assert got == list(expected) or (not is_reader and sorted(got) == sorted(expected)), (got, expected)


def status(weir):
    return weir.call("GET", EXTENSION)


def command(weir, verb):
    return subprocess.check_output([weir.binary, "extension", verb, CLASS, "--url", f"http://{weir.admin}"], text=True)


def failures(weir):
    return status(weir)["counts"]["broken-calls"].get("temporary", 0)


def outage_on_two_gateways():
    service = Service()
    with tempfile.TemporaryDirectory() as state, cluster.namespace("native") as namespace:
        settings, topic = cluster.gateway_settings(state), f"{namespace}/t"
        with start(settings) as a, start(settings) as b:
            a.call("PUT", f"{EXTENSION}/config", {"service": service.address})
            bind(a, topic, **{"on-failure": "discard"})
            until("the binding on both", lambda: b.call("GET", "/weir/v1/bindings"))
            receivers = [subscribe(a, topic), subscribe(b, topic, "e", pulsar.ConsumerType.Exclusive)]
            receivers += [weir.client.create_reader(topic, pulsar.MessageId.earliest) for weir in (a, b)]
            send(cluster, topic, "y1", "n2", "invalid", "y3")
            for receiver in receivers:
                expect(receiver, "y1", "y3")

            service.stop()
            send(cluster, topic, "y4", "n5", "y6")
            until("failures on both", lambda: failures(a) and failures(b))
            service.start()
            send(cluster, topic, "y7")
            for receiver in receivers:
                expect(receiver, "y4", "y6", "y7")

            a.call("PUT", f"{EXTENSION}/config", {"service": service.address, "checks": True})
            until("the configuration on both", lambda: status(b)["config"].get("checks"))
            for name in "se":
                until("the acknowledgements", lambda name=name: cluster.subscription(topic, name)["msgBacklog"] == 0)
            service.stop()
            send(cluster, topic, "y8", "n9")
            a.stop(signal.SIGKILL)
            a.start(a.binary)
            b.stop(signal.SIGTERM)
            shutil.rmtree(b.log.with_name("data"))
            b.start(b.binary)
            service.start()
            send(cluster, topic, "y10")
            for receiver in receivers:
                expect(receiver, "y8", "y10")
            until("the status", lambda: [status(weir)["status"] for weir in (a, b)] == ["active"] * 2)
            assert "started below process" in command(a, "logs")

            service.stop()
            a.stop(signal.SIGTERM)
            a.log.write_text("")
            a.start(a.binary)
            until("the warning", lambda: "this instance cannot filter with" in a.log.read_text())
            send(cluster, topic, "y11")
            service.start()
            for receiver in receivers:
                expect(receiver, "y11")


def reader_outlasts_its_attempts():
    service = Service()
    with tempfile.TemporaryDirectory() as state, cluster.namespace("native") as namespace:
        for settings, topic in ([], "public/default/t"), (cluster.gateway_settings(state), f"{namespace}/t"):
            with start([*settings, *FEW_ATTEMPTS, f'extensions."{CLASS}".temporary-errors=true']) as weir:
                bind(weir, topic, {"service": service.address, "plain": True})
                reader = weir.client.create_reader(topic, pulsar.MessageId.earliest)
                send(weir, topic, "y1")
                expect(reader, "y1")
                service.stop()
                send(weir, topic, "y2", "n3", "local")
                until("several attempts", lambda weir=weir: failures(weir) >= 5)
                service.start()
                expect(reader, "y2", "local")


def own_filter_outlasts_a_restart_during_an_outage():
    """The Go client would close its consumer permanently at a final error."""
    service, topic = Service(), "public/default/own"
    with start() as weir, contextlib.ExitStack() as stack:
        weir.call("PUT", f"{EXTENSION}/config", {"service": service.address, "checks": True})
        go = Driver("go", arguments.target, weir.url)
        stack.callback(go.process.kill)
        go.request("consume", "s", topic=topic, subscription="s", **{".weir.filter": CLASS})
        service.stop()
        weir.stop(signal.SIGTERM)
        weir.start(weir.binary)
        until("the refusal", lambda: "was refused" in str(weir.call("GET", "/weir/v1/overview")["attention"]))
        service.start()
        send(weir, topic, "n1", "y2")
        assert go.request("receive", "s", within=TIMEOUT_SECONDS * 1000)["payload"] == "y2"


def outage_during_a_trial_loses_nothing():
    service = Service()
    with start(["plugins.trial-minimum=1"]) as weir:
        for topic, checks in ("public/default/call", False), ("public/default/constructor", True):
            weir.call("PUT", f"{EXTENSION}/config", config := {"service": service.address, "checks": checks})
            bind(weir, topic)
            reader, before = weir.client.create_reader(topic, pulsar.MessageId.earliest), failures(weir)
            send(weir, topic, "y1")
            expect(reader, "y1")
            service.stop()
            send(weir, topic, "y2", "n3", "local")
            with contextlib.suppress(pulsar.Timeout):
                raise AssertionError(reader.read_next(1500).data())
            assert checks or failures(weir) > before
            service.start()
            expect(reader, "y2", "local")
            assert (status(weir)["config"], bool(status(weir)["trial"])) == (config, True)


def crash(weir, topic, name):
    """Lets a message end weir, and starts it again."""
    bind(weir, topic, **{"on-failure": "deliver"})
    subscribe(weir, topic).close()
    send(weir, topic, name)
    # The response to a subscription precedes its first evaluation, but can be lost in the crash.
    with concurrent.futures.ThreadPoolExecutor() as pool:
        consumer = pool.submit(subscribe, weir, topic)
        weir.process.wait(TIMEOUT_SECONDS)
        weir.start(weir.binary)
        return consumer.result()


def crashes_do_not_repeat():
    on_own_thread = {"thread": "SIGSEGV", "sibling": "SIGSEGV"}
    causes = {"fault": "SIGSEGV", "abort": "SIGABRT", "overflow": "SIGSEGV", "exit": "exit", **on_own_thread}
    with start() as weir:
        for name, cause in causes.items():
            topic = f"public/default/{name}"
            consumer = crash(weir, topic, name)
            state = status(weir)
            assert state["status"] == "failed", state
            assert cause in state["state"], state
            assert name in on_own_thread or f"{name}, subscription s" in state["state"], state
            assert any(CLASS in line and cause in line and "ERROR" in line for line in weir.log.read_text().split("\n"))
            send(weir, other := f"{topic}-other", "x")
            expect(subscribe(weir, other), "x")
            until("the consumer", lambda topic=topic: weir.subscription(topic, "s")["consumers"])
            assert [weir.subscription(topic, "s")[it] for it in ("msgBacklog", "msgOutCounter")] == [1, 0]
            weir.call_topic("POST", topic, "subscription/s/skip_all")
            command(weir, "activate")
            send(weir, topic, "invalid", "local")
            expect(consumer, "invalid", "local")


def crash_on_trial_is_rolled_back():
    with start() as weir:
        first, second = status(weir)["sha256"], arguments.library.read_bytes() + b"2"
        drop(weir, arguments.library.name, second)
        until("the trial", lambda: status(weir)["trial"])
        crash(weir, "public/default/t", "fault")
        state = status(weir)
        assert (state["sha256"], state["status"]) == (first, "active"), state
        assert "SIGSEGV" in state["taken-back"][0]["reason"], state


def kill_blames_no_library():
    service = Service()
    with start() as weir:
        bind(weir, topic := "public/default/t", {"service": service.address})
        consumer = subscribe(weir, topic)
        send(weir, topic, "child")
        expect(consumer, "child")
        until("the acknowledgement", lambda: weir.subscription(topic, "s")["msgBacklog"] == 0)
        weir.stop(signal.SIGTERM)
        weir.start(weir.binary)
        send(weir, topic, "wait")
        for count, how in enumerate([signal.SIGKILL, signal.SIGABRT]):
            until("the call", lambda count=count: len(service.waiting) > count)
            weir.stop(how)
            weir.start(weir.binary)
            assert status(weir)["status"] == "active"
        until("the next call", lambda: len(service.waiting) > count + 1)
        service.waiting[-1].sendall(b"y")
        expect(consumer, "wait")


def siblings_are_checked_and_never_outdated():
    def digest(path):
        return hashlib.sha256(path.read_bytes()).hexdigest()

    def refused(weir):
        return {pathlib.Path(it["path"]).name: it["reason"] for it in weir.call("GET", "/weir/v1/refused")}

    name = arguments.library.name
    with start([f'plugins.native-sha256=["{digest(arguments.library)}"]']) as weir:
        assert "librules.so: native library with sha256" in refused(weir)[name]
    with start() as weir:
        assert refused(weir) == {}
        bind(weir, topic := "public/default/t")
        consumer = subscribe(weir, topic)
        send(weir, topic, "rule")
        expect(consumer, "rule")
        until("the acknowledgement", lambda: weir.subscription(topic, "s")["msgBacklog"] == 0)
        for cache in "native", "compiled":
            shutil.rmtree(weir.log.with_name("data") / "extensions" / cache)
        drop(weir, "librules.so", arguments.other_sibling.read_bytes())
        drop(weir, name, arguments.library.read_bytes() + b"2")
        until("both reports", lambda: refused(weir), lambda it: sum("restart" in why for why in it.values()) == 2)
        assert status(weir)["sha256"] == digest(arguments.library)
        weir.stop(signal.SIGTERM)
        weir.start(weir.binary)
        assert (refused(weir), status(weir)["sha256"]) == ({}, digest(plugins(weir) / name))
        send(weir, topic, "rule", "local")
        expect(consumer, "local")


parser = argparse.ArgumentParser(description=__doc__)
add_arguments(parser)
for option in "library", "sibling", "other-sibling":
    parser.add_argument(f"--{option}", type=pathlib.Path, required=True)
parser.add_argument("--only", default="", help="a part of the names of scenarios")
arguments = parser.parse_args()
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
cluster, failed = Cluster(arguments), False
for scenario in (
    outage_on_two_gateways,
    reader_outlasts_its_attempts,
    own_filter_outlasts_a_restart_during_an_outage,
    outage_during_a_trial_loses_nothing,
    crashes_do_not_repeat,
    crash_on_trial_is_rolled_back,
    kill_blames_no_library,
    siblings_are_checked_and_never_outdated,
):
    if arguments.only in scenario.__name__:
        began = time.monotonic()
        try:
            scenario()
        except (AssertionError, StepError, pulsar.PulsarException, subprocess.SubprocessError):
            failed = True
            traceback.print_exc()
        print(f"{scenario.__name__}: {time.monotonic() - began:.0f} s", flush=True)
# The client's threads must not call into an interpreter that is shutting down.
os._exit(int(failed))
