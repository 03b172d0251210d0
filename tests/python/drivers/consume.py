"""Subscribes and says each message: {"payload": str, "key": str, "properties": {…}, "topic": str, "redelivered": n,
"id": [ledger, entry, index]}. Acknowledges each unless told otherwise. Says {"subscribed": true} first.

Ends after --count messages. Without that option it ends with its input, so first wait for an empty backlog or a marker.
"""

import argparse
import re
import sys
import threading

import pulsar
from common import client, look_for_topics_every, say

TIMEOUT_SECONDS = 120


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("url")
    parser.add_argument("topic", help="a topic, or with --pattern a regular expression")
    parser.add_argument("subscription")
    parser.add_argument("--pattern", action="store_true")
    parser.add_argument("--period", type=int, default=60, help="seconds between two looks for topics")
    parser.add_argument("--type", choices=pulsar.ConsumerType.__members__, default="Exclusive")
    parser.add_argument("--shared", action="store_const", const="Shared", dest="type")
    parser.add_argument("--count", type=int)
    parser.add_argument("--no-ack", action="store_true")
    parser.add_argument("--cumulative", action="store_true", help="acknowledge all up to each")
    parser.add_argument("--batch-index-ack", action="store_true")
    parser.add_argument(
        "--nack-first", action="store_true", help="each message when it comes for the first time"
    )
    parser.add_argument("--unsubscribe", action="store_true", help="at the end")
    arguments = parser.parse_args()
    look_for_topics_every(arguments.period)
    connection = client(arguments.url)
    consumer = connection.subscribe(
        re.compile(arguments.topic) if arguments.pattern else arguments.topic,
        arguments.subscription,
        consumer_type=pulsar.ConsumerType.__members__[arguments.type],
        initial_position=pulsar.InitialPosition.Earliest,
        batch_index_ack_enabled=arguments.batch_index_ack,
        negative_ack_redelivery_delay_ms=200,
    )
    say(subscribed=True)
    ended = threading.Event()

    def watch_input():
        for _ in sys.stdin:
            pass
        ended.set()

    threading.Thread(target=watch_input, daemon=True).start()
    received, idle = 0, 0.0
    while arguments.count is None or received < arguments.count:
        try:
            message = consumer.receive(timeout_millis=250)
        except pulsar.Timeout:
            # What is to come may not even have been sent before its input ends.
            idle += 0.25 if ended.is_set() else 0.0
            if idle > (0 if arguments.count is None else TIMEOUT_SECONDS):
                break
            continue
        idle = 0.0
        received += 1
        place = message.message_id()
        say(
            payload=message.data().decode(),
            key=message.partition_key(),
            properties=message.properties(),
            topic=message.topic_name(),
            redelivered=message.redelivery_count(),
            id=[place.ledger_id(), place.entry_id(), place.batch_index()],
        )
        if arguments.nack_first and message.redelivery_count() == 0:
            consumer.negative_acknowledge(message)
        elif arguments.cumulative:
            consumer.acknowledge_cumulative(message)
        elif not arguments.no_ack:
            consumer.acknowledge(message)
    if arguments.unsubscribe:
        consumer.unsubscribe()
    else:
        consumer.close()
    connection.close()


main()
