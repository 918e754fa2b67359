"""Starts Celery's programs for a scenario, which has a process, a cluster and a folder of its own."""

import json
import os
import signal
import subprocess
import sys
import time
import unittest
import urllib.request
from contextlib import suppress

from shop import FOLDER

from queengate import Queengate

PATIENCE = 120
DAY = 86_400


def runs():
    return (FOLDER / "runs").read_text().splitlines() if (FOLDER / "runs").exists() else []


def finish(*names):
    for name in names:
        (FOLDER / name).touch()


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError("timed out")
        time.sleep(0.1)
    return result


def harness_step():
    """Runs the scenario's next step in celery_long_test.go."""
    urllib.request.urlopen(os.environ["STEP_URL"]).close()


class Program(subprocess.Popen):
    def __init__(self, name, args, env):
        self.name = name
        with open(FOLDER / f"{name}.log", "w") as log:
            super().__init__([sys.executable, "-m", "celery", "-A", "shop", *args, "--loglevel=INFO"], stdout=log, stderr=log,
                             env={**os.environ, "C_FORCE_ROOT": "1", **env}, start_new_session=True)

    def log(self):
        return (FOLDER / f"{self.name}.log").read_text()

    def await_log(self, text, count=1):
        until(lambda: self.log().count(text) >= count or self.poll() is not None)
        assert text in self.log(), "the program has exited"

    def kill_all(self):
        with suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self.wait()


class Scenario(unittest.TestCase):
    def setUp(self):
        self.qg = self.enterContext(Queengate(os.environ["SERVER_URL"], os.environ["ADMIN_KEY"]))
        self.queue = self.qg.queue("celery")
        self.programs = []
        signal.signal(signal.SIGALRM, lambda *_: self.fail("the scenario has timed out"))
        signal.alarm(210)  # before the harness kills this process, which would leave the workers running

    def tearDown(self):
        for program in self.programs:
            program.kill_all()
            print(f"--- {program.name}\n{program.log()[-6000:]}")
        for program in self.programs:
            self.assertNotIn(os.environ["KEY"], program.log())

    def start(self, *args, **settings):
        self.programs.append(Program(f"w{len(self.programs)}@test", args, {"SETTINGS": json.dumps(settings)}))
        return self.programs[-1]

    def worker(self, *args, pool="prefork", concurrency=2, **settings):
        worker = self.start("worker", f"--hostname=w{len(self.programs)}@test", f"--pool={pool}", f"--concurrency={concurrency}",
                            *args, **settings)
        worker.await_log(" ready.")
        return worker

    def stop(self, worker):
        worker.terminate()
        self.assertEqual(worker.wait(PATIENCE), 0)

    def counts(self, queue="celery"):
        return {state: count for state, count in self.qg.queue(queue).jobs().counts().items() if count}
