"""A client on the binary protocol. The stock one cannot list by properties, or choose its connections."""

import contextlib
import itertools
import queue
import socket
import threading

import servers

from .wire import PROTOCOL_VERSION, ErrorCode, Frame, Kind, encode, field, frame, take_frames

EXCLUSIVE, INDIVIDUAL_ACK = 0, 0
RECEIVER_QUEUE = 1000


class RetriableError(servers.StepError):
    """A refusal after which a stock client would repeat its request."""


class Client:
    """One connection. A thread reads it, so that it answers pings while the caller waits for others."""

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self._socket = socket.create_connection((host, int(port)))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._writing, self._ids = threading.Lock(), itertools.count(1)
        self._frames: queue.SimpleQueue[Frame | None] = queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        self._send(Kind.CONNECT, encode({1: "bench-scale", 4: PROTOCOL_VERSION}))
        self._expect(Kind.CONNECTED)

    def list_topics(self, namespace: str, properties: dict[str, str]) -> list[str]:
        pairs = b"".join(field(6, encode({1: key, 2: value})) for key, value in properties.items())
        self._send(Kind.GET_TOPICS, encode({1: next(self._ids), 2: namespace}) + pairs)
        return [name.decode() for name in self._expect(Kind.GET_TOPICS_RESPONSE).command.strings.get(2, [])]

    def subscribe(self, topic: str, subscriptions: list[str]) -> list[int]:
        """Adds an Exclusive consumer to each subscription, all at once. Returns the consumers' ids."""
        consumers = {next(self._ids): name for name in subscriptions}
        for consumer, name in consumers.items():
            self._send(Kind.SUBSCRIBE, encode({1: topic, 2: name, 3: EXCLUSIVE, 4: consumer, 5: consumer}))
        for _ in consumers:
            self._expect(Kind.SUCCESS)
        for consumer in consumers:
            self._send(Kind.FLOW, encode({1: consumer, 2: RECEIVER_QUEUE}))
        return list(consumers)

    def receive(self) -> tuple[int, bytes]:
        """Acknowledges the next message, and returns its consumer's id and its payload."""
        message = self._expect(Kind.MESSAGE)
        consumer = message.command.numbers[1]
        self._send(Kind.ACK, encode({1: consumer, 2: INDIVIDUAL_ACK, 3: message.command.string(2)}))
        return consumer, message.payload()

    def close(self) -> None:
        # The gateway may have closed the connection first.
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._reader.join()
        self._socket.close()

    def _send(self, kind: Kind, command: bytes = b"") -> None:
        with self._writing:
            self._socket.sendall(frame(kind, command))

    def _expect(self, kind: Kind) -> Frame:
        try:
            received = self._frames.get(timeout=servers.TIMEOUT_SECONDS)
        except queue.Empty:
            raise servers.StepError(f"timed out waiting for {kind.name}") from None
        if received is None:
            raise servers.StepError(f"the connection ended before {kind.name}")
        if received.kind == Kind.ERROR:
            code, text = received.command.numbers[2], received.command.string(3).decode()
            is_retriable = code in (ErrorCode.SERVICE_NOT_READY, ErrorCode.TOO_MANY_REQUESTS)
            raise (RetriableError if is_retriable else servers.StepError)(f"error {code}: {text}")
        if received.kind != kind:
            raise servers.StepError(f"expected {kind.name}, but got a command of type {received.kind}")
        return received

    def _read(self) -> None:
        buffer = bytearray()
        # `_expect` reports the end of the connection.
        with contextlib.suppress(OSError):
            while data := self._socket.recv(1 << 16):
                buffer += data
                for received in take_frames(buffer):
                    if received.kind == Kind.PING:
                        self._send(Kind.PONG)
                    else:
                        self._frames.put(received)
        self._frames.put(None)
