"""The producer of TestKafkaPythonKeepsItsOrder: python_burst.py SETTINGS RECORDS BYTES PAUSE_SECONDS

It prints a line for each record: its offset, or the name of its error.
"""

import json
import os
import sys
import time

from kafka import KafkaProducer

settings, records, size, pause = json.loads(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4])
producer = KafkaProducer(
    bootstrap_servers=os.environ["KAFKA"],
    security_protocol="SASL_PLAINTEXT",
    sasl_mechanism="PLAIN",
    sasl_plain_username="any",
    sasl_plain_password=os.environ["KEY"],
    **settings,
)
sent = []
for i in range(records):
    sent.append(producer.send("t", f"r{i}".ljust(size).encode()))
    if pause:
        time.sleep(pause)
producer.flush()
for result in sent:
    print(result.value.offset if result.succeeded() else type(result.exception).__name__)
