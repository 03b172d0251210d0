"""Tokens through the gateway: gateway_credentials.py COMMAND ARGUMENT...

The commands are the functions in COMMANDS. Tokens are signed with the key in tests/pulsar/broker/cluster.conf.
"""

import base64
import hmac
import json
import sys
import time

import pulsar
from common import say

KEY = b"a key for weir's test cluster..."
TOKEN_SECONDS = 3


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def sign(claims):
    signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256"}, claims))
    return f"{signed}.{encode(hmac.digest(KEY, signed.encode(), 'sha256'))}"


def connect(url, token):
    logger = pulsar.FileLogger(pulsar.LoggerLevel.Error, "/dev/null")
    return pulsar.Client(url, authentication=pulsar.AuthenticationToken(token), logger=logger)


def token(role):
    """Prints a token for the role."""
    say(token=sign({"sub": role}))


def attempt(url, topic, role):
    """Prints the outcomes of creating a producer and a consumer."""
    client = connect(url, sign({"sub": role}))

    def outcome(action):
        try:
            action().close()
        except pulsar.PulsarException as error:
            return type(error).__name__
        return "ok"

    say(
        produce=outcome(lambda: client.create_producer(topic)),
        consume=outcome(lambda: client.subscribe(topic, "s")),
    )
    client.close()


def refresh(url, topic, role):
    """Sends and receives with tokens that expire, and waits for an input line before and after two refreshes."""
    issued = set()

    def supply():
        issued.add(expiry := int(time.time()) + TOKEN_SECONDS)
        return sign({"sub": role, "exp": expiry})

    client = connect(url, supply)
    producer, consumer = client.create_producer(topic), client.subscribe(topic, "s")

    def exchange():
        producer.send(b"rejected", {"delay": "0"})
        producer.send(b"accepted", {"delay": "90"})
        message = consumer.receive(30_000)
        consumer.acknowledge(message)
        return message.data().decode()

    say(received=exchange())
    sys.stdin.readline()
    received, wanted = set(), len(issued) + 2
    while len(issued) < wanted:
        received.add(exchange())
        time.sleep(0.1)
    say(received=sorted(received | {exchange()}))
    sys.stdin.readline()
    client.close()


COMMANDS = {command.__name__: command for command in (token, attempt, refresh)}

if __name__ == "__main__":
    COMMANDS[sys.argv[1]](*sys.argv[2:])
