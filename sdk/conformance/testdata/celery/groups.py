"""The tasks of a group share requests. These tests need no worker, and each has a queue of its own."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from celery import chord, group
from celery.exceptions import SoftTimeLimitExceeded
from celery.signals import after_task_publish
from faults import fault, requests
from kombu import Producer
from kombu.exceptions import OperationalError
from shop import app, note
from support import Scenario, until


class Groups(Scenario):
    def setUp(self):
        super().setUp()
        self.name = self._testMethodName
        self.queue = self.qg.queue(self.name)
        self.queue.configure(unordered=True)

    def task(self, value, **options):
        return note.s(value).set(queue=self.name, **options)

    def tasks(self, values):
        return [self.task(value) for value in values]

    def stored(self):
        return [record.data["body"][0][0] for record in self.queue.fetch(0).records]

    def pushes(self):
        return [body["items"] for body in requests("/push") if body["items"][0]["queue"] == self.name]

    def test_group_and_chord_share_requests(self):
        with fault("slow", "/push"):
            group(self.tasks(range(60)))()
            self.assertEqual(self.stored(), list(range(60)))
            self.assertLessEqual(len(self.pushes()), 15)
            chord(self.tasks(range(60, 120)), note.s())()
        self.assertEqual(self.stored(), list(range(120)))
        self.assertLessEqual(len(self.pushes()), 30)
        self.assertLessEqual(max(map(len, self.pushes()[1:])), 10, "a tenth of the burst, which the first response names")

    def test_repeated_request_stores_each_task_once(self):
        for n, kind in enumerate(["lost", "late", "429"]):
            with fault(kind, f'/push.*"body":..{20 * n + 10}]') as await_hit:
                group(self.tasks(range(20 * n, 20 * n + 20)))()
                await_hit()
        self.assertEqual(self.stored(), list(range(60)))

    def test_call_returns_only_when_all_are_stored(self):
        with ThreadPoolExecutor() as threads:
            with fault("hold", "/push.*last") as await_hit:
                call = threads.submit(group(self.tasks(["first", "last"])))
                await_hit()
                self.assertRaises(TimeoutError, call.result, 0.2)
            call.result()
        self.assertEqual(self.stored(), ["first", "last"])

    def test_nothing_follows_a_refused_task(self):
        with fault("slow", "/push"), self.assertRaisesRegex(OperationalError, "payload"):
            group(self.tasks([0, 1, 2, "x" * 30_000, *range(4, 200)]))()
        self.assertEqual(self.stored(), [0, 1, 2])
        with self.assertRaisesRegex(OperationalError, "payload"):
            group(self.tasks([3, "x" * 30_000]))()
        group(self.tasks([4, 5]))()
        self.assertEqual(self.stored(), list(range(6)))

    def test_slow_generator_holds_no_task_back(self):
        def generate():
            yield from self.tasks(range(5))  # Celery reads ahead
            until(self.stored)
            yield self.task(5)

        group(generate())()
        self.assertEqual(self.stored(), list(range(6)))

    def test_tasks_before_an_exception_are_stored(self):
        with fault("slow", "/push"), self.assertRaisesRegex(Exception, "not JSON serializable"):
            group(self.tasks([0, 1, 2, object(), 4]))()
        self.assertEqual(self.stored(), [0, 1, 2])

    def test_interrupt_ends_the_wait(self):
        def raise_limit(*_):
            raise SoftTimeLimitExceeded()

        def interrupt():
            for _ in range(10):  # each is refused for 100 ms, so the caller is waiting by now
                count = len(self.pushes())
                until(lambda: len(self.pushes()) > count)
            os.kill(os.getpid(), signal.SIGUSR1)

        signal.signal(signal.SIGUSR1, raise_limit)
        threading.Thread(target=interrupt).start()
        with fault("limited", "/push"), self.assertRaises(SoftTimeLimitExceeded):
            group(self.tasks(range(3)))()
        group(self.tasks([3]))()
        self.assertEqual(self.stored(), [3])

    def test_countdown_and_partition_are_kept(self):
        group(self.task(0), self.task(1, countdown=600), self.task(2, headers={"queengate_partition": 7}), self.task(3))()
        self.assertEqual(self.stored(), [0, 3])
        self.assertEqual([timer.data["body"][0] for timer in map(self.queue.timer, (t.key for t in self.queue.timers()))], [[1]])
        self.assertEqual(len(self.queue.fetch(0, partition="7").records), 1)

    def test_signal_reports_only_stored_tasks(self):
        def published(**_):
            seen.append(len(self.stored()))

        seen = []
        after_task_publish.connect(published)
        self.addCleanup(after_task_publish.disconnect, published)
        with fault("slow", "/push"):
            group(self.tasks(range(4)))()
        self.assertEqual(seen, [1, 2, 3, 4])

    def test_producer_batch(self):
        with fault("slow", "/push"), app.producer_or_acquire() as producer, producer.batch():
            self.assertTrue(producer.supports_batch_publish)
            for task in self.tasks(range(60)):
                task.apply_async(producer=producer)
        self.assertEqual(self.stored(), list(range(60)))
        self.assertLessEqual(len(self.pushes()), 15)

    def test_kombu_without_batches(self):
        with mock.patch.object(Producer, "batch", mock.PropertyMock(side_effect=AttributeError)):
            group(self.tasks(range(5)))()
        self.assertEqual([len(items) for items in self.pushes()], [1] * 5)
