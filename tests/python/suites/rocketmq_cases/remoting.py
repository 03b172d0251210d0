"""Raw RocketMQ requests, to administer and inspect brokers."""

import enum
import json
import socket
import struct
import threading
import time

from servers import TIMEOUT_SECONDS, StepError

CLIENT_VERSION = 409  # 4.9.8
QUERY_NOT_FOUND = 22
PULL_HAS_SUBSCRIPTION = 4
# Servers close idle connections after two minutes.
MAX_IDLE_SECONDS = 30


class Code(enum.IntEnum):
    SEND = 10
    PULL = 11
    QUERY_OFFSET = 14
    CREATE_TOPIC = 17
    MAX_OFFSET = 30
    CLUSTER_INFO = 106
    DELETE_TOPIC = 215
    RESET_OFFSET = 222
    SET_REQUEST_MODE = 401


class Remoting:
    """A connection that is opened on demand, and again after an error."""

    def __init__(self, port):
        self.port, self.address = port, f"127.0.0.1:{port}"
        self.stream, self.last_used, self.lock = None, 0, threading.Lock()

    def call(self, code, body=b"", also=(), **fields):
        """Returns the fields and body of the response. `also` lists response codes that are not errors."""
        fields = {name: value if isinstance(value, str) else json.dumps(value) for name, value in fields.items()}
        request = {"code": code, "flag": 0, "opaque": 1, "language": "JAVA", "version": CLIENT_VERSION}
        head = json.dumps({**request, "extFields": fields}).encode()
        with self.lock:
            try:
                header, body = self.exchange(struct.pack(">II", 4 + len(head) + len(body), len(head)) + head + body)
            except (OSError, struct.error) as error:
                self.stream = None
                raise StepError(f"{code.name} at {self.address}: {error}") from error
        if header["code"] not in (0, *also):
            raise StepError(f"{code.name} at {self.address}: code {header['code']}: {header.get('remark')}")
        return header.get("extFields", {}), body

    def exchange(self, frame):
        if self.stream is None or time.monotonic() - self.last_used > MAX_IDLE_SECONDS:
            with socket.create_connection(("127.0.0.1", self.port), TIMEOUT_SECONDS) as link:
                self.stream = link.makefile("rwb")
        self.last_used = time.monotonic()
        self.stream.write(frame)
        self.stream.flush()
        size, head_size = struct.unpack(">II", self.stream.read(8))
        return json.loads(self.stream.read(head_size)), self.stream.read(size - 4 - head_size)

    def lists(self, broker):
        """Returns whether this name server knows the broker of that name or address."""
        return f'"{broker}"'.encode() in self.call(Code.CLUSTER_INFO)[1]


class Broker(Remoting):
    def __init__(self, name, port):
        super().__init__(port)
        self.name = name

    def create_topic(self, topic, queues, **fields):
        fields |= {"defaultTopic": "TBW102", "perm": 6, "topicFilterType": "SINGLE_TAG", "order": False}
        self.call(Code.CREATE_TOPIC, topic=topic, readQueueNums=queues, writeQueueNums=queues, **fields)

    def use_pop(self, topic, group):
        mode = {"topic": topic, "consumerGroup": group, "mode": "POP", "popShareQueueNum": 0}
        self.call(Code.SET_REQUEST_MODE, json.dumps(mode).encode())

    def end(self, topic, queue=0):
        return int(self.call(Code.MAX_OFFSET, topic=topic, queueId=queue)[0]["offset"])

    def committed(self, group, topic, queue=0):
        fields, _ = self.call(
            Code.QUERY_OFFSET, also=[QUERY_NOT_FOUND], consumerGroup=group, topic=topic, queueId=queue
        )
        return int(fields.get("offset", 0))

    def lag(self, group, topic, queue=0):
        end = self.end(topic, queue)
        return end and end - self.committed(group, topic, queue)

    def read(self, topic):
        """Returns the stored messages of a topic's first queue."""
        request = {"consumerGroup": "TOOLS_CONSUMER", "topic": topic, "queueId": 0, "maxMsgNums": 32, "commitOffset": 0}
        request |= {"sysFlag": PULL_HAS_SUBSCRIPTION, "subscription": "*", "subVersion": 0, "suspendTimeoutMillis": 0}
        stored, offset, end = b"", 0, self.end(topic)
        while offset < end:
            fields, body = self.call(Code.PULL, queueOffset=offset, **request)
            stored, offset = stored + body, int(fields["nextBeginOffset"])
        return stored

    def send(self, topic, queue, message):
        """Sends what the Java producer cannot, and returns its offset. Surrogates in properties become invalid UTF-8."""
        text = "".join(f"{name}\1{value}\2" for name, value in message.properties.items())
        request = {"producerGroup": "raw", "topic": topic, "defaultTopic": "TBW102", "defaultTopicQueueNums": 1}
        request |= {"queueId": queue, "sysFlag": message.sys_flag, "bornTimestamp": int(time.time() * 1000), "flag": 0}
        if message.sys_flag:
            return int(self.call(Code.SEND, message.body, properties=text, **request)[0]["queueOffset"])
        # Only in a batch does the broker store the bytes of properties as they are.
        data, size = text.encode(errors="surrogateescape"), len(message.body)
        batch = struct.pack(f">5i{size}sh", 22 + size + len(data), 0, 0, 0, size, message.body, len(data)) + data
        return int(self.call(Code.SEND, batch, properties="", batch=True, **request)[0]["queueOffset"])
