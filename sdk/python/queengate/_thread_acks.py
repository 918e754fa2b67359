"""Lets a handler's thread go on to a prefetched job without the event loop, and completes the jobs that it leaves behind."""

import asyncio
import functools
from collections import deque
from collections.abc import Awaitable, Callable

from ._clock import Alarm, now, wait_all
from ._inbox import Inbox
from ._lease import Lease
from ._prefetch import PrefetchBuffer
from ._prefetch_estimate import was_interrupted
from ._shared_acks import BACKGROUND_SPACING, AckResult, Completion, SharedAcks
from ._subscription import Subscription

SentAck = Callable[[], Awaitable[AckResult]]


def _may_leave(job: Lease) -> bool:
    """Whether a thread may go on by itself. Prefetching is off until the loop sees the end of an interrupted job."""
    return len(job.messages) == 1 and now() < job.upkeep_at and not was_interrupted(job)


class ThreadAcks:
    """Acknowledges the jobs that threads have finished. If an ack fails or is slow, `adopt` starts a worker for the job."""

    def __init__(self, sub: Subscription, buffer: PrefetchBuffer, acks: SharedAcks,
                 adopt: Callable[[Lease, SentAck], None]) -> None:
        self.requests: set[asyncio.Task[None]] = set()
        self._sub = sub
        self._buffer = buffer
        self._acks = acks
        self._adopt = adopt
        self._finished: deque[tuple[Completion, float]] = deque()  # with the time that each handler took
        self._inbox = Inbox(asyncio.get_running_loop())
        self._scheduled = False
        self._alarm = Alarm(self.flush)
        self._flushed_at = 0.0

    def await_job(self, finished: Lease) -> None:
        """Waits if a prefetched job is on its way, and could be exchanged for this one."""
        if _may_leave(finished):
            self._buffer.block_for_job(finished.upkeep_at - now())

    def exchange(self, finished: Lease, took: float) -> Lease | None:
        """Takes over a finished job if a prefetched one is here, and returns that."""
        if not _may_leave(finished) or not (following := self._buffer.take()):
            return None
        finished.finish(0)
        self._finished.append((Completion(finished, False, now()), took))
        if not self._scheduled or len(self._finished) >= self._acks.background_calls:
            self._scheduled = True
            self._inbox.post(self._schedule)
        following.limit_acks(self._sub.is_stopping)
        return following

    def _schedule(self) -> None:
        if len(self._finished) >= self._acks.background_calls:
            self.flush()
        elif self._scheduled:
            self._alarm.ring_by(self._flushed_at + BACKGROUND_SPACING)

    def flush(self) -> None:
        """Sends the acks of all finished jobs."""
        self._alarm.cancel()
        self._scheduled, self._flushed_at = False, now()
        while count := min(len(self._finished), self._acks.background_calls):
            calls, times = zip(*(self._finished.popleft() for _ in range(count)))
            self._buffer.estimate.note_finished(times)
            request = self._sub.spawn_in_background(self._complete(list(calls)))
            self.requests.add(request)
            request.add_done_callback(self.requests.remove)

    async def _complete(self, calls: list[Completion]) -> None:
        sending = self._sub.spawn_in_background(self._acks.send(calls))
        await wait_all([sending], min(call.lease.upkeep_at for call in calls) - now())

        async def result(index: int) -> AckResult:
            return (await asyncio.shield(sending))[index]

        for index, call in enumerate(calls):
            if call.lease.acked:
                call.lease.close()
            else:
                self._adopt(call.lease, functools.partial(result, index))
