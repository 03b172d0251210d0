"""A real Pulsar with one broker, so that one relay sees all of a gateway's traffic."""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from typing import Any

import pulsar
import servers

# Pulsar's default. The tests' configuration has a limit that a batch of 100 messages would exceed.
SETTINGS = [f"maxMessageSize={5 << 20}"]

Message = tuple[bytes, dict[str, str]]


class Standalone(servers.Server):
    address: str
    admin: str

    @classmethod
    @contextlib.contextmanager
    def run(cls) -> Iterator[Standalone]:
        target = pathlib.Path(os.getenv("CARGO_TARGET_DIR", servers.WORKSPACE / "target"))
        with tempfile.TemporaryDirectory(prefix="weir-pulsar-") as home, contextlib.ExitStack() as stack:
            shutil.copy(target / "pulsar/broker/classpath", home)
            stack.callback(_kill, pathlib.Path(home, "pid"))
            command = [f"{servers.WORKSPACE}/tests/pulsar/broker/start", home, *SETTINGS]
            broker = cls(*subprocess.check_output(command, text=True).split())
            stack.callback(broker.client.shutdown)
            yield broker

    def publisher(self, topic: str, batch_size: int = 1, compression: str | None = None) -> Publisher:
        compression = compression or ("LZ4" if batch_size > 1 else "NONE")
        producer = self.client.create_producer(
            topic,
            send_timeout_millis=servers.TIMEOUT_SECONDS * 1000,
            block_if_queue_full=True,
            compression_type=getattr(pulsar.CompressionType, compression),
            batching_enabled=batch_size > 1,
            # The client refuses 1, even without batching.
            batching_max_messages=max(batch_size, 2),
            batching_max_allowed_size_in_bytes=4 << 20,
            # Batches end by size, so that every run has the same ones.
            batching_max_publish_delay_ms=60_000,
        )
        return Publisher(producer)


class Publisher:
    """A stock producer that checks its receipts."""

    def __init__(self, producer: Any) -> None:
        self._producer = producer
        self._results: set[Any] = set()

    def send(self, messages: Iterable[Message]) -> None:
        for payload, properties in messages:
            self._producer.send_async(payload, lambda result, _: self._results.add(result), properties)

    def close(self) -> None:
        self._producer.flush()
        self._producer.close()
        assert self._results <= {pulsar.Result.Ok}, f"not all messages were published: {self._results}"


def _kill(pid_file: pathlib.Path) -> None:
    # The broker may have failed to start.
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        os.kill(int(pid_file.read_text()), signal.SIGKILL)
