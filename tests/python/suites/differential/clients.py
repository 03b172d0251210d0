"""The stock clients under test, and their drivers. `tests/src/stock.rs` documents the commands."""

import dataclasses
import itertools
import queue
import subprocess
import sys
import threading

from servers import JVM, TIMEOUT_SECONDS, WORKSPACE, StepError


@dataclasses.dataclass(frozen=True)
class Client:
    """A client library with its consumer options."""

    library: str
    has_index_acks: bool
    # Whether the consumer states that option in the property `weir.batch-index-ack`.
    is_declared: bool = False

    def __str__(self):
        return f"{self.library}-{'on' if self.has_index_acks else 'off'}{'-declared' * self.is_declared}"

    @property
    def language(self):
        return self.library.split("-")[0]

    def options(self):
        options = {}
        if self.has_index_acks != (self.library in ("java-4.1.1", "java-4.2.4")):
            options["batch-index"] = "yes" if self.has_index_acks else "no"
        if self.is_declared:
            options[".weir.batch-index-ack"] = str(self.has_index_acks).lower()
        return options


JAVA_4_1 = Client("java-4.1.1", True)
CLIENTS = [
    JAVA_4_1,
    Client("java-4.1.1", False, is_declared=True),
    *(Client(library, option) for option in (True, False) for library in ("python", "go", "java-4.0.9", "java-4.2.4")),
    Client("python", True, is_declared=True),
]
DEFAULTS = [client for client in CLIENTS if not client.options()]


class ClientError(StepError):
    """An error that the client library reported."""


class Driver:
    """A driver process, which many threads use at once. It ends with this process."""

    def __init__(self, library, target, url):
        built = target / "pulsar" / library
        java = [*JVM, "-Xmx512m", "-Dslf4j.internal.verbosity=ERROR"]
        others = {"python": [sys.executable, WORKSPACE / "tests/python/drivers/stock.py"], "rust": [built]}
        others |= {"go": [built.with_name("go-newest")], "go-older": [built]}
        command = others.get(library, [*java, "-cp", f"{built}/classes:{built}/*", "Client"])
        self.process = subprocess.Popen([*command, url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        # The Rust driver takes one command at a time.
        self.has_tags = library != "rust"
        self.tags, self.replies, self.lock = itertools.count(), {}, threading.Lock()
        threading.Thread(target=self.route_replies, daemon=True).start()

    def route_replies(self):
        for line in self.process.stdout:
            reply = line.rstrip("\n").split("\t")
            self.replies.pop(reply.pop(0) if self.has_tags else next(iter(self.replies))).put(reply)

    def request(self, verb, name, /, **fields):
        """Returns the fields of the reply, or None if it is `nothing`."""
        words = [verb, f"as={name}", *(f"{key.replace('_', '-')}={value}" for key, value in fields.items())]
        with self.lock:
            tag = f"@{next(self.tags)}"
            reply = self.replies[tag] = queue.SimpleQueue()
            print(*[tag] * self.has_tags, *words, sep="\t", file=self.process.stdin, flush=True)
        try:
            kind, *rest = reply.get(timeout=2 * TIMEOUT_SECONDS)
        except queue.Empty:
            raise StepError(f"{verb}: the client does not return") from None
        if kind not in ("ok", "nothing"):
            raise ClientError(f"{verb}: {kind} {' '.join(rest)}")
        return dict(word.split("=", 1) for word in rest) if kind == "ok" else None
