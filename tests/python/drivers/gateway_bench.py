"""The stock client's part of `make bench-gateway`: gateway_bench.py COMMAND URL TOPIC COUNT [SUBSCRIPTION]

publish  Publishes COUNT unbatched messages of 1 KiB. Every tenth, including the last, passes demo.UrgentWest.
consume  Receives and acknowledges COUNT messages, from the earliest.
latency  Sends COUNT messages at 1,000 per second and receives them.

Prints the seconds that the messages took, or their median latency.
"""

import os
import statistics
import struct
import sys
import threading
import time

import pulsar
from common import client, say


def publish(connection, topic, count):
    producer = connection.create_producer(topic, block_if_queue_full=True)
    payload, results = os.urandom(1024), []
    started = time.perf_counter()
    for number in range(1, count + 1):
        properties = {"region": "eu-west" if number % 10 else "us-west", "priority": "7"}
        producer.send_async(payload, lambda result, _: results.append(result), properties=properties)
    producer.flush()
    seconds = time.perf_counter() - started
    if any(result != pulsar.Result.Ok for result in results):
        sys.exit("not all messages were published")
    return seconds


def consume(connection, topic, count, subscription):
    consumer = connection.subscribe(topic, subscription, initial_position=pulsar.InitialPosition.Earliest)
    started = time.perf_counter()
    for _ in range(count):
        consumer.acknowledge(consumer.receive(timeout_millis=30_000))
    return time.perf_counter() - started


def latency(connection, topic, count):
    consumer = connection.subscribe(topic, "latency")
    producer = connection.create_producer(topic)

    def send():
        started = time.perf_counter()
        for number in range(count):
            time.sleep(max(0, started + number / 1000 - time.perf_counter()))
            producer.send_async(struct.pack("d92x", time.perf_counter()), lambda *_: None)

    threading.Thread(target=send).start()
    latencies = []
    for _ in range(count):
        message = consumer.receive(timeout_millis=30_000)
        latencies.append(time.perf_counter() - struct.unpack("d92x", message.data())[0])
        consumer.acknowledge(message)
    return statistics.median(latencies)


def main(command, url, topic, count, *more):
    connection = client(url)
    run = {"publish": publish, "consume": consume, "latency": latency}[command]
    say(seconds=run(connection, topic, int(count), *more))
    connection.close()


main(*sys.argv[1:])
