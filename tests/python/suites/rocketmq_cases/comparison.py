"""Comparison of a consumer behind weir with its reference, which reads directly from RocketMQ."""

import json
from collections import Counter

from .consumers import id_of
from .messages import Fate


def ids(consumer):
    return list(map(id_of, consumer.deliveries))


def contents(consumer):
    def content(delivery):
        delivery = {**delivery, "topic": delivery["topic"].replace(consumer.topic.name, "TOPIC")}
        if consumer.stage.allows_duplicates:
            del delivery["attempt"]
        return json.dumps(delivery, sort_keys=True)

    return list(map(content, consumer.deliveries))


def order(consumer, lane):
    """Returns the deliveries from a queue whose order is guaranteed."""
    if consumer.case.kind == "pop":
        return []
    is_orderly = "orderly" in consumer.case.kind
    ordered = {it.id for it in consumer.topic.lanes[lane].messages if is_orderly or not it.is_withheld}
    found = [number for number in ids(consumer) if number in ordered]
    return found if is_orderly and not consumer.stage.allows_duplicates else list(dict.fromkeys(found))


def dead_letters(consumer):
    """Leaves out the known difference of docs/rocketmq.md: rejected messages of an interrupted POP."""
    is_interrupted = consumer.case.kind == "pop" and consumer.stage.allows_duplicates
    rejected = {message.id for message in consumer.messages(Fate.REJECTED) if is_interrupted}
    return [letter for letter in consumer.dead_letters() if letter[0] not in rejected]


def difference(consumer, reference):
    """Returns the first difference, or None."""
    for subject, *both in [
        ("deliveries", ids(consumer), ids(reference)),
        ("contents", contents(consumer), contents(reference)),
        ("uncommitted messages", consumer.uncommitted(), reference.uncommitted()),
        ("dead letters (id, CRC)", dead_letters(consumer), reference.dead_letters() + consumer.undecided()),
    ]:
        found, expected = (Counter(set(items) if consumer.stage.allows_duplicates else items) for items in both)
        if found != expected:
            return f"{subject}: surplus {sorted(found - expected)!s:.400}, missing {sorted(expected - found)!s:.400}"
    for lane in range(len(consumer.topic.lanes)):
        if order(consumer, lane) != order(reference, lane):
            return f"the order is {order(consumer, lane)} instead of {order(reference, lane)}"
    return None
