"""Meets a limit with librdkafka's default settings. Prints the confirmed numbers and the names of the errors as JSON."""

import json
import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

excess_topic, excess_bytes, first_group = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
login = {
    "bootstrap.servers": os.environ["KAFKA"],
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "any",
    "sasl.password": os.environ["KEY"],
}
producer = Producer(login)
confirmed, errors, sent = [], set(), 0


def delivered(error, message):
    if error is not None:
        errors.add(error.name())
    elif message.key() is not None:
        confirmed.append(int(message.key()))


def send_numbers(count):
    global sent
    for number in range(sent, sent + count):
        producer.produce("orders", key=str(number), value=b"1", on_delivery=delivered)
    sent += count


# With the metadata known, the first group leaves as one batch. The others are sent while it is still being paid for.
producer.list_topics("orders", timeout=60)
send_numbers(first_group)
producer.flush(60)
for _ in range(3):
    send_numbers(5)
    producer.flush(0.5)
producer.flush(60)

for _ in range(3 if excess_bytes else 0):
    try:
        producer.produce(excess_topic, value=os.urandom(excess_bytes), on_delivery=delivered)
    except KafkaException as e:  # once it knows that the topic is refused
        errors.add(e.args[0].name())
    producer.flush(60)
send_numbers(5)
assert producer.flush(60) == 0

consumer = Consumer({**login, "group.id": "readers"})
consumer.assign([TopicPartition("orders", 0, 0)])
first = consumer.poll(60)
assert first is not None and first.error() is None, first and first.error()
consumer.close()
print(json.dumps({"confirmed": sorted(confirmed), "errors": sorted(errors)}))
