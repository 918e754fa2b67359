"""The tasks of test_backend.py. They report to the worker's output, and wait for files."""

import ctypes
import os
import signal
import sys
import time

from asgiref.sync import sync_to_async
from django.db import connection
from django.dispatch import receiver
from django.tasks import signals, task


def report(line):
    os.write(1, f"{line}\n".encode())


@receiver([signals.task_started, signals.task_finished])
def report_signal(sender, task_result, **_):
    report(f"signal {task_result.id} {task_result.status}")
    if task_result.args == ["break the receiver"]:
        raise RuntimeError("broken receiver")
    if task_result.args == ["die before the ack"] and task_result.is_finished:
        crash.call()


@task
def echo(value):
    return value


@task
def length(text):
    return len(text)


@task
def nest(levels):
    return [nest.call(levels - 1)] if levels else 0


@task
def misbehave(how):
    report(f"ran {how}")
    return {"large": lambda: "x" * 70_000, "object": object, "nan": lambda: float("nan"), "exit": lambda: sys.exit(3),
            "long error": lambda: sys.exit("\0\udc80" * 100_000), "deep": lambda: nest.call(61),
            "generator": lambda: (each for each in ())}[how]()


@task
def read(path):
    with open(path) as file:
        return file.read()


@task(takes_context=True)
def wait_for(context, path, fail_first=False):
    while not os.path.exists(path):
        time.sleep(0.05)
    if fail_first and context.attempt == 1:
        raise ValueError("first attempt")
    return context.attempt


@task
def hold_the_gil(seconds):
    ctypes.PyDLL(None).sleep(seconds)


@task
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@task
def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


@task
async def async_query(sql):
    return await sync_to_async(query.call)(sql)
