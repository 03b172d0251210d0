"""Starts an installed weir on free loopback ports, filters flights for the stock client, and stops it.

Prints the form in which demo.LateFlights ran, as JSON. Fails if anything differs from what is expected.
"""

import argparse
import json
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path

import pulsar

CLASS = "demo.LateFlights"
TIMEOUT = 120


def call(options: argparse.Namespace, url: str, body: bytes | None = None, anonymous: bool = False) -> bytes:
    headers = {"Authorization": f"Bearer {options.token}"} if options.token and not anonymous else {}
    request = urllib.request.Request(url, body, headers, method="PUT" if body else "GET")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if options.ca:
        context.load_verify_locations(options.ca)
    with urllib.request.urlopen(request, timeout=TIMEOUT, context=context) as response:
        return response.read()


def wait_for(options: argparse.Namespace, url: str) -> None:
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            call(options, url, anonymous=True)
            return
        except urllib.error.HTTPError as error:
            assert error.code == 503 and time.monotonic() < deadline, (url, error.read())
            time.sleep(0.1)


def filter_flights(options: argparse.Namespace, url: str) -> None:
    client = pulsar.Client(
        url,
        authentication=pulsar.AuthenticationToken(options.token) if options.token else None,
        tls_trust_certs_file_path=options.ca,
        operation_timeout_seconds=TIMEOUT,
        logger=pulsar.ConsoleLogger(pulsar.LoggerLevel.Error),
    )
    consumer = client.subscribe(options.topic, "late")
    producer = client.create_producer(options.topic, batching_enabled=True)
    delays = [n * 37 % 120 for n in range(500)] + [999]
    for n, delay in enumerate(delays):
        producer.send_async(str(n).encode(), lambda *_: None, properties={"delay": str(delay)})
    producer.flush()
    for expected in (n for n, delay in enumerate(delays) if delay > 60):
        message = consumer.receive(TIMEOUT * 1000)
        assert int(message.data()) == expected, (message.data(), expected)
        consumer.acknowledge(message)
    client.close()


def use(options: argparse.Namespace, server: subprocess.Popen[str]) -> str:
    banner: dict[str, str] = {}
    while "data" not in banner:
        line = server.stdout.readline()
        assert line, f"weir exited with {server.wait()}"
        name, _, value = line.partition(" ")
        banner[name] = value.strip()
    for path in ["/weir/v1/ready", *options.probe]:
        wait_for(options, banner["admin"] + path)
    api = banner["admin"] + "/weir/v1"
    if options.upload:
        call(options, f"{api}/extensions/{CLASS}", options.upload.read_bytes())
    binding = {"topic": options.topic, "subscription": "late", "filters": [{"class": CLASS}]}
    call(options, f"{api}/bindings", json.dumps(binding).encode())
    filter_flights(options, banner["pulsar"])
    return json.loads(call(options, f"{api}/extensions/{CLASS}"))["form"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ca", help="use TLS, and trust this authority")
    parser.add_argument("--token")
    parser.add_argument("--topic", default="persistent://public/default/flights")
    parser.add_argument("--upload", type=Path, help="the component, unless the plugin directory has the class")
    parser.add_argument("--probe", action="append", default=[], help="a path that must answer without credentials")
    parser.add_argument("command", nargs="+", help="a command that ends in `weir serve` and its options")
    options = parser.parse_args()

    settings = [f"listen.{name}{'-tls' if options.ca else ''}=127.0.0.1:0" for name in ("pulsar", "admin")]
    settings += [f"listen.rocketmq-{name}=" for name in ("name-server", "broker", "filter-server")]
    settings += [f'extensions."{CLASS}".deadline=10s']
    command = options.command + [f"--set={setting}" for setting in settings]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            form = use(options, server)
            server.terminate()
            assert server.wait(TIMEOUT) == 0, f"weir exited with {server.returncode}"
        finally:
            server.kill()
    print(json.dumps(form))


if __name__ == "__main__":
    main()
