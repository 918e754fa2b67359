"""A Celery application on Queengate or Redis, with default settings. README.md describes its input and output."""

import json
import multiprocessing
import os
import random
import sys
import threading
import traceback
from typing import Any

from celery import Celery, group

config = json.loads(sys.stdin.readline())
processes = multiprocessing.get_context("fork")
done = processes.Value("q", 0)  # shared with the worker's pool

url = config["address"]
if config["system"] == "queengate":
    import queengate.celery  # noqa: F401

    url = "queengate+" + url.replace("://", f"://:{config['key']}@")

app = Celery(broker=url, backend=url if config["results"] else None)
app.conf.task_default_queue = config["queue"]


def count(tasks: int = 1) -> None:
    with done.get_lock():
        done.value += tasks


@app.task
def handle(event: dict[str, Any]) -> None:
    count()


def push_forever() -> None:
    try:
        while True:
            if config["mode"] == "group":
                count(len(group(handle.s(payload) for payload in random.sample(config["payloads"], 60))()))
            else:
                handle.delay(random.choice(config["payloads"]))
                count()
    except Exception:
        traceback.print_exc()
        os._exit(1)


def work() -> None:
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # the benchmark parses standard output
    app.worker_main(["--quiet", "worker", f"--concurrency={config['concurrency']}"])


def report_until_end_of_input() -> None:
    print(done.value, 0, flush=True)
    for _ in sys.stdin:
        print(done.value, 0, flush=True)


if config["mode"] == "work":
    worker = processes.Process(target=work)
    worker.start()
    report_until_end_of_input()
    worker.terminate()
    worker.join()
    sys.exit(worker.exitcode)

app.finalize()
for _ in range(config["concurrency"]):
    threading.Thread(target=push_forever).start()
report_until_end_of_input()
os._exit(0)
