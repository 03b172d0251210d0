"""A broker that replays what a stock producer has sent, and a consumer that only counts.

Both take so little CPU time that they do not hide the cost of what runs between them.
"""

import bisect
import itertools
import socket
import struct

import servers

from . import wire
from .client import EXCLUSIVE, INDIVIDUAL_ACK, RECEIVER_QUEUE
from .network import Peer
from .stand_in import LEDGER, Broker, StandIn
from .wire import Frame, Kind, encode, field

CONSUMER = 1
SCHEMA_VERSION = bytes(8)

# Looking it up in the enum would take longer than counting the message.
MESSAGE = int(Kind.MESSAGE)

# Source: Pulsar's `dispatcherMaxReadBatchSize`.
ENTRIES_PER_WRITE = 100

# A frame's size, its command's size and its type. In a MESSAGE, the length of the id follows.
FRAME_START = struct.Struct(">IIxB")
ID_LENGTH_AT = 15


class Backlog:
    """MESSAGE frames, with the bytes and the messages that precede each."""

    def __init__(self, entries: list[bytes], repeats: int) -> None:
        prefix, ledger = field(1, CONSUMER), field(1, LEDGER)
        frames = [
            wire.frame(Kind.MESSAGE, prefix + field(2, ledger + field(2, number)), entry)
            for number, entry in enumerate(entries * repeats)
        ]
        self.entries, self.frames = len(frames), memoryview(b"".join(frames))
        self.offsets = [0, *itertools.accumulate(map(len, frames))]
        self.messages = [0, *itertools.accumulate([wire.messages_in(entry) for entry in entries] * repeats)]


class Replayer(StandIn):
    """Records the entries of producers, and gives each consumer the whole `backlog`."""

    def __init__(self) -> None:
        super().__init__()
        self.backlog = Backlog([], 0)
        # The type and the definition of a topic's only schema, by its full name.
        self.schemas: dict[bytes, tuple[int, str]] = {}

    def accept(self) -> Peer:
        return _Connection(self)


class _Connection(Broker):
    def __init__(self, replayer: Replayer) -> None:
        super().__init__(replayer)
        self.backlog, self.permits, self.sent = replayer.backlog, 0, 0
        self.schemas = replayer.schemas

    def data_received(self, data: bytes) -> None:
        self.buffer += data
        self.transport.write(b"".join(map(self._respond, wire.take_frames(self.buffer, ignored=Kind.ACK))))
        end = min(bisect.bisect_left(self.backlog.messages, self.permits), self.backlog.entries)
        while self.sent < end:
            start = self.backlog.offsets[self.sent]
            self.sent = min(self.sent + ENTRIES_PER_WRITE, end)
            self.transport.write(self.backlog.frames[start : self.backlog.offsets[self.sent]])

    def _respond(self, request: Frame) -> bytes:
        numbers = request.command.numbers
        match request.kind:
            case Kind.FLOW:
                self.permits += numbers[2]
                return b""
            case Kind.GET_LAST_MESSAGE_ID:
                last = encode({1: LEDGER, 2: self.backlog.entries - 1})
                return wire.frame(Kind.GET_LAST_MESSAGE_ID_RESPONSE, encode({1: last, 2: numbers[2]}))
            case Kind.PARTITIONED_METADATA:
                return wire.frame(Kind.PARTITIONED_METADATA_RESPONSE, encode({1: 0, 2: numbers[2], 3: 0}))
            case Kind.PRODUCER:
                version = field(4, SCHEMA_VERSION) if request.command.string(1) in self.schemas else b""
                return wire.frame(
                    Kind.PRODUCER_SUCCESS, encode({1: numbers[3], 2: "standalone-0-1"}) + version
                )
            case Kind.GET_SCHEMA if schema := self.schemas.get(request.command.string(2)):
                found = encode(
                    {1: numbers[1], 4: encode({1: "s", 3: schema[1], 4: schema[0]}), 5: SCHEMA_VERSION}
                )
                return wire.frame(Kind.GET_SCHEMA_RESPONSE, found)
            case Kind.SEND:
                stored = encode({1: LEDGER, 2: len(self.stand_in.entries)})
                self.stand_in.entries.append(request.entry)
                return wire.frame(Kind.SEND_RECEIPT, encode({1: numbers[1], 2: numbers[2], 3: stored}))
            case Kind.CLOSE_PRODUCER:
                return wire.frame(Kind.SUCCESS, field(1, numbers[2]))
        return self._answer(request.kind, request.command)


def count(address: str, topic: str, expected: int, is_batched: bool) -> None:
    """Receives exactly so many messages. Like a stock client, it groups acknowledgements and permits."""
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), servers.TIMEOUT_SECONDS) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(wire.frame(Kind.CONNECT, encode({1: "bench-replay", 4: wire.PROTOCOL_VERSION})))
        data, ids, received, returned = b"", [b""], 0, 0
        while received < expected:
            more = connection.recv(1 << 18)
            if not more:
                raise servers.StepError(f"the connection ended after {received} messages")
            data, at = data + more, 0
            while at + FRAME_START.size <= len(data):
                size, command_size, kind = FRAME_START.unpack_from(data, at)
                end = at + 4 + size
                if end > len(data):
                    break
                if kind == MESSAGE:
                    ids.append(data[at + ID_LENGTH_AT : at + ID_LENGTH_AT + 1 + data[at + ID_LENGTH_AT]])
                    received += wire.messages_in(data[at + 8 + command_size : end]) if is_batched else 1
                else:
                    connection.sendall(_react(kind, topic, data[at:end]))
                at = end
            data = data[at:]
            if received - returned >= RECEIVER_QUEUE // 2:
                # The separator is the key of the field with the ids.
                ack = wire.frame(Kind.ACK, encode({1: CONSUMER, 2: INDIVIDUAL_ACK}) + b"\x1a".join(ids))
                connection.sendall(ack + wire.frame(Kind.FLOW, encode({1: CONSUMER, 2: received - returned})))
                ids, returned = [b""], received
    if received != expected:
        raise servers.StepError(f"received {received} messages instead of {expected}")


def _react(kind: int, topic: str, frame: bytes) -> bytes:
    match kind:
        case Kind.CONNECTED:
            return wire.frame(Kind.SUBSCRIBE, encode({1: topic, 2: "s", 3: EXCLUSIVE, 4: CONSUMER, 5: 1}))
        case Kind.SUCCESS:
            return wire.frame(Kind.FLOW, encode({1: CONSUMER, 2: RECEIVER_QUEUE}))
        case Kind.PING:
            return wire.frame(Kind.PONG)
    raise servers.StepError(f"received an unexpected frame: {frame!r}")
