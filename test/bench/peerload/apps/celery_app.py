"""A Celery application on Queengate or Redis, with default settings. README.md describes its input and output."""

import json
import multiprocessing
import os
import random
import statistics
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any

from celery import Celery, chord, group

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
def handle(event: Any) -> None:
    count()


def median_ms(work: Callable[[], object], repeats: int, clock: Callable[[], float] = time.perf_counter) -> float:
    durations = []
    for _ in range(repeats):
        began = clock()
        work()
        durations.append(clock() - began)
    return 1000 * statistics.median(durations)


def measure_path() -> tuple[int, float]:
    """Returns a number of tasks, and the milliseconds that each took."""
    records, members = config["payloads"], config["size"]
    if config["mode"] == "arguments":
        return 100, median_ms(lambda: handle.apply_async([records], ignore_result=True), 100, time.process_time)
    handle.delay(None).get()  # waits for the worker's start
    if config["mode"] == "get":
        return 100, median_ms(lambda: handle.delay(records).get(), 100)
    return members, median_ms(lambda: chord([handle.s(record) for record in records])(handle.s()).get(), 1) / members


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


if config["mode"] == "arguments":
    print(*measure_path(), flush=True)
    sys.exit()

if config["mode"] in ("work", "get", "chord"):
    worker = processes.Process(target=work)
    worker.start()
    if config["mode"] == "work":
        report_until_end_of_input()
    else:
        print(*measure_path(), flush=True)
    worker.terminate()
    worker.join()
    sys.exit(worker.exitcode)

app.finalize()
for _ in range(config["concurrency"]):
    threading.Thread(target=push_forever).start()
report_until_end_of_input()
os._exit(0)
