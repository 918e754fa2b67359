"""Uses the test server as an application's tests would. probe.mjs does the same; see test_helpers_test.go."""

import os
import signal
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

from queengate import PermissionDeniedError, Queengate
from queengate.testing import start_server

CONFIG, GATEWAY, THEN = map(os.getenv, ["CONFIG", "GATEWAY", "THEN"])
check = unittest.TestCase()
try:
    server = start_server(config=CONFIG, download_from=GATEWAY)
except RuntimeError as error:
    print(f"failed: {error}")
    sys.exit()


def use_cluster(n):
    with server.new_cluster() as qg:
        qg.queue("orders").push(n, transaction_id="same")
        assert [message.data for message in qg.queue("orders").pop(wait=60)] == [n]
        if not CONFIG:
            return
        assert qg.queue("orders").settings().retry_limit == 7
        with Queengate(qg.url, qg.keys["website"]) as website:
            website.queue("orders").push(n)
            check.assertRaises(PermissionDeniedError, website.queue("orders").pop)


if THEN:
    if os.fork() == 0:
        sys.exit()  # must not stop the server
    os.wait()
    with ThreadPoolExecutor() as pool:
        list(pool.map(use_cluster, [1, 2, 3]))
if THEN == "stop":
    server.stop()
    server.stop()
    check.assertRaisesRegex(RuntimeError, "has stopped", server.new_cluster)
print("ok", flush=True)
if THEN == "crash":
    os.kill(os.getpid(), signal.SIGKILL)
