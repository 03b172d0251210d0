"""Tokens through the gateway: gateway_credentials.py COMMAND ARGUMENT...

The commands are the functions in COMMANDS. Tokens are signed with the key in tests/pulsar/broker/cluster.conf.
"""

import base64
import hmac
import itertools
import json
import sys
import threading
import time

import pulsar
from common import say

KEY = b"a key for weir's test cluster..."
# The life of a client's first token. It grows until the client connects within it.
FIRST_TOKEN_SECONDS = 3
# A broker looks for expired tokens every second, and closes a connection at the check after its challenge.
CLOSE_SECONDS = 3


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


def connect_before(expiry, url, topic, role):
    """Connects with a token that expires at `expiry`. Later tokens never expire.

    Once connected, it says so and waits for an input line. Returns the client, a producer, a consumer and an event
    for the refresh, or None if the token has expired by then.
    """
    refreshed = threading.Event()

    def supply():
        if time.time() < expiry:
            return sign({"sub": role, "exp": expiry})
        refreshed.set()
        return sign({"sub": role})

    client = connect(url, supply)
    try:
        producer, consumer = client.create_producer(topic), client.subscribe(topic, "s")
    except pulsar.PulsarException:
        if time.time() < expiry:
            raise
    else:
        say(connected=True)
        sys.stdin.readline()
        if time.time() < expiry:
            return client, producer, consumer, refreshed
    client.close()
    return None


def refresh(url, topic, role):
    """Sends and receives while its first token expires, and then waits for an input line."""
    for seconds in itertools.count(FIRST_TOKEN_SECONDS):
        expiry = int(time.time()) + seconds
        if connected := connect_before(expiry, url, topic, role):
            break
    client, producer, consumer, refreshed = connected

    def exchange():
        producer.send(b"rejected", {"delay": "0"})
        producer.send(b"accepted", {"delay": "90"})
        message = consumer.receive(30_000)
        consumer.acknowledge(message)
        return message.data().decode()

    received = set()
    while not refreshed.is_set() or time.time() < expiry + CLOSE_SECONDS:
        received.add(exchange())
        time.sleep(0.1)
    say(received=sorted(received | {exchange()}))
    sys.stdin.readline()
    client.close()


COMMANDS = {command.__name__: command for command in (token, attempt, refresh)}

if __name__ == "__main__":
    COMMANDS[sys.argv[1]](*sys.argv[2:])
