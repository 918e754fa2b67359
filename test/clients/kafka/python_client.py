"""Runs the script of TestKafkaClients with kafka-python. An exception fails the test."""

import os

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.admin import ConfigResource, ConfigResourceType, NewTopic

login = {
    "bootstrap_servers": os.environ["KAFKA"],
    "security_protocol": "SASL_PLAINTEXT",
    "sasl_mechanism": "PLAIN",
    "sasl_plain_username": "any",
    "sasl_plain_password": os.environ["KEY"],
}

admin = KafkaAdminClient(**login)
admin.create_topics([NewTopic("t", 1, 1, topic_configs={"compression.type": "lz4"})])
assert admin.list_topics() == ["t"]
assert len(admin.describe_cluster()["brokers"]) == 1
altered = admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, "t", {"retention.ms": "3600000"})])
assert altered.resources[0][0] == 0, altered
admin.close()

producer = KafkaProducer(**login)
for sent in [producer.send("t", b"1") for _ in range(100)]:
    sent.get()
producer.close()

consumer = KafkaConsumer("t", group_id="g", auto_offset_reset="earliest", **login)
offsets = set()
for record in consumer:
    offsets.add(record.offset)
    if len(offsets) == 200:
        break
consumer.close()
