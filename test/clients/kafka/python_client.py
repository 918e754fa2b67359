"""The program of TestKafkaClients for kafka-python. Any error ends it."""

import os
import sys
import threading

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.admin import ConfigResource, ConfigResourceType, NewTopic

login = {
    "bootstrap_servers": os.environ["KAFKA"],
    "security_protocol": "SASL_PLAINTEXT",
    "sasl_mechanism": "PLAIN",
    "sasl_plain_username": "any",
    "sasl_plain_password": os.environ["KEY"],
}


def fail(error: BaseException) -> None:
    print(repr(error), file=sys.stderr, flush=True)
    os._exit(1)


def report(line: str, result: object) -> None:
    sys.stderr.write(f"failed <{line}> {result!r}\n" if isinstance(result, BaseException) else f"confirmed <{line}>\n")


def produce() -> None:
    producer = KafkaProducer(**login, enable_idempotence="IDEMPOTENT" in os.environ)
    for line in sys.stdin:
        sent = producer.send("t", line.strip().encode())
        if "REPORT" in os.environ:
            sent.add_both(report, line.strip())
        else:
            sent.add_errback(fail)


admin = KafkaAdminClient(**login)
admin.create_topics([NewTopic("t", 1, 1, topic_configs={"compression.type": "lz4"})])
assert admin.list_topics() == ["t"]
assert len(admin.describe_cluster()["brokers"]) == 1
altered = admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, "t", {"retention.ms": "3600000"})])
assert altered.resources[0][0] == 0, altered
admin.close()

threading.Thread(target=produce, daemon=True).start()
# When the consumer reconnects, its heartbeat thread can read the login's response, and the main thread then waits for
# request_timeout_ms, five minutes by default. The tests that close connections use the guide's setting.
timeout = {"request_timeout_ms": 30_000} if "REPORT" in os.environ else {}
for record in KafkaConsumer("t", group_id="g", auto_offset_reset="earliest", **login, **timeout):
    print(record.value.decode(), flush=True)
