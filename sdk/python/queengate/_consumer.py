"""Starts and stops a consumer: its polls, and one worker for each batch that they bring."""

import asyncio

from ._backlog import BacklogWatch
from ._clock import Alarm, now, wait_all
from ._lease import Lease
from ._polls import Polls
from ._prefetch import PrefetchBuffer
from ._prefetch_estimate import PrefetchEstimate
from ._renewal import Renewals
from ._returns import Returns
from ._shared_acks import SharedAcks
from ._subscription import Subscription
from ._thread_acks import SentAck, ThreadAcks
from ._worker import Worker

STOP_TIMEOUT = 20  # with _FINAL_ACK_SECONDS, below the 30 seconds after which Kubernetes kills a process

_REST_SECONDS = 1  # for which a replaced worker is kept, because creating one per job costs much CPU time
_FINAL_ACK_SECONDS = 5  # granted after the stop timeout
_ABORT_AFTER = 1  # from a stop to the abort of open polls; a response on its way has a lease that must be released


class Consumer:
    def __init__(self, sub: Subscription) -> None:
        self.stop = sub.stop
        self._sub = sub
        self._polls = Polls(sub, self._start_worker)
        self._returns = Returns(sub)
        estimate = PrefetchEstimate(sub.concurrency if sub.prefetch else 0)
        self._buffer = PrefetchBuffer(estimate, self._start_prefetched, self._returns.add)
        self._renewals = Renewals(sub)
        self._backlog = BacklogWatch(sub.transport, sub.queue, sub.group, sub.concurrency, sub.batch)
        self._workers: dict[asyncio.Task[None], Worker] = {}
        self._resting: list[asyncio.Future[Lease | None]] = []
        self._rest_alarm = Alarm(self._dismiss_resting)
        self._ended = asyncio.Event()

    async def run(self) -> None:
        sub = self._sub
        consumers = sub.transport.connections().consumers
        self._acks = SharedAcks(sub, self._buffer)  # these need the running loop
        self._thread_acks = ThreadAcks(sub, self._buffer, self._acks, self._start_worker)
        consumers.add(self.shut_down)
        try:
            deadline = await self._poll_until_stopped()
            await self._await_workers(deadline)
        finally:
            try:
                await self._interrupt_workers()
            finally:
                consumers.discard(self.shut_down)
                self._ended.set()
        if sub.fatal:
            raise sub.fatal

    def resize(self, concurrency: int) -> None:
        """Changes how many leases it asks for; 0 pauses it. Running handlers and open polls are not affected."""
        change, self._sub.concurrency = concurrency - self._sub.concurrency, concurrency
        self._polls.free_workers(change)

    async def shut_down(self) -> None:
        self._sub.stopping.set()
        await self._ended.wait()

    async def _poll_until_stopped(self) -> float:
        """Returns the time until which handlers may run."""
        sub = self._sub
        watch = asyncio.create_task(self._backlog.run())
        signals = [asyncio.create_task(event.wait()) for event in (sub.stop, sub.stopping)
                   if isinstance(event, asyncio.Event)]
        try:
            self._polls.start()
            if not sub.is_stopping():
                await asyncio.wait(signals, return_when=asyncio.FIRST_COMPLETED)
            sub.stopping.set()
            self._buffer.clear()
            self._dismiss_resting()
            deadline = now() + sub.stop_timeout
            await wait_all(sub.polls, min(_ABORT_AFTER, sub.stop_timeout))
        finally:
            sub.stopping.set()
            for task in (watch, *signals, *sub.polls):
                task.cancel()
        await sub.yield_to_polls()
        return deadline

    async def _await_workers(self, deadline: float) -> None:
        """Also waits for the acks of jobs that threads have left behind, which may start further workers."""
        while True:
            self._thread_acks.flush()
            if not (tasks := [*self._workers, *self._thread_acks.requests]) or now() >= deadline:
                return
            await wait_all(tasks, deadline - now())

    async def _interrupt_workers(self) -> None:
        sub = self._sub
        sub.out_of_time = True
        self._buffer.clear()
        self._dismiss_resting()
        for worker in self._workers.values():
            worker.runner.wake()
        deadline = now() + _FINAL_ACK_SECONDS
        try:
            await self._await_workers(deadline)
            await wait_all(sub.polls, deadline - now())
            await wait_all(self._returns.requests, deadline - now())
            await sub.lost_pops.close(deadline - now())
        finally:
            sub.lost_pops.cancel()
            for task in self._workers:
                if task.cancel():
                    sub.log.warning("queue %r: stopped before an ack was confirmed; messages may repeat", sub.queue)
            for task in sub.background:
                task.cancel()

    def _start_worker(self, lease: Lease, sent: SentAck | None = None) -> None:
        worker = Worker(self._sub, self._acks, self._buffer, self._renewals, self._backlog, self._thread_acks)
        task = self._sub.spawn(worker.run(lease, self._rest, sent))
        self._workers[task] = worker
        task.add_done_callback(self._end_worker)

    def _start_prefetched(self, job: Lease | None) -> None:
        if not job:
            self._polls.free_workers(1)
        elif self._resting:
            self._resting.pop().set_result(job)
        else:
            self._start_worker(job)

    async def _rest(self) -> Lease | None:
        if self._sub.is_stopping():
            return None
        job: asyncio.Future[Lease | None] = asyncio.Future()
        self._resting.append(job)
        self._rest_alarm.ring_by(now() + _REST_SECONDS)
        return await job

    def _dismiss_resting(self) -> None:
        self._rest_alarm.cancel()
        while self._resting:
            job = self._resting.pop()
            if not job.cancelled():
                job.set_result(None)

    def _end_worker(self, task: "asyncio.Task[None]") -> None:
        worker = self._workers.pop(task)
        if not worker.replaced and not self._buffer.reserve():
            self._polls.free_workers(1)
