"""A stand-in for a Pulsar broker and its admin API, which answers at once from memory.

It lists topics, returns their properties, and delivers one stream of messages to every consumer. It has no
schemas or stored filters, and does not redeliver.
"""

import dataclasses
import json
import time
import zlib

from . import wire
from .network import Counts, Network, Peer
from .wire import Decoded, ErrorCode, Kind, encode, field

LEDGER, LOOKUP_CONNECT = 1, 1


@dataclasses.dataclass
class _Namespace:
    # The repeated field of a listing's response.
    names: bytearray = dataclasses.field(default_factory=bytearray)
    # Gateways only compare a list's hash, so it need not be Pulsar's.
    checksum: int = 0


@dataclasses.dataclass
class _Consumer:
    next_entry: int
    permits: int = 0


class StandIn(Network):
    def __init__(self) -> None:
        super().__init__()
        self.counts, self.property_requests = Counts(), 0
        self.namespaces: dict[bytes, _Namespace] = {}
        self.entries: list[bytes] = []
        self.brokers: set[Broker] = set()
        # Responses by `tenant/namespace/name`. Topics with equal properties share theirs.
        self.metadata: dict[bytes, bytes] = {}
        self._responses: dict[tuple[tuple[str, str], ...], bytes] = {}
        self.address, self.admin = self.listen(self.accept), self.listen(lambda: _Admin(self))

    def accept(self) -> Peer:
        return Broker(self)

    def put_topic(self, topic: str, properties: dict[str, str]) -> None:
        """Creates the topic `tenant/namespace/name` while no listing runs, or replaces its properties."""
        path, key = topic.encode(), tuple(properties.items())
        if key not in self._responses:
            self._responses[key] = _response("200 OK", {"ledgers": [], "properties": properties})
        is_new, self.metadata[path] = path not in self.metadata, self._responses[key]
        if is_new:
            namespace = self.namespaces.setdefault(path.rpartition(b"/")[0], _Namespace())
            namespace.names += field(2, b"persistent://" + path)
            namespace.checksum = zlib.crc32(path, namespace.checksum)

    def publish(self, payloads: list[bytes]) -> None:
        def append() -> None:
            for payload in payloads:
                metadata = encode({1: "stand-in", 2: len(self.entries), 3: int(time.time() * 1000)})
                self.entries.append(wire.entry(metadata, payload))
            for broker in self.brokers:
                broker.transport.write(b"".join(map(broker.dispatch, broker.consumers)))

        self.call(append)


class Broker(Peer):
    def __init__(self, stand_in: StandIn) -> None:
        super().__init__(stand_in)
        self.stand_in, self.buffer = stand_in, bytearray()
        self.consumers: dict[int, _Consumer] = {}
        stand_in.counts.broker_connections += 1

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        self.stand_in.brokers.discard(self)

    def data_received(self, data: bytes) -> None:
        self.buffer += data
        answers = [self._answer(kind, command) for kind, command, _ in wire.take_frames(self.buffer)]
        self.transport.write(b"".join(answers))

    def dispatch(self, consumer_id: int) -> bytes:
        """Returns the messages that a consumer has permits for."""
        consumer, frames = self.consumers[consumer_id], []
        for entry in self.stand_in.entries[consumer.next_entry :][: consumer.permits]:
            command = encode({1: consumer_id, 2: encode({1: LEDGER, 2: consumer.next_entry})})
            frames.append(wire.frame(Kind.MESSAGE, command, entry))
            consumer.next_entry += 1
            consumer.permits -= 1
        return b"".join(frames)

    def _answer(self, kind: int, command: Decoded) -> bytes:
        numbers = command.numbers
        match kind:
            case Kind.CONNECT:
                version = encode({1: "Pulsar Server4.2.4", 2: wire.PROTOCOL_VERSION, 3: 5 << 20})
                return wire.frame(Kind.CONNECTED, version)
            case Kind.PING:
                return wire.frame(Kind.PONG)
            case Kind.PONG:
                return b""
            case Kind.LOOKUP:
                owner = encode({1: f"pulsar://{self.stand_in.address}", 3: LOOKUP_CONNECT, 4: numbers[2]})
                return wire.frame(Kind.LOOKUP_RESPONSE, owner)
            case Kind.GET_TOPICS:
                return self._list(command)
            case Kind.GET_SCHEMA:
                missing = encode({1: numbers[1], 2: ErrorCode.TOPIC_NOT_FOUND, 3: "no schema"})
                return wire.frame(Kind.GET_SCHEMA_RESPONSE, missing)
            case Kind.SUBSCRIBE:
                self.stand_in.brokers.add(self)
                self.consumers[numbers[4]] = _Consumer(len(self.stand_in.entries))
                return wire.frame(Kind.SUCCESS, field(1, numbers[5]))
            case Kind.GET_LAST_MESSAGE_ID:
                last = encode({1: LEDGER, 2: len(self.stand_in.entries) - 1})
                return wire.frame(Kind.GET_LAST_MESSAGE_ID_RESPONSE, encode({1: last, 2: numbers[2]}))
            case Kind.FLOW:
                self.consumers[numbers[1]].permits += numbers[2]
                return self.dispatch(numbers[1])
            case Kind.ACK if 8 in numbers:
                return wire.frame(Kind.ACK_RESPONSE, encode({1: numbers[1], 6: numbers[8]}))
            case Kind.ACK:
                return b""
            case Kind.CLOSE_CONSUMER:
                self.consumers.pop(numbers[1], None)
                return wire.frame(Kind.SUCCESS, field(1, numbers[2]))
        # The event loop prints this, and closes the connection.
        raise NotImplementedError(f"the stand-in does not know commands of type {kind}")

    def _list(self, command: Decoded) -> bytes:
        namespace = self.stand_in.namespaces.get(command.string(2), _Namespace())
        checksum = b"%08x" % namespace.checksum
        is_changed = command.string(5) != checksum
        response = encode({1: command.numbers[1], 4: checksum, 5: is_changed})
        return wire.frame(Kind.GET_TOPICS_RESPONSE, response + namespace.names if is_changed else response)


def _response(status: str, body: object) -> bytes:
    text = json.dumps(body)
    head = f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {len(text)}"
    return f"{head}\r\n\r\n{text}".encode()


CLUSTERS = _response("200 OK", ["stand-in"])
NO_PROPERTIES = _response("200 OK", {})
NOT_FOUND = _response("404 Not Found", {"reason": "not in the stand-in"})


class _Admin(Peer):
    """HTTP/1.1 with keep-alive, for requests without a body."""

    def __init__(self, stand_in: StandIn) -> None:
        super().__init__(stand_in)
        self.stand_in, self.partial = stand_in, b""
        stand_in.counts.admin_connections += 1

    def data_received(self, data: bytes) -> None:
        *requests, self.partial = (self.partial + data).split(b"\r\n\r\n")
        for request in requests:
            self.stand_in.counts.admin_requests += 1
            self.transport.write(self._answer(request.split(b" ", 2)[1].partition(b"?")[0]))

    def _answer(self, path: bytes) -> bytes:
        parent, _, resource = path.removeprefix(b"/admin/v2/persistent/").rpartition(b"/")
        if resource == b"internal-info":
            self.stand_in.property_requests += 1
            return self.stand_in.metadata.get(parent, NOT_FOUND)
        if path == b"/admin/v2/clusters":
            return CLUSTERS
        return NO_PROPERTIES if resource == b"properties" and b"/subscription/" in parent else NOT_FOUND
