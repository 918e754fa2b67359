"""Uses a cluster with librdkafka's Python binding. An exception fails the test."""

import os

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

login = {
    "bootstrap.servers": os.environ["KAFKA"],
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "any",
    "sasl.password": os.environ["KEY"],
}


def error_code(action):
    try:
        action()
    except KafkaException as e:
        return e.args[0].code()


admin = AdminClient(login)
admin.create_topics([NewTopic("t", 3, 1, config={"retention.ms": "3600000"})])["t"].result()
limited = admin.create_topics([NewTopic("c", 1, 1, config={"retention.bytes": "1000"})])["c"]
assert error_code(limited.result) == KafkaError.INVALID_CONFIG
(described,) = admin.describe_configs([ConfigResource("topic", "t")]).values()
assert described.result()["retention.ms"].value == "3600000"

sent = {}


def delivered(error, m):
    assert error is None, error
    sent[m.partition(), m.offset()] = (m.key(), m.value())


producer = Producer({**login, "enable.idempotence": True, "compression.type": "lz4", "batch.num.messages": 50})
for i in range(300):
    value = None if i % 10 == 0 else bytes([i % 256]) * 40
    producer.produce("t", key=str(i), value=value, timestamp=1234, headers=[("H", b"\xff"), ("H", b"2")], on_delivery=delivered)
assert producer.flush(60) == 0 and len(sent) == 300

for strategy in ("range", "cooperative-sticky"):
    consumer = Consumer({**login, "group.id": strategy, "auto.offset.reset": "earliest",
                         "partition.assignment.strategy": strategy})
    consumer.subscribe(["t"])
    read = {}
    while len(read) < len(sent):
        m = consumer.poll(60)
        assert m.error() is None, m.error()
        assert m.timestamp()[1] == 1234 and m.headers() == [("H", b"\xff"), ("H", b"2")]
        read[m.partition(), m.offset()] = (m.key(), m.value())
    assert read == sent
    consumer.commit(asynchronous=False)
    assert sum(p.offset for p in consumer.committed([TopicPartition("t", n) for n in range(3)], 60)) == len(sent)
    assert consumer.offsets_for_times([TopicPartition("t", 0, 0)], 60)[0].offset == 0
    (group,) = admin.list_groups(strategy, 60)
    assert (group.state, group.protocol, len(group.members)) == ("Stable", strategy, 1)
    consumer.close()

transactional = Producer({**login, "transactional.id": "tx"})
assert error_code(lambda: transactional.init_transactions(60)) == KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
