"""An idempotent producer and a group consumer for the recovery report.

The first line of input has the settings, and each further line is the value of a record. Each line of output is an event.
"""

import json
import logging
import os
import sys
import threading

from confluent_kafka import Consumer, KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic


def emit(event: str, **fields: object) -> None:
    os.write(sys.stdout.fileno(), json.dumps({"event": event, **fields}).encode() + b"\n")


def report_error(error: KafkaError) -> None:
    emit("fatal" if error.fatal() else "log", text=str(error))


def report_delivery(error: KafkaError | None, record: Message) -> None:
    emit("accepted" if error is None else "refused", value=json.loads(record.value()), text=str(error))


def poll_producer() -> None:
    while True:
        producer.poll(1)


class ProtocolLog(logging.Handler):
    """Notes when the last heartbeat was sent, in Unix seconds, and passes on what is not debug output."""

    heartbeat = 0

    def emit(self, record: logging.LogRecord) -> None:
        if "Sent HeartbeatRequest" in record.getMessage():
            self.heartbeat = int(record.created)
        elif record.levelno > logging.DEBUG:
            emit("log", text=record.getMessage())


def consume() -> None:
    logger, log = logging.Logger("consumer"), ProtocolLog()
    logger.addHandler(log)
    consumer = Consumer({**common, "group.id": settings["group"], "auto.offset.reset": "earliest", "debug": "protocol"},
                        logger=logger)
    consumer.subscribe([topic], on_assign=lambda *_: emit("assigned"), on_lost=lambda *_: emit("lost", heartbeat=log.heartbeat))
    while True:
        if (record := consumer.poll(1)) is None:
            continue
        if record.error() is None:
            emit("record", value=json.loads(record.value()), offset=record.offset())
        else:
            report_error(record.error())


threading.excepthook = lambda failure: emit("fatal", text=repr(failure.exc_value))
settings = json.loads(sys.stdin.readline())
topic = settings["topic"]
common = {
    "bootstrap.servers": settings["address"],
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "any",
    "sasl.password": settings["key"],
    "error_cb": report_error,
}
admin = AdminClient(common)
admin.create_topics([NewTopic(topic, 1, 1)])[topic].result()
del admin
# In an outage, a gateway serves only the metadata that it has seen. As in a busy fleet, each has seen this topic.
for _ in range(4):
    Producer(common).list_topics(topic, timeout=30)

producer = Producer({**common, "enable.idempotence": True, **(settings["producer"] or {})})
threading.Thread(target=poll_producer, daemon=True).start()
threading.Thread(target=consume, daemon=True).start()
for line in sys.stdin:
    producer.produce(topic, line.strip(), on_delivery=report_delivery)
