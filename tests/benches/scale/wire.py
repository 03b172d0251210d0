"""Frames of Pulsar's binary protocol. Source of all type and field numbers: Pulsar `PulsarApi.proto`."""

import enum
import struct
from collections.abc import Iterator
from typing import NamedTuple

CHECKSUM_MAGIC = b"\x0e\x01"
CRC32C_POLYNOMIAL = 0x82F63B78
PROTOCOL_VERSION = 21


class Kind(enum.IntEnum):
    """A command's type, which is also the number of the field that holds it."""

    CONNECT = 2
    CONNECTED = 3
    SUBSCRIBE = 4
    PRODUCER = 5
    SEND = 6
    SEND_RECEIPT = 7
    MESSAGE = 9
    ACK = 10
    FLOW = 11
    SUCCESS = 13
    ERROR = 14
    CLOSE_PRODUCER = 15
    CLOSE_CONSUMER = 16
    PRODUCER_SUCCESS = 17
    PING = 18
    PONG = 19
    PARTITIONED_METADATA = 21
    PARTITIONED_METADATA_RESPONSE = 22
    LOOKUP = 23
    LOOKUP_RESPONSE = 24
    GET_LAST_MESSAGE_ID = 29
    GET_LAST_MESSAGE_ID_RESPONSE = 30
    GET_TOPICS = 32
    GET_TOPICS_RESPONSE = 33
    GET_SCHEMA = 34
    GET_SCHEMA_RESPONSE = 35
    ACK_RESPONSE = 38


class ErrorCode(enum.IntEnum):
    SERVICE_NOT_READY = 6
    TOPIC_NOT_FOUND = 11
    TOO_MANY_REQUESTS = 14


def _varint(value: int) -> bytes:
    groups = [value >> shift & 0x7F for shift in range(0, value.bit_length() or 1, 7)]
    return bytes([*(group | 0x80 for group in groups[:-1]), groups[-1]])


def _read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Returns a value and the offset after it."""
    value = 0
    for index, byte in enumerate(data[offset : offset + 10]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return value, offset + index + 1
    raise ValueError("unterminated varint")


def field(number: int, value: int | str | bytes) -> bytes:
    """Encodes a Protobuf field. A message is the concatenation of its fields."""
    if isinstance(value, int):
        return _varint(number << 3) + _varint(value % (1 << 64))
    data = value.encode() if isinstance(value, str) else value
    return _varint(number << 3 | 2) + _varint(len(data)) + data


def encode(fields: dict[int, int | str | bytes]) -> bytes:
    return b"".join(field(number, value) for number, value in fields.items())


class Decoded:
    """A Protobuf message. Pulsar's commands have only varints and length-delimited fields."""

    def __init__(self, data: bytes) -> None:
        self.numbers: dict[int, int] = {}
        self.strings: dict[int, list[bytes]] = {}
        offset = 0
        while offset < len(data):
            tag, offset = _read_varint(data, offset)
            value, offset = _read_varint(data, offset)
            if tag & 7 == 0:
                self.numbers[tag >> 3] = value
            else:
                self.strings.setdefault(tag >> 3, []).append(data[offset : offset + value])
                offset += value

    def string(self, number: int) -> bytes:
        return self.strings.get(number, [b""])[0]


class Frame(NamedTuple):
    kind: int
    command: Decoded
    entry: bytes

    def payload(self) -> bytes:
        """Returns the payload of an unbatched, uncompressed MESSAGE."""
        content = self.entry[6:] if self.entry.startswith(CHECKSUM_MAGIC) else self.entry
        return content[4 + int.from_bytes(content[:4]) :]


def _sized(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def frame(kind: Kind, command: bytes = b"", entry: bytes = b"") -> bytes:
    return _sized(_sized(field(1, kind) + field(kind, command)) + entry)


def entry(metadata: bytes, payload: bytes) -> bytes:
    """Returns the part of a MESSAGE that follows its command."""
    content, checksum = _sized(metadata) + payload, 0xFFFFFFFF
    for byte in content:
        checksum ^= byte
        for _ in range(8):
            checksum = checksum >> 1 ^ CRC32C_POLYNOMIAL * (checksum & 1)
    return CHECKSUM_MAGIC + struct.pack(">I", checksum ^ 0xFFFFFFFF) + content


def messages_in(entry: bytes) -> int:
    """Returns the number of messages in an entry that has a checksum."""
    return Decoded(entry[10 : 10 + int.from_bytes(entry[6:10])]).numbers.get(11, 1)


def take_frames(buffer: bytearray, ignored: Kind | None = None) -> Iterator[Frame]:
    """Removes the complete frames from the start of a buffer."""
    while len(buffer) >= (end := 4 + int.from_bytes(buffer[:4])):
        command_end = 8 + int.from_bytes(buffer[4:8])
        base, rest = Decoded(bytes(buffer[8:command_end])), bytes(buffer[command_end:end])
        del buffer[:end]
        if base.numbers[1] != ignored:
            yield Frame(base.numbers[1], Decoded(base.string(base.numbers[1])), rest)
