"""A Celery application. Its tasks note their runs in FOLDER, and SETTINGS has further settings as JSON."""

import ctypes
import json
import os
import shlex
import signal
import time
from pathlib import Path

from celery import Celery
from celery.exceptions import Reject
from celery.signals import task_received
from celery.worker.control import control_command
from kombu import Exchange, Queue
from kombu.common import Broadcast

import queengate.celery  # noqa: F401

FOLDER = Path(os.environ["FOLDER"])
URL = "queengate+" + os.environ["URL"].replace("://", f"://:{os.environ['KEY']}@")

app = Celery("shop", broker=URL, backend=URL)
app.conf.update(
    accept_content=["json", "pickle", "msgpack"], broker_connection_timeout=60, worker_proc_alive_timeout=60,
    task_queues=[Queue("celery"), Queue("mail", Exchange("topics", "topic"), "mail.#"), Broadcast("everyone")],
    **json.loads(os.environ.get("SETTINGS", "{}")))


@app.task
def add(x, y):
    return x + y


@app.task
def describe(value):
    return ascii(value)


@app.task
def repeat(text, times):
    return text * times


@app.task
def fail(length):
    raise ValueError("x" * length)


@app.task(bind=True)
def retry_twice(self):
    if self.request.retries < 2:
        raise self.retry(countdown=self.request.retries * 0.1)
    return self.request.retries


@app.task(bind=True)
def grow_chord(self, value=1):
    self.add_to_chord(add.s(2, 3))
    return value


@app.task(acks_late=True)
def refuse():
    raise Reject("no", requeue=False)


@app.task
def note(name):
    with open(FOLDER / "runs", "a") as runs:
        runs.write(f"{name}\n")
    return name


@app.task(acks_late=True)
def hold(name):
    """Runs until a file with its name exists."""
    note(name)
    while not (FOLDER / name).exists():
        time.sleep(0.05)
    return name


@app.task(bind=True)
def hold_and_retry(self, name):
    if self.request.retries:
        return name
    hold(name)
    raise self.retry(countdown=1)


@app.task
def hold_once(name):
    return hold(name)


@app.task(acks_late=True)
def note_late(name):
    return note(name)


@app.task(time_limit=2, ignore_result=True)
def note_quickly(name):
    note(name)


@app.task
def block(name):
    """Like hold, but keeps the GIL, and so stops all threads and greenlets."""
    note(name)
    ctypes.PyDLL(None).system(f"until [ -e {shlex.quote(str(FOLDER / name))} ]; do sleep 0.2; done".encode())
    return name


@app.task(acks_late=True)
def block_late(name):
    return block(name)


@app.task
def crash(name):
    note(name)
    os.kill(os.getpid(), signal.SIGKILL)


@app.task(acks_late=True)
def reject_once(name, requeue):
    note(name)
    if not (FOLDER / name).exists():
        (FOLDER / name).touch()
        raise Reject("no", requeue=requeue)
    return name


@app.task(bind=True)
def retry_once(self, name):
    note(name)
    if not self.request.retries:
        raise self.retry(countdown=0)
    return name


@task_received.connect
def acknowledge_on_receipt(request, **_):
    if list(request.args) == ["acknowledged on receipt"]:
        request.acknowledge()


@control_command()
def break_loop(state):
    def fail():
        print("breaking the loop", flush=True)
        raise RuntimeError("broken")

    state.consumer.hub.call_soon(fail)
