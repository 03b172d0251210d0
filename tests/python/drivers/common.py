"""What the scripts share: the client, and lines of JSON on both sides."""

import json
import os
import pathlib
import sys

import _pulsar
import pulsar

COMPRESSION = {
    "none": pulsar.CompressionType.NONE,
    "lz4": pulsar.CompressionType.LZ4,
    "zlib": pulsar.CompressionType.ZLib,
    "zstd": pulsar.CompressionType.ZSTD,
    "snappy": pulsar.CompressionType.SNAPPY,
}


def client(url):
    """A client that logs only what is wrong; not on standard output, which is for the test."""
    logger = pulsar.FileLogger(pulsar.LoggerLevel.Error, "/dev/stderr")
    return pulsar.Client(url, logger=logger, operation_timeout_seconds=30, **login())


def login():
    """The client's options for the login in the environment."""
    authority, token, certificate, key = (os.getenv(f"LOGIN_{name}_FILE") for name in ("CA", "TOKEN", "CERT", "KEY"))
    options = {"tls_trust_certs_file_path": authority, "tls_validate_hostname": True} if authority else {}
    if token:
        options["authentication"] = pulsar.AuthenticationToken(lambda: pathlib.Path(token).read_text())
    elif certificate:
        options["authentication"] = pulsar.AuthenticationTLS(certificate, key)
    return options


def look_for_topics_every(seconds):
    """What `pattern_auto_discovery_period` is for: the client takes it and forgets it (3.13.0)."""
    configuration = _pulsar.ConsumerConfiguration

    def configured():
        made = configuration()
        made.pattern_auto_discovery_period(seconds)
        return made

    _pulsar.ConsumerConfiguration = configured


def say(**values):
    """One line for the test."""
    print(json.dumps(values), flush=True)


def lines():
    """What the test sends, until it ends its side."""
    for line in sys.stdin:
        yield json.loads(line)
