"""The times of prefetching, which sdk/conformance cannot check."""

import asyncio
import unittest
from unittest import mock

from queengate._handler import HandlerRunner
from queengate._lease import Delivery, Lease
from queengate._prefetch import PrefetchBuffer
from queengate._prefetch_estimate import PrefetchEstimate
from queengate._run import Run
from queengate._thread_acks import ThreadAcks
from queengate._tracing import NO_SPAN
from queengate._worker import Worker


def job(attempt=1, failures=0):
    return Lease([{"deliveryAttempt": attempt, "failures": failures}], 30, None)


class PrefetchTest(unittest.TestCase):
    def setUp(self):
        self.time = 0.0
        for module in ("_prefetch", "_prefetch_estimate", "_run", "_lease"):
            self.enterContext(mock.patch(f"queengate.{module}.now", lambda: self.time))
        self.alarm = self.enterContext(mock.patch("queengate._prefetch.Alarm"))

    def busy_estimate(self, seconds):
        """Returns the estimate of four workers whose jobs take so long."""
        estimate = PrefetchEstimate(4)
        for _ in range(500):
            estimate.note_response(True, 0.02)
            running = [estimate.begin(job()) for _ in range(4)]
            self.time += seconds
            for began in running:
                estimate.end(job(), began)
        return estimate

    def test_the_estimate_is_bounded_by_time(self):
        self.assertEqual([self.busy_estimate(seconds).wanted() for seconds in (0.001, 0.02, 0.11)], [12, 8, 0])

    def test_what_stops_prefetching(self):
        estimate = self.busy_estimate(0.001)
        estimate.begin(job(attempt=3, failures=2))
        self.assertEqual(estimate.wanted(), 12)
        began = estimate.begin(job(attempt=2))
        self.assertEqual(estimate.wanted(), 0)
        estimate.end(job(attempt=2), began)
        self.assertEqual(estimate.wanted(), 12)
        estimate.note_response(False, 0.02)
        self.assertEqual(estimate.wanted(), 0)

    def test_a_job_is_returned_after_250_ms_and_cannot_start(self):
        served, returned = [], []
        buffer = PrefetchBuffer(self.busy_estimate(0.001), served.append, returned.extend)
        check = self.alarm.call_args.args[0]
        waiting = job()
        buffer.receive(buffer.ask(1), [waiting])
        self.time += 0.24
        check()
        self.assertEqual(returned, [])
        self.time += 0.02
        self.assertFalse(Run(Delivery(waiting, 0), lambda: False, mock.Mock()).start())
        check()
        self.assertEqual((served, returned, buffer.ask(1)), ([], [waiting], None))

    def test_a_silent_request_holds_no_worker(self):
        served, returned = [], []
        buffer = PrefetchBuffer(self.busy_estimate(0.001), served.append, returned.extend)
        request, late = buffer.ask(1), job()
        self.assertEqual([buffer.reserve(), buffer.reserve()], [True, False])
        self.time += 0.28
        self.alarm.call_args.args[0]()
        buffer.receive(request, [late])
        self.assertEqual((served, returned), ([None], [late]))

    def test_the_timeout_applies_to_each_job_and_not_to_the_wait_between_them(self):
        following, jobs = job(), mock.Mock()
        run = Run(Delivery(job(), 0), lambda: False, mock.Mock(process=lambda _: NO_SPAN), jobs)
        jobs.exchange.return_value = following

        def wait(_):
            self.time += 0.2
            self.assertFalse(run.cancel(0.1))

        jobs.await_job = wait
        run.start()
        self.time += 0.05
        self.assertTrue(run.advance())
        self.assertEqual((run.current_lease(), jobs.exchange.call_args.args[1]), (following, 0.05))
        self.assertFalse(run.cancel(0.1))
        self.time += 0.11
        self.assertTrue(run.cancel(0.1))
        self.assertFalse(run.advance())

    def test_a_slow_exporter_times_out_no_message(self):
        for messages in (1, 2):
            def export():
                self.time += 0.2
                self.assertFalse(run.cancel(0.1))

            first = Delivery(Lease(job().messages * messages, 30, None), 0)
            tracer = mock.Mock(process=lambda _: mock.Mock(end=export))
            run = Run(first, lambda: False, tracer, mock.Mock(exchange=lambda *_: job()))
            run.start()
            self.assertEqual((run.advance(), run.cancel(0.1)), (True, False))

    def test_a_thread_does_not_start_an_old_job(self):
        old = job()
        old.note_prefetched(0.25)
        run = Run(Delivery(job(), 0), lambda: False, mock.Mock(), mock.Mock(exchange=lambda *_: old))
        run.start()
        self.time += 0.26
        self.assertEqual((run.advance(), run.current_lease(), run.started), (False, old, None))


class ThreadTest(unittest.IsolatedAsyncioTestCase):
    async def test_it_does_not_leave_an_interrupted_job(self):
        following = job()
        acks = ThreadAcks(mock.Mock(), mock.Mock(take=lambda: following), mock.Mock(background_calls=16), mock.Mock())
        self.assertIsNone(acks.exchange(job(attempt=2), 0))

    async def test_the_stop_timeout_completes_the_job_of_a_waiting_thread(self):
        def handler(run):
            run.advance()  # no job arrives
            return asyncio.Future()  # and the thread has not reported that yet

        sub = mock.Mock(handler=handler, is_stopping=lambda: False, out_of_time=True, timeout=None)
        runner = HandlerRunner(sub, mock.Mock(exchange=lambda *_: None))
        ack = await runner.handle(Delivery(job(), 0), mock.Mock())
        self.assertEqual(ack.status, "completed")


class RestingWorkerTest(unittest.IsolatedAsyncioTestCase):
    async def test_it_renews_its_next_lease_and_not_its_last(self):
        renewals = mock.Mock(keep=mock.AsyncMock(return_value=False))
        worker = Worker(mock.Mock(spawn=asyncio.create_task), mock.Mock(), mock.Mock(), renewals, mock.Mock())
        worker._ack_periodically = mock.AsyncMock()
        first, following = Lease([{}], 0.03, None), []

        async def handle(lease):
            while lease is not first and not renewals.keep.called:
                await asyncio.sleep(0.01)
            lease.end()
            worker.replaced = lease is first

        async def rest():
            renewals.keep.reset_mock()
            await asyncio.sleep(0.05)  # the renewal of the first lease would be due meanwhile
            following.append(Lease([{"partition": "p"}], 0.03, None))
            return following[0]

        worker._handle_all = handle
        await worker.run(first, rest)
        renewals.keep.assert_called_once_with(following[0])
