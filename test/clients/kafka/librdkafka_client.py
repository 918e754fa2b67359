"""The program of TestKafkaClients for librdkafka's Python binding. Any error ends it."""

import os
import sys
import threading

from confluent_kafka import Consumer, KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

login = {
    "bootstrap.servers": os.environ["KAFKA"],
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "any",
    "sasl.password": os.environ["KEY"],
}


def check(error: KafkaError | None, _: Message) -> None:
    if error is not None:
        sys.exit(str(error))


def report(error: KafkaError | None, record: Message) -> None:
    line = record.value().decode()
    sys.stderr.write(f"confirmed <{line}>\n" if error is None else f"failed <{line}> {error}\n")


def produce() -> None:
    for line in sys.stdin:
        producer.produce("t", line.strip(), on_delivery=report if "REPORT" in os.environ else check)


admin = AdminClient(login)
admin.create_topics([NewTopic("t", 1, 1)])["t"].result()

producer = Producer({**login, "enable.idempotence": "IDEMPOTENT" in os.environ,
                     **dict(setting.split("=") for setting in sys.argv[1:])})
threading.Thread(target=produce, daemon=True).start()
consumer = Consumer({**login, "group.id": "g", "auto.offset.reset": "earliest"})
consumer.subscribe(["t"])
while True:
    producer.poll(0)
    if (message := consumer.poll(1)) is not None:
        check(message.error(), message)
        print(message.value().decode(), flush=True)
