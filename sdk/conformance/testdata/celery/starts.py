"""A task starts only after its confirmed ack or, with acks_late, under a live lease. POOL names the pool under test."""

import os
import signal
import time

from celery import group
from faults import fault, requests
from shop import URL, app, block, block_late, crash, hold, hold_once, note, note_late, note_quickly
from support import PATIENCE, Scenario, finish, runs, until

DIRECT_URL = URL.replace(os.environ["URL"].partition("://")[2], os.environ["SERVER_URL"].partition("://")[2])
DROPPED = "is left to another delivery"


class Starts(Scenario):
    def first_worker(self, lease=5, concurrency=1, **settings):
        return self.worker("--queues=celery", "--without-mingle", pool=os.environ["POOL"], concurrency=concurrency,
                           broker_transport_options={"lease": lease, "retry_for": 1}, **settings)

    def second_worker(self):
        """No fault affects this one."""
        return self.worker("--without-mingle", pool="solo", broker_url=DIRECT_URL, result_backend=DIRECT_URL)

    def check_runs(self, first, *names):
        """Sends a last task through the first worker, behind any copies that it still has."""
        until(lambda: not self.counts())
        for other in self.programs:
            if other is not first and other.poll() is None:
                self.stop(other)
        note.delay("last")
        until(lambda: "last" in runs())
        self.stop(first)
        self.assertCountEqual(runs(), [*names, "last"])
        self.assertNotIn("Traceback", first.log())

    def blocking_tasks(self):
        worker = self.first_worker()
        block.delay("early")
        until(runs)
        self.assertEqual(self.counts(), {})
        finish("early")
        block_late.delay("late")
        until(lambda: "late" in runs())
        time.sleep(6)  # its lease expires, except under prefork
        finish("late")
        self.check_runs(worker, "early", "late")

    def crashing_task(self):
        worker = self.first_worker()
        crash.delay("crash")
        self.assertEqual(worker.wait(PATIENCE), -signal.SIGKILL)
        self.assertEqual((runs(), self.counts()), (["crash"], {}))

    def prefetched_tasks(self):
        worker = self.first_worker()
        hold_once.delay("running")
        until(lambda: runs() and not self.counts())
        results = group(note_late.s("late"), note.s("early"))()
        until(lambda: self.counts() == {"running": 2})
        with fault("cut", "/pop|/lease|/ack"):
            self.second_worker()
            self.assertEqual(results.get(PATIENCE), ["late", "early"])
        finish("running")
        self.check_runs(worker, "running", "late", "early")

    def ack_without_response(self):
        """The worker cannot tell these two faults apart, but must run only the first task."""
        worker = self.first_worker()
        with fault("mute", "/ack"):
            self.assertEqual(note.delay("applied").get(PATIENCE), "applied")
        with fault("cut", "/ack") as await_hit:
            result = note.delay("not applied")
            await_hit()
            worker.send_signal(signal.SIGSTOP)
            self.second_worker()
            result.get(PATIENCE)
        worker.send_signal(signal.SIGCONT)
        self.check_runs(worker, "applied", "not applied")

    def ack_that_never_arrives(self):
        worker = self.first_worker()
        with fault("cut", "/ack"):
            note.delay("once").get(PATIENCE)
            self.stop(worker)
        second = self.second_worker()
        second.await_log(DROPPED)
        self.check_runs(second, "once")

    def shutdown_without_a_gateway(self):
        """The ack of a finished task would otherwise be retried for ten minutes."""
        worker = self.first_worker(task_ignore_result=True)
        block_late.delay("late")
        until(runs)
        with fault("cut", "/pop|/lease|/ack"):
            finish("late")
            until(lambda: requests("/ack"))
            self.stop(worker)

    def lost_response_without_kv(self):
        self.queue.configure(unordered=True)
        worker = self.first_worker(task_ignore_result=True)
        with fault("lost", "/ack"):
            note.delay("once")
            worker.await_log("cannot write a start marker")
        self.check_runs(worker, "once")

    def rate_limited_ack(self):
        worker = self.first_worker()
        with fault("limited", "/pop|/lease|/ack") as await_hit:
            result = note.delay("once")
            await_hit()
            self.second_worker()
            result.get(PATIENCE)
        self.check_runs(worker, "once")

    def shutdown_during_the_ack(self):
        worker = self.first_worker(lease=90)
        with fault("hold", "/ack") as await_hit:
            note_quickly.delay("once")
            await_hit()
            worker.terminate()
            worker.await_log("Warm shutdown")
            time.sleep(3)  # longer than the task's time limit
            self.assertEqual(runs(), [])
        self.assertEqual(worker.wait(PATIENCE), 0)
        self.assertEqual((runs(), self.counts()), (["once"], {}))

    def worker_error_during_the_ack(self):
        worker = self.first_worker(lease=90)
        with fault("hold", "/ack") as await_hit:
            note.delay("once")
            await_hit()
            app.control.broadcast("break_loop")
            worker.await_log("breaking the loop")
        worker.wait(PATIENCE)
        self.assertEqual((runs(), self.counts()), (["once"], {}))

    def cancel_during_the_ack(self):
        worker = self.first_worker(lease=90)
        with fault("hold", "/ack") as await_hit:
            result = note.delay("cancelled")
            await_hit()
            self.queue.jobs().cancel(offset=0)
        until(lambda: result.state == "REVOKED")
        self.check_runs(worker)

    def replaced_children(self):
        """Only a task that has a process is acknowledged, however many processes have exited."""
        group(note.s("a"), crash.s("b"), note.s("c"), hold_once.s("running"), note.s("d"), note.s("e"))()
        worker = self.first_worker(lease=90, worker_max_tasks_per_child=1, worker_prefetch_multiplier=6)
        until(lambda: "running" in runs())
        worker.terminate()
        worker.await_log("Warm shutdown")
        self.assertEqual(sum(self.counts().values()), 6 - len(runs()))
        finish("running")
        self.assertEqual(worker.wait(PATIENCE), 0)
        self.check_runs(self.second_worker(), "running", *"abcde")

    def healthy_tasks_need_no_marker(self):
        worker = self.first_worker(lease=90, concurrency=4)
        names = [str(n) for n in range(40)] + ["acknowledged on receipt"]
        self.assertEqual(group(map(note.s, names))().get(PATIENCE), names)
        self.check_runs(worker, *names)
        self.assertNotIn(DROPPED, worker.log())
        self.assertNotIn("started/", str(requests("/kv")))

    def shared_renewals(self):
        """Holds 40 leases for longer than their length, and counts the requests that renew them."""
        names = [str(n) for n in range(40)]
        group(map(hold.s, names))()
        worker = self.first_worker(lease=30, worker_prefetch_multiplier=40)
        until(lambda: self.counts() == {"running": 40})
        time.sleep(32)
        self.assertEqual([job.attempts for job in self.queue.jobs().list("running")], [1] * 40)
        sent = requests("/lease")
        finish(*names)
        self.check_runs(worker, *names)
        self.assertLess(len(sent), 60)  # 3 on an idle machine, and 120 if each goes alone
