"""Holds leased jobs until a worker is free, or gives them back."""

import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from ._clock import Alarm, now
from ._lease import Lease
from ._prefetch_estimate import PrefetchEstimate

_MAX_WAIT = 0.25  # seconds that a prefetched job may wait for a worker
_CHECK_EVERY = 0.025


@dataclass(eq=False)
class PrefetchRequest:
    """The part of a pop that asks for jobs beyond those of free workers."""

    jobs: int
    deadline: float  # for starting them; the response may stay unread for long, so it counts from the request


class PrefetchBuffer:
    """`serve` gets the job for a worker that `reserve` has accepted, or None if that job does not arrive."""

    def __init__(self, estimate: PrefetchEstimate, serve: Callable[[Lease | None], None],
                 give_back: Callable[[list[Lease]], None]) -> None:
        self.estimate = estimate
        self._serve = serve
        self._give_back = give_back
        self._jobs: deque[Lease] = deque()
        self._requests: list[PrefetchRequest] = []  # the open ones, oldest first
        self._coming = 0  # the jobs that they ask for
        self._waiting = 0  # free workers; never more than _coming
        self._threads = 0  # in `block_for_job`
        self._changed = threading.Condition()  # guards _threads
        self._alarm = Alarm(self._check)

    def ask(self, room: int) -> PrefetchRequest | None:
        """Returns a request for up to `room` jobs, if there is a need. The caller must pass it to `receive`."""
        jobs = min(self.estimate.wanted() - self._spare(), room)
        if jobs <= 0:
            return None
        request = PrefetchRequest(jobs, now() + self.estimate.round_trip + _MAX_WAIT)
        self._requests.append(request)
        self._coming += jobs
        self._alarm.ring_by(now() + _CHECK_EVERY)
        return request

    def receive(self, request: PrefetchRequest, jobs: list[Lease]) -> None:
        """Takes the jobs that a request has brought, if any."""
        if request not in self._requests:  # the buffer has been cleared meanwhile
            self._give_back(jobs)
            return
        self._requests.remove(request)
        self._coming -= request.jobs
        start_by = min(now() + _MAX_WAIT, request.deadline)
        for job in jobs:
            job.note_prefetched(start_by)
        self._jobs += jobs
        self._serve_waiting()

    def reserve(self) -> bool:
        """Promises a free worker the next job, if one is here or on its way."""
        if self._spare() <= 0:
            return False
        self._waiting += 1
        self._serve_waiting()
        return True

    def block_for_job(self, seconds: float) -> None:
        """Blocks a handler's thread while a job for it is on its way, for at most so long."""
        if self._jobs or self._spare() <= 0:
            return
        with self._changed:
            self._threads += 1
            self._changed.wait_for(lambda: self._jobs or self._spare() < 0, min(seconds, _MAX_WAIT))
            self._threads -= 1

    def take(self) -> Lease | None:
        """Returns the oldest job, if one is here. Handlers' threads call it too, so jobs may vanish at any time."""
        try:
            return self._jobs.popleft()
        except IndexError:
            return None

    def clear(self, *also: Lease) -> None:
        """Gives back the buffered jobs, those that are on their way, and `also`. Prefetching then pauses."""
        self.estimate.pause()
        self._give_back([*also, *iter(self.take, None)])
        self._requests.clear()
        self._coming = 0
        self._alarm.cancel()
        self._serve_waiting()

    def _spare(self) -> int:
        """Returns the number of jobs that no worker or thread has reserved."""
        return len(self._jobs) + self._coming - self._waiting - self._threads

    def _serve_waiting(self) -> None:
        while self._waiting > (0 if self._jobs else self._coming):
            self._waiting -= 1
            self._serve(self.take())
        if self._threads:
            with self._changed:
                self._changed.notify_all()

    def _check(self) -> None:
        """Clears the buffer if its oldest job or request is overdue."""
        deadlines = [job.start_by for job in self._jobs.copy()] + [request.deadline for request in self._requests]
        if deadlines and now() > min(deadlines):
            self.clear()
        elif deadlines:
            self._alarm.ring_by(now() + _CHECK_EVERY)
