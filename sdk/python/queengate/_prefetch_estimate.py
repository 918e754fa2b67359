"""Predicts how many jobs a consumer starts before more can arrive."""

import math
from collections.abc import Iterable

from ._clock import now
from ._lease import Lease

_HORIZON = 0.1  # seconds in which a consumer must expect to start all the jobs that it prefetches
_MAX_PER_WORKER = 3
_PAUSE = 1  # second after a return, so that a mix of quick and slow jobs does not cause one after another
_ROUND_TRIPS = 2  # covers slow responses, and the time between two acks


def was_interrupted(job: Lease) -> bool:
    """Whether an earlier lease of the job may have expired."""
    fields = job.messages[0]
    return bool(fields["deliveryAttempt"] > fields.get("failures", 0) + 1)


class PrefetchEstimate:
    def __init__(self, concurrency: int) -> None:
        self.round_trip = 0.0
        self._most = _MAX_PER_WORKER * concurrency
        self._offered = False  # by the last response to an ack
        self._interrupted = 0  # running jobs
        self._recent = 0.0  # quick jobs in about the last _HORIZON
        self._updated = now()
        self._paused_until = -math.inf

    def begin(self, job: Lease) -> float:
        """Records the start of a job, and returns the time to pass to `end`."""
        self._interrupted += was_interrupted(job)
        return now()

    def end(self, job: Lease, began: float) -> None:
        self._interrupted -= was_interrupted(job)
        self.note_finished([now() - began])

    def note_finished(self, handler_times: Iterable[float]) -> None:
        time = now()
        self._recent *= math.exp((self._updated - time) / _HORIZON)
        self._updated = time
        self._recent += sum(seconds < _HORIZON for seconds in handler_times)

    def note_response(self, offered: bool, took: float) -> None:
        """Records whether a response offers prefetching, and how long after the end of a job it has arrived."""
        self.round_trip += (took - self.round_trip) / 4
        self._offered = offered
        if not offered:
            self._recent = 0

    def pause(self) -> None:
        self._paused_until = now() + _PAUSE

    def wanted(self) -> int:
        """Returns how many jobs the consumer should have beyond those of its workers."""
        if not self._offered or self._interrupted or now() < self._paused_until:
            return 0
        expected = self._recent * min(_ROUND_TRIPS * self.round_trip / _HORIZON, 1)
        return min(int(expected), self._most)
