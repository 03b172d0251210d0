"""Runs a component and a native library on a weir for another architecture, with a stock client. See tests/arm64."""

import argparse
import json
import os
import pathlib
import subprocess

import pulsar
from servers import TIMEOUT_SECONDS, Weir, until

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("guests", type=pathlib.Path, help="the directory of the components")
parser.add_argument("binaries", type=pathlib.Path, help="the directory of weir and the library")
arguments = parser.parse_args()
binary = arguments.binaries / "weir"
CLASS = "demo.LateFlights"


def filters_for_a_stock_consumer(artifact):
    weir = Weir(binary, [f'extensions."{CLASS}".deadline=10s'], [artifact])
    try:
        until("the class", lambda: weir.call("GET", f"/weir/v1/extensions/{CLASS}")["status"] == "active")
        weir.call("PUT", "/weir/v1/bindings", {"topic": "flights", "filters": [{"class": CLASS}]})
        consumer = weir.client.subscribe("flights", "late")
        producer = weir.client.create_producer(
            "flights", batching_enabled=True, compression_type=pulsar.CompressionType.LZ4
        )
        for delay in range(100):
            producer.send_async(str(delay).encode(), lambda *_: None, properties={"delay": str(delay)})
        producer.flush()
        received = [int(consumer.receive(TIMEOUT_SECONDS * 1000).data()) for _ in range(39)]
        assert received == list(range(61, 100)), received
    finally:
        weir.close()


def stops_a_component():
    actions = {"loop": "deadline", "recurse": "trap", "panic": "trap", "grow": "memory"}
    command = [binary, "try", arguments.guests / "misbehaving.wasm", "--memory=4MiB", "--input=-", "-o", "json"]
    lines = "".join(json.dumps({"properties": {"do": action}}) + "\n" for action in actions)
    output = subprocess.run(command, input=lines, text=True, stdout=subprocess.PIPE, check=True).stdout
    failures = [json.loads(line)["failure"] for line in output.splitlines()]
    assert [failure["kind"] for failure in failures] == list(actions.values()), failures
    assert "endless_loop" in failures[0]["backtrace"][0], failures


for artifact in arguments.guests / "late-flights.wasm", arguments.binaries / "liblate_flights.so":
    filters_for_a_stock_consumer(artifact)
    print(f"{artifact.name} filters", flush=True)
stops_a_component()
print("a component is stopped at its limits", flush=True)
# The client's threads must not call into an interpreter that is shutting down.
os._exit(0)
