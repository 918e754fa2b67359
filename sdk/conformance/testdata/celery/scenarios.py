"""Scenarios with real Celery workers. celery_test.go and celery_long_test.go run them one by one."""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
import uuid
from datetime import datetime, timedelta, timezone
from pathlib import Path
from unittest import mock

from celery import Celery, chord, group
from celery.app.task import Context
from celery.exceptions import ImproperlyConfigured, TimeoutError
from faults import requests
from kombu.exceptions import EncodeError, OperationalError
from shop import FOLDER, URL, add, app, describe, fail, grow_chord, hold, hold_and_retry, note, refuse, repeat, retry_twice
from support import DAY, PATIENCE, Scenario, finish, harness_step, runs, until


def inspect(worker):
    return app.control.inspect([worker.name], timeout=PATIENCE)


class Pools(Scenario):
    def check(self, pool, **settings):
        worker = self.worker(pool=pool, **settings)
        self.assertEqual(add.delay(2, 3).get(PATIENCE), 5)
        self.assertEqual(retry_twice.delay().get(PATIENCE), 2)
        self.assertEqual(chord([add.s(n, n) for n in range(12)], describe.s())().get(PATIENCE), str(list(range(0, 24, 2))))
        self.assertEqual(inspect(worker).ping(), {worker.name: {"ok": "pong"}})
        self.assertNotIn(os.environ["KEY"], str([inspect(worker).stats(), inspect(worker).conf(), app.bugreport()]))

        both = group(hold.s("a"), hold.s("b"))()
        until(lambda: len(runs()) == 2)
        finish("a", "b")
        self.assertEqual(both.get(PATIENCE), ["a", "b"])
        self.stop(worker)
        self.assertEqual(self.counts(), {})
        self.assertEqual(self.queue.settings().completed_retention, timedelta(hours=1))
        self.assertNotRegex(worker.log(), "Traceback|ERROR|no effect")

    def prefork(self):
        self.check("prefork", worker_max_tasks_per_child=8)  # so it also forks while it holds leases

    def threads(self):
        self.check("threads")

    def gevent(self):
        self.check("gevent")

    def tls(self):
        with self.assertRaisesRegex(ConnectionError, "certificate"):
            app.connection().ensure_connection(max_retries=0, reraise_as_library_errors=False)
        app.conf.broker_transport_options = options = {"ca_file": os.environ["CA_FILE"]}
        self.check("prefork", broker_transport_options=options)

    def guide(self):
        guide = Path("../../../../docs/guides/celery.md").read_text()
        for name, source in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", guide, re.DOTALL):
            (FOLDER / name).write_text(source)
        os.chdir(FOLDER)
        os.environ["BROKER_URL"] = URL
        self.start("-A", "tasks", "worker", "--concurrency=1").await_log(" ready.")
        self.assertEqual(subprocess.check_output([sys.executable, "call.py"], text=True), "5\n")

    def beat(self):
        def every_second(name):
            return {name: {"task": "shop.note", "schedule": 1, "args": [name]}}

        self.worker("--beat", f"--schedule={FOLDER}/embedded", beat_schedule=every_second("embedded"))
        self.start("beat", f"--schedule={FOLDER}/alone", beat_schedule=every_second("alone"))
        until(lambda: runs().count("embedded") >= 2 and runs().count("alone") >= 2)


class Messages(Scenario):
    def arguments_arrive_exactly(self):
        self.worker()
        describe.delay("Zoë").get(PATIENCE)
        stored = self.queue.fetch(0).records[0].data
        self.assertEqual((stored["task"], stored["body"][0]), ("shop.describe", ["Zoë"]))
        values = [2**200, float("nan"), -0.0, 1e300, "\0 \ud800 😀", {"data": 1, "payload": {"value": 2}}, uuid.uuid4(),
                  datetime(2030, 1, 2), json.loads("[" * 60 + "]" * 60), {"a, b": "c: d"}, "C:\\users, \0"]
        cases = [(value, options) for value in values
                 for options in ({}, {"countdown": 0.2}, {"serializer": "pickle"}, {"compression": "zlib"})]
        cases.append((b"\xff\0", {"serializer": "msgpack"}))
        for value, result in [(value, describe.apply_async([value], **options)) for value, options in cases]:
            self.assertEqual(result.get(PATIENCE), ascii(value))
        self.assertEqual(add.delay("\0", "\ud800").get(PATIENCE), "\0\ud800")

    def bad_ones_become_dead_letters(self):
        self.worker()
        refuse.delay()
        app.send_task("shop.unknown")
        self.queue.push({"not": "a task"})
        stored = self.queue.fetch(0).records[0].data
        self.queue.push({**stored, "body": "{", "properties": {**stored["properties"], "body_encoding": "utf-8"}})
        self.queue.push({**stored, "headers": {**stored["headers"], "compression": "application/x-gzip"}})
        self.qg.queue("celery.broadcast").push("no command", partition="celery.pidbox")
        until(lambda: self.counts() == {"dead": 5})
        self.assertEqual(sum("cannot decode" in letter.error for letter in self.queue.dead_letters()), 3)
        self.assertTrue(inspect(self.programs[0]).ping())

    def routing(self):
        note.apply_async(["topic"], exchange="topics", routing_key="mail.welcome", headers={"queengate_partition": "ann"})
        self.assertEqual([job.partition for job in self.qg.queue("mail").jobs().list("waiting")], ["ann"])
        with self.assertRaisesRegex(OperationalError, "no queue is bound"):
            note.apply_async(["lost"], exchange="topics", routing_key="post.welcome")
        self.worker(pool="solo")
        self.worker(pool="solo")
        note.apply_async(["all"], queue="everyone")
        until(lambda: sorted(runs()) == ["all", "all", "topic"])

    def events(self):
        app.conf.broker_transport_options = options = {"events": True}
        self.worker("--task-events", broker_transport_options=options)
        seen = []
        with app.connection() as connection:
            receiver = app.events.Receiver(connection, handlers={"task-succeeded": seen.append})
            receiver.on_consume_ready = lambda *_, **__: add.delay(2, 3)
            events = receiver.consume(timeout=PATIENCE)
            until(lambda: next(events) or seen)
            events.close()
        self.assertEqual(seen[0]["result"], "5")

    def single_gets(self):
        with app.connection() as connection, connection.SimpleQueue("plain") as plain:
            plain.put({"n": 1})
            plain.get_nowait().requeue()
            message = plain.get(timeout=PATIENCE)
            self.assertEqual((message.payload, message.delivery_info["redelivered"]), ({"n": 1}, True))
            message.ack()
        self.assertEqual(self.counts("plain"), {})

    def purge(self):
        def purge_three():
            note.delay("purged"), note.delay("purged"), note.apply_async(["purged"], countdown=DAY)
            with app.connection() as connection:
                self.assertEqual(connection.default_channel.queue_declare("celery", passive=True).message_count, 2)
            self.assertEqual([app.control.purge(), app.control.purge()], [3, 0])

        purge_three()
        self.worker(concurrency=1, worker_prefetch_multiplier=1)
        refuse.delay()
        running = hold.delay("running")
        until(runs)
        purge_three()
        self.assertEqual(self.counts(), {"running": 1, "dead": 1})
        finish("running")
        running.get(PATIENCE)
        self.assertEqual(runs(), ["running"])


class Settings(Scenario):
    def warnings(self):
        before = self.queue.configure(retry_limit=9)
        app.conf.broker_transport_options = {"visibility_timeout": 3600, "leese": 5}
        app.conf.task_send_sent_event = True
        with self.assertLogs("queengate", "WARNING") as logs:
            for priority in 0, 5, 6:
                add.apply_async([1, 2], priority=priority)
        for text in "'visibility_timeout'", "'leese'", "no priorities", "must be unordered", "events are dropped":
            self.assertEqual(sum(text in line for line in logs.output), 1, text)
        self.assertEqual(self.queue.settings(), before)

    def without_the_import(self):
        program = """if True:
            import celery, sys
            app = celery.Celery(broker=sys.argv[1].removeprefix("queengate+"))
            app.conf.update(broker_transport="queengate.celery:Transport", broker_connection_timeout=60)
            app.send_task("shop.add")"""
        subprocess.run([sys.executable, "-c", program, URL], check=True)
        self.assertEqual(self.counts(), {"waiting": 1})

    def mistakes(self):
        with self.assertRaisesRegex(OperationalError, "cannot encode"):
            add.apply_async([1, 2], time_limit=float("inf"))
        for settings, kind, text in [
            ({"broker_url": URL.replace("://:", "://")}, ImproperlyConfigured, "colon before the key"),
            ({"broker_url": URL.replace("+http", "")}, ImproperlyConfigured, "without TLS"),
            ({"broker_url": [URL, URL]}, ImproperlyConfigured, "single URL"),
            ({"broker_url": URL.replace("@", "x@")}, OperationalError, "unauthorized"),
            ({"broker_url": URL, "broker_transport_options": {"lease": "30s"}}, ImproperlyConfigured, "number of seconds"),
        ]:
            with self.assertRaisesRegex(kind, text) as caught:
                Celery(changes={**settings, "broker_connection_timeout": PATIENCE}).send_task("shop.add")
            self.assertNotIn(os.environ["KEY"], str(caught.exception))

    def connections_leave_nothing_behind(self):
        worker = self.worker()

        def resources_after(pings):
            for _ in range(pings):
                with app.connection() as connection:
                    self.assertTrue(app.control.ping([worker.name], timeout=PATIENCE, connection=connection))
            return threading.active_count() + len(os.listdir("/dev/fd"))

        self.assertGreater(resources_after(2) + 5, resources_after(30))
        self.qg.queue("celery.broadcast").clear()  # its offsets start again
        resources_after(1)

    def restricted_key(self):
        self.queue.configure(unordered=True)
        self.qg.queue("celery.broadcast").configure(retention=300)
        worker = self.worker("--queues=celery")
        self.assertEqual(chord([add.s(1, 2), retry_twice.s()], describe.s())().get(PATIENCE), "[3, 2]")
        delayed = note.apply_async(["revoked"], countdown=DAY)
        self.assertEqual(len(inspect(worker).scheduled()[worker.name]), 1)
        delayed.revoke()
        until(lambda: not self.counts())
        with self.assertRaisesRegex(OperationalError, "restricted"):
            add.apply_async([1, 2], queue="mail")

    def key_for_one_queue(self):
        (note.si("first") | note.si("second")).delay()
        worker = self.worker("--queues=celery", task_track_started=True)
        until(lambda: runs() == ["first", "second"])
        worker.await_log("cannot store the state SUCCESS")
        worker.await_log("must be unordered")
        worker.await_log("cannot receive remote control")
        self.stop(worker)

    def rate_limits(self):
        self.worker()
        names = [str(n) for n in range(30)]
        self.assertEqual(group(map(note.s, names))().get(PATIENCE), names)
        self.assertCountEqual(runs(), names)
        harness_step()

    def waiting_sender(self):
        with self.assertLogs("queengate", "WARNING") as logs:
            until(lambda: note.delay("a") and logs.output)
            note.delay("b"), note.delay("c")
        [line] = logs.output
        self.assertRegex(line, "waiting for the limit .*msgs")

    def idle_worker(self):
        self.worker("--queues=celery", concurrency=4)
        harness_step()


class Results(Scenario):
    def keys(self):
        return [entry.key for entry in self.qg.kv("celery-results").list()]

    def sizes(self):
        self.worker()
        large = repeat.delay("abc", 300_000)
        self.assertEqual(large.get(PATIENCE), "abc" * 300_000)
        large.forget()
        self.assertEqual(self.keys(), [])
        app.backend.store_result("progress", "x" * 200_000, "PROGRESS")
        app.backend.store_result("progress", "done", "SUCCESS")
        app.backend.store_result("progress", None, "STARTED")
        self.assertEqual((app.AsyncResult("progress").result, len(self.keys())), ("done", 1))
        for too_large in repeat.delay("x", 2 << 20), fail.delay(2 << 20):
            with self.assertRaisesRegex(EncodeError, "stores at most"):
                too_large.get(PATIENCE)
        until(lambda: not self.counts())

    def progress(self):
        for n in range(20):
            app.backend.store_result("task", n, "PROGRESS")
        self.assertEqual(len(requests("/kv")), 20)
        other = Celery(backend=URL, set_as_current=False).backend
        for backend, state in (other, "STARTED"), (app.backend, "PROGRESS"), (other, "SUCCESS"):
            backend.store_result("task", None, state)
            self.assertEqual(app.AsyncResult("task").state, state)
        app.backend.store_result("task", None, "PROGRESS")
        self.assertEqual(app.AsyncResult("task").state, "SUCCESS")

    def expiry_and_compression(self):
        app.conf.update(result_expires=timedelta(hours=1), result_failure_expires=timedelta(hours=5), result_compression="zlib")
        app.backend.mark_as_done("done", "x" * (2 << 20))
        app.backend.mark_as_failure("failed", ValueError())
        self.assertEqual(len(app.AsyncResult("done").get(PATIENCE)), 2 << 20)
        left = [entry.expires_at - datetime.now(timezone.utc) for entry in self.qg.kv("celery-results").list()]
        self.assertEqual([round(each / timedelta(hours=1)) for each in left], [1, 5])

    def chords(self):
        self.worker()
        self.assertIn(chord([grow_chord.s()], describe.s())().get(PATIENCE), ["[1, 5]", "[5, 1]"])
        wide = chord((add.s(n, 0).set(ignore_result=True) for n in range(250)), describe.s())
        self.assertEqual(wide().get(PATIENCE), str(list(range(250))))
        failed = chord([add.s(1, 1), fail.s(1)], describe.s())()
        self.assertRegex(repr(failed.get(PATIENCE, propagate=False)), "ChordError.*ValueError")
        until(lambda: [key.rpartition("/")[2] for key in self.keys() if key.startswith("chord")] == ["finisher"] * 3)

    def redelivered_chord_members(self):
        def bodies_after(*members):
            for index in members:
                request = Context(id=f"task-{index}", group="g", group_index=index, chord=describe.s())
                app.backend.on_chord_part_return(request, "SUCCESS", index)
            return [record.data["body"][0] for record in self.queue.fetch(0).records]

        app.backend.set_chord_size("g", 3)
        self.assertEqual(bodies_after(2, 2, 0, 2), [])
        with mock.patch.object(app, "send_task", side_effect=SystemExit), self.assertRaises(SystemExit):
            bodies_after(1)  # its worker dies before it has sent the body
        self.assertEqual(bodies_after(0), [])
        self.assertEqual(bodies_after(1, 1, 0, 2), [[[0, 1, 2]]])

    def chord_members_take_few_requests(self):
        def finish_member(index, result):
            request = Context(id=f"task-{index}", group="g", group_index=index, chord=describe.s())
            before = len(requests("/kv"))
            app.backend.mark_as_done(request.id, result, request)
            return len(requests("/kv")) - before

        app.backend.set_chord_size("g", 4)
        app.backend.store_result("task-1", None, "STARTED")
        large = "x" * 70_000
        self.assertEqual([finish_member(0, 0), finish_member(1, 1), finish_member(2, large)], [1, 2, 2])
        finish_member(0, "delivered again")
        self.assertEqual(self.queue.fetch(0).records, [])
        finish_member(3, 3)
        self.assertEqual([record.data["body"][0] for record in self.queue.fetch(0).records], [[[0, 1, large, 3]]])
        self.assertEqual([app.AsyncResult(f"task-{index}").result for index in range(4)], [0, 1, large, 3])

    def parents_are_checked_together(self):
        members = [app.AsyncResult(f"task-{n}") for n in range(250)]
        body = app.AsyncResult("body", parent=app.GroupResult("g", members))
        with self.assertRaises(TimeoutError):
            body.get(timeout=0.2)
        self.assertEqual(len([request for request in requests("/kv") if "meta-task-" in str(request)]), 3)
        app.backend.mark_as_failure("task-249", KeyError("lost"))
        with self.assertRaises(KeyError):
            body.get(PATIENCE)

    def polling(self):
        with self.assertRaises(TimeoutError):
            app.GroupResult("g", [app.AsyncResult(str(n)) for n in range(2000)]).get(timeout=3)
        harness_step()


class Delays(Scenario):
    def list_revoke_and_run_now(self):
        worker = self.worker()
        revoked = note.apply_async(["revoked"], countdown=DAY)
        early = note.apply_async(["early"], eta=datetime.now(timezone.utc).replace(tzinfo=None) + timedelta(days=200))
        self.assertEqual(self.counts(), {"delayed": 2})
        self.assertEqual([task["request"]["id"] for task in inspect(worker).scheduled()[worker.name]], [revoked.id, early.id])
        revoked.revoke()
        worker.await_log("Discarding revoked task")
        [job] = self.queue.jobs().list("delayed")
        self.assertLessEqual(job.deliver_at.timestamp(), time.time() + 6 * DAY + 1)  # so no built-in plan has refused it
        self.queue.jobs().retry(job)
        early.get(PATIENCE)
        until(lambda: revoked.state == "REVOKED")
        self.assertEqual(runs(), ["early"])

    def check_punctual(self, tasks, seconds):
        eta = datetime.now(timezone.utc) + timedelta(seconds=seconds)
        for result in [note.apply_async(["due"], eta=eta) for _ in range(tasks)]:
            result.get(PATIENCE)
            self.assertGreater(result.date_done, eta - timedelta(seconds=0.1))
        self.assertEqual(runs(), ["due"] * tasks)

    def beyond_the_horizon(self):
        self.worker()
        note.apply_async(["far"], countdown=DAY)
        until(lambda: self.queue.fetch(0).high_watermark >= 2 and self.counts() == {"delayed": 1})
        self.check_punctual(1, 6)

    def beyond_the_timer_quota(self):
        self.worker()
        with self.assertLogs("queengate", "WARNING") as logs:
            until(lambda: note.apply_async(["far"], countdown=DAY) and logs.output)
        self.assertIn("timers_quota_exceeded", logs.output[0])
        self.check_punctual(3, 4)


class Leases(Scenario):
    def killed_worker(self):
        lease, names = 5, ["a", "b", "c"]
        results = group(map(hold.s, names))()
        for _ in range(2):  # which also makes the prefetched tasks crash suspects
            worker = self.worker(concurrency=1, broker_transport_options={"lease": lease})
            worker.await_log("] received", 3)
            worker.kill_all()
        time.sleep(lease + 1)
        self.assertNotIn("running", self.counts())
        finish(*names)
        self.worker()
        self.assertEqual(results.get(PATIENCE), names)

    def warm_shutdown(self):
        running = hold.delay("running")
        worker = self.worker(concurrency=1)
        until(runs)
        prefetched = note.delay("prefetched")
        worker.await_log("] received", 2)
        worker.terminate()
        self.worker()
        time.sleep(35)  # longer than the lease, and than the SDK's own stop timeout
        finish("running")
        self.assertEqual(worker.wait(PATIENCE), 0)
        self.assertEqual([running.get(PATIENCE), prefetched.get(PATIENCE)], ["running", "prefetched"])
        until(lambda: not self.counts())
        self.assertEqual(runs(), ["running", "prefetched"])

    def cold_shutdown(self):
        hold.delay("running")
        worker = self.worker(broker_transport_options={"lease": 3600})
        until(runs)
        worker.send_signal(signal.SIGQUIT)
        worker.wait(PATIENCE)
        self.assertEqual(len(self.queue.pop(wait=20)), 1)

    def database_outage(self):
        worker = self.worker("--task-events", concurrency=4, broker_transport_options={"events": True})
        results = group(hold.s("during"), hold.s("after"), hold_and_retry.s("retried"))()
        until(lambda: len(runs()) == 3)
        self.worker()  # it would get a task whose lease expires
        harness_step()
        finish("during", "retried")
        buffered = note.delay("buffered")
        time.sleep(45)
        harness_step()
        buffered.get(PATIENCE)
        finish("after")
        self.assertEqual(results.get(PATIENCE), ["during", "after", "retried"])
        until(lambda: not self.counts())
        self.assertCountEqual(runs(), ["during", "after", "retried", "buffered"])
        self.assertNotIn("lease lost", worker.log())
        self.assertTrue(inspect(worker).ping())

    def failed_reply(self):
        result = hold.delay("running")
        worker = self.worker(broker_transport_options={"retry_for": 0})
        until(runs)
        harness_step()  # the server now refuses replies
        app.control.ping(timeout=0.1)
        worker.await_log("Control command error")
        add.delay(1, 2).get(PATIENCE)
        finish("running")
        result.get(PATIENCE)
        until(lambda: not self.counts())
        self.assertEqual(runs(), ["running"])

    def lost_lease(self):
        result = hold.delay("running")
        worker = self.worker(broker_transport_options={"lease": 5})
        until(runs)
        worker.send_signal(signal.SIGSTOP)
        time.sleep(7)
        worker.send_signal(signal.SIGCONT)
        worker.await_log("lease lost")
        until(lambda: any(job.attempts > 1 for job in self.queue.jobs().list("running")))
        add.delay(1, 2).get(PATIENCE)
        finish("running")
        result.get(PATIENCE)
        until(lambda: not self.counts())
        self.assertEqual(runs(), ["running"])

    def lease_given_up(self):
        """The server still holds the lease, so a release would let another worker start the running task."""
        hold.delay("running")
        worker = self.worker(broker_transport_options={"lease": 5})
        worker.await_log("lease lost")
        add.delay(1, 2).get(PATIENCE)
        harness_step()
        finish("running")

    def cancelled_job(self):
        hold.delay("running")
        worker = self.worker(concurrency=1)
        until(runs)
        note.delay("cancelled")
        worker.await_log("] received", 2)
        self.queue.jobs().cancel(offset=1)
        worker.await_log("its handler did not finish")
        finish("running")
        worker.await_log("Discarding revoked task")
        self.assertEqual(runs(), ["running"])

    def busy_worker_keeps_no_task(self):
        self.worker(concurrency=1, worker_prefetch_multiplier=1)
        hold.delay("running")
        until(runs)
        other = note.apply_async(["other"], queue="mail")  # the busy worker's open poll gets it
        self.worker()
        self.assertEqual(other.get(PATIENCE), "other")

    def forked_child_keeps_no_poll_open(self):
        worker = self.worker(broker_transport_options={"lease": 3600})
        add.delay(1, 2).get(PATIENCE)
        app.control.pool_grow(destination=[worker.name], reply=True, timeout=PATIENCE)
        until(lambda: len(inspect(worker).stats()[worker.name]["pool"]["processes"]) == 3)
        app.control.cancel_consumer("mail", destination=[worker.name], reply=True, timeout=PATIENCE)
        self.worker("--queues=celery")  # meanwhile, the first aborts its poll
        result = note.apply_async(["ran"], queue="mail")
        app.control.add_consumer("mail")
        self.assertEqual(result.get(PATIENCE), "ran")

    def queues_take_turns(self):
        for n in range(3):
            for queue in "abc":
                hold.apply_async([f"{queue}{n}"], queue=queue)
        self.worker("--queues=a,b,c", concurrency=1, worker_prefetch_multiplier=1)
        for started in range(6):
            until(lambda: len(runs()) > started)
            until(lambda: sum(self.counts(queue).get("running", 0) for queue in "abc") == 1)
            finish(runs()[started])
        self.assertEqual({name[0] for name in runs()[:6]}, set("abc"))
