"""Gives each write that Celery repeats four faults, and compares what callers were told with what is stored and run."""

import uuid
from concurrent.futures import ThreadPoolExecutor

from celery import chord, group
from faults import fault
from shop import add, app, grow_chord, hold, note, note_late, reject_once, retry_once
from support import DAY, PATIENCE, Scenario, finish, runs, until


class Writes(Scenario):
    def setUp(self):
        super().setUp()
        self.expected_runs = []

    def start_worker(self, *args, **options):
        self.worker("--without-mingle", *args, broker_transport_options={"lease": 10, **options})

    def under_faults(self, pattern, write, newer=None, method="POST"):
        """For each fault, calls `write` and then `newer` with a new name, and yields that name with the result of `write`.

        `newer` runs before the late request arrives, or while the repeat is held. By default it runs another task.
        """
        for kind in "lost", "late", "429", "newer":
            name = f"{kind}-{uuid.uuid4().hex}"
            print("fault:", name, pattern, flush=True)
            with ThreadPoolExecutor() as threads, fault(kind, pattern.replace("NAME", name), method) as await_hit:
                call = threads.submit(write, name)
                await_hit()
                if kind != "newer":
                    call.result()
                (newer or self.run_another)(name)
            yield name, call.result()

    def run_another(self, name):
        self.expected_runs.append(other := name.upper())
        self.assertEqual(note.delay(other).get(PATIENCE), other)

    def delayed_tasks(self):
        return [self.queue.timer(timer.key).data for timer in self.queue.timers()]

    def delayed_names(self):
        return [task["body"][0][0] for task in self.delayed_tasks()]

    def check_runs(self, **left):
        until(lambda: self.counts() == left)
        self.stop(self.programs[0])
        self.assertCountEqual(runs(), self.expected_runs)

    def check_task(self, pattern, task, *args, times=1, **options):
        def run(name):
            return task.apply_async([name, *args], task_id=name, **options).get(PATIENCE)

        for name, result in self.under_faults(pattern, run):
            self.assertEqual([result, app.AsyncResult(name).result], [name, name])
            self.expected_runs += [name] * times

    def quick(self):
        self.start_worker()
        for pattern in "/push.*NAME", "/ack.*NAME", "/kv.*NAME.*SUCCESS":
            self.check_task(pattern, note)
        self.check_runs()

    def sends(self):
        self.start_worker()
        self.check_task("/timers.*NAME", note, countdown=3)
        self.check_task("/push.*NAME", note, queue="everyone")
        self.check_task('/push.*NAME.*"retries":1', retry_once, times=2)
        self.check_task("/kv.*NAME.*RETRY", retry_once, times=2)
        self.check_runs()

    def acks(self):
        def reject(name):
            reject_once.apply_async([name, False], task_id=name)
            until(lambda: name in dead_letters())

        def dead_letters():
            return [letter.data["body"][0][0] for letter in self.queue.dead_letters()]

        self.start_worker()
        self.check_task("/ack.*NAME", note_late)
        self.check_task('/ack.*NAME.*"retry"', reject_once, True, times=2)
        rejected = [name for name, _ in self.under_faults('/ack.*NAME.*"dlq"', reject)]
        self.expected_runs += rejected
        self.check_runs(dead=4)
        self.assertCountEqual(dead_letters(), rejected)

    def renewals(self):
        self.start_worker()
        for name, result in self.under_faults("/lease", hold.delay):
            finish(name)
            self.assertEqual(result.get(PATIENCE), name)
            self.expected_runs.append(name)
        self.check_runs()

    def start_markers(self):
        def redeliver(name):
            result = note.apply_async([name], queue=name)
            queue = self.qg.queue(name)
            queue.release(*until(queue.pop))
            app.control.add_consumer(name)
            return result.get(PATIENCE)

        self.start_worker()
        for name, result in self.under_faults("/kv.*started/", redeliver):
            self.assertEqual((result, self.counts(name)), (name, {}))
            self.expected_runs.append(name)
        self.check_runs()

    def long_delays(self):
        def revoke(_):
            (result := delayed.pop()).revoke()
            self.programs[0].await_log(f"Discarding revoked task: shop.note[{result.id}]")
            until(lambda: result.state == "REVOKED")

        self.start_worker()
        delayed = [result for _, result in self.under_faults(
            "/timers.*NAME", lambda name: note.apply_async([name], task_id=name, countdown=DAY))]
        self.assertCountEqual(self.delayed_names(), [result.id for result in delayed])
        for _ in self.under_faults("/timers/celery/", revoke, method="DELETE"):
            self.assertCountEqual(self.delayed_names(), [result.id for result in delayed])
        self.check_runs()

    def repeated_delays(self):
        def deliver_early(name):  # as the server does at the plan's timer horizon
            envelope["headers"]["id"], envelope["body"][0] = name, [name]
            self.queue.push(envelope, transaction_id=f"{name}/1")
            until(lambda: self.queue.timer(f"{name}/1"))

        note.apply_async(["template"], countdown=DAY)
        [envelope] = self.delayed_tasks()
        self.start_worker()
        names = [name for pattern in ("/timers.*NAME", "/ack.*NAME") for name, _ in self.under_faults(pattern, deliver_early)]
        self.check_runs(delayed=len(names) + 1)
        self.assertCountEqual(self.delayed_names(), ["template", *names])

    def events(self):
        def succeeded():
            bodies = [record.data["body"] for record in self.qg.queue("celery.broadcast").fetch(0, partition="celeryev").records]
            events = [event for body in bodies for event in (body if isinstance(body, list) else [body])]
            return [event["result"].strip("'") for event in events if event["type"] == "task-succeeded"]

        self.start_worker("--task-events", "--without-heartbeat", events=True)
        self.check_task("/push.*NAME.*task-succeeded", note)
        until(lambda: set(succeeded()) >= set(self.expected_runs))
        self.check_runs()
        self.assertCountEqual(succeeded(), self.expected_runs)

    def purges(self):
        def delay(name):
            note.apply_async([name], task_id=name, countdown=DAY)

        def purge(name):
            delay(name)
            app.control.purge()

        self.start_worker()
        reject_once.delay("dead", False)  # so that a purge cancels each task instead of clearing the queue
        until(lambda: self.counts() == {"dead": 1})
        for name, _ in self.under_faults("/jobs/cancel.*NAME", purge, lambda name: delay(name.upper())):
            self.assertEqual(self.delayed_names(), [name.upper()])

    def new_queues(self):
        for name, _ in self.under_faults("/configure.*NAME", lambda name: note.apply_async(["first"], queue=name),
                                         lambda name: note.apply_async(["second"], queue=name)):
            queue = self.qg.queue(name)
            self.assertTrue(queue.settings().unordered)
            self.assertCountEqual([record.data["body"][0] for record in queue.fetch(0).records], [["first"], ["second"]])

    def states(self):
        def progress(name):
            backend.store_result(name, "begun", "PROGRESS")
            backend.store_result(name, "x" * 100_000, "HALFWAY")

        def forget(name):
            backend.store_result(name, "old", "SUCCESS")
            backend.forget(name)

        backend = app.backend
        for pattern, write in [("/kv.*NAME.*RETRY", lambda name: backend.mark_as_retry(name, ValueError("old"))),
                               ("/kv.*NAME.*base64", progress), ("/kv.*delete.*NAME", forget)]:
            for name, _ in self.under_faults(pattern, write, lambda name: backend.mark_as_failure(name, ValueError("new"))):
                result = app.AsyncResult(name)
                self.assertEqual((result.state, str(result.result)), ("FAILURE", "new"))
        self.assertEqual(list(self.qg.kv("celery-results").list("part/")), [])

    def check_chords(self, header, want, *patterns):
        def run(_):
            body = chord(header(), note.s())()
            result = body.get(PATIENCE)
            until(lambda: not self.qg.kv("celery-results").get(f"chord-unlock-{body.parent.id}/count"))
            return result

        for pattern in patterns:
            for _, result in self.under_faults(pattern, run):
                self.assertEqual(result, want)
                self.expected_runs.append(str(want))

    def chords(self):
        self.start_worker()
        self.check_chords(lambda: [add.s(1, 1), add.s(2, 2)], [2, 4], '/size", "value"', 'index..: 1.*"incr"',
                          '/finisher.*"expect"', '/finisher", "value": ""', '"delete", "key": "[^"]*/count')
        self.check_runs()

    def changing_chords(self):
        self.start_worker()
        self.check_chords(lambda: [grow_chord.s(5)], [5, 5], '/added/.*"incr"')
        self.check_chords(lambda: [add.s(1, 1) | group(add.s(1), add.s(2))], [[3, 4]], '/header", "value"')
        self.check_runs()
