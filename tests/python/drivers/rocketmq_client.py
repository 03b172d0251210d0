"""The stock RocketMQ Python client, which wraps the C++ client.

produce NAMESERVER TOPIC one|batch
    Sends each input line: tag, body and any NAME=VALUE, separated by tabs. Prints "done" at the end.
consume NAMESERVER TOPIC GROUP TAGS [orderly]
    Prints "ready", then each message as body, tag, queue and offset, separated by tabs. Ends with its input.
"""

import os
import sys
import threading

from rocketmq.client import Message, Producer, PushConsumer


def produce(name_server, topic, how):
    producer = Producer("producers", timeout=60000)
    producer.set_namesrv_addr(name_server)
    producer.start()
    messages = []
    for line in sys.stdin:
        tag, body, *properties = line.rstrip("\n").split("\t")
        message = Message(topic)
        message.set_tags(tag)
        message.set_body(body)
        for pair in properties:
            message.set_property(*pair.split("=", 1))
        messages.append(message)
    if how == "batch":
        producer.send_batch(messages)
    else:
        for message in messages:
            producer.send_sync(message)
    producer.shutdown()
    print("done", flush=True)


def consume(name_server, topic, group, tags, *options):
    consumer = PushConsumer(group, orderly="orderly" in options)
    consumer.set_namesrv_addr(name_server)
    printing = threading.Lock()

    def receive(message):
        fields = [message.body.decode(), message.tags.decode(), message.queue_id, message.queue_offset]
        with printing:
            print(*fields, sep="\t", flush=True)

    consumer.subscribe(topic, receive, tags)
    # Messages may arrive before `start` returns.
    with printing:
        consumer.start()
        print("ready", flush=True)
    sys.stdin.read()
    consumer.shutdown()


if __name__ == "__main__":
    # The C++ library writes its logs to the home directory.
    os.environ["HOME"] = sys.prefix
    {"produce": produce, "consume": consume}[sys.argv[1]](*sys.argv[2:])
