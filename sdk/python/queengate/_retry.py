"""How long a call is retried, and how long it pauses between attempts."""

import math
import random
from collections.abc import Callable
from typing import NamedTuple

from ._clock import now, sleep
from ._errors import QueengateError, RateLimitError, UnavailableError
from ._slots import SlotWaitError

Notify = Callable[[QueengateError], None]
Retried = tuple[type[QueengateError], ...]

TRANSIENT: Retried = (RateLimitError, UnavailableError)
ONLY_429: Retried = (RateLimitError,)
NOTHING: Retried = ()
RATE_LIMIT_SECONDS = 120

_MAX_OUTAGE_SECONDS = 600  # for which a lease is kept beyond its expiry
_OUTAGE_CODES = ("database_unavailable", "broker_unavailable", "cluster_moving")


class Outages:
    """When a client last got an outage report. After an outage, the server extends the leases that were live."""

    def __init__(self) -> None:
        self._reported_at = self._gateway_down_at = -math.inf

    def record(self, error: QueengateError, gateway_down: bool = False) -> None:
        """Takes the failure of a renewal, a handler's commit, an ack or one item of an ack."""
        if error.code in _OUTAGE_CODES and error.status in (200, 503):
            self._reported_at = now()
        if gateway_down:
            self._gateway_down_at = now()

    def deadline(self, length: float, expiry: float, with_gateway_down: bool) -> float:
        """Returns when a lease must be given up.

        A gateway that is down for this worker may serve others, so that must not prolong a handler of an ordered partition.
        """
        reported_at = max(self._reported_at, self._gateway_down_at) if with_gateway_down else self._reported_at
        return max(expiry, min(reported_at + length, expiry + _MAX_OUTAGE_SECONDS))


class LeaseTerm(NamedTuple):
    """A consumer's lease at the start of a call. Later renewals must not keep a failing ack alive forever."""

    length: float
    expiry: float
    outages: Outages
    unordered: bool = False
    limited: Callable[[], bool] | None = None  # set for an ack; see Lease.limit_acks

    def deadline(self, error: QueengateError) -> float:
        """A late ack is at worst refused, so it waits for a gateway on any queue, unless that would delay a shutdown."""
        if not self.limited:
            return self.outages.deadline(self.length, self.expiry, self.unordered)
        patient = not self.limited()
        if patient and not error.status:
            return self.expiry + _MAX_OUTAGE_SECONDS
        return self.outages.deadline(self.length, self.expiry, patient)


class Retry:
    """The retry budget of one call, and whether any of its attempts may have taken effect."""

    def __init__(self, budget: float = 0, notify: Notify | None = None, retried: Retried = TRANSIENT,
                 lease: LeaseTerm | None = None) -> None:
        self.unsure = False
        self.lease = lease
        self._budget = budget
        self._late = bool(lease and now() >= lease.outages.deadline(lease.length, lease.expiry, False))
        self._notify = notify
        self._retried = retried
        self._failing_since: float | None = None
        self._limited_since: float | None = None
        self._backoff = 0.25

    async def wait(self, error: QueengateError, repeatable: bool = True) -> bool:
        """Sleeps until the next attempt is due. Returns False if there must be none."""
        self.unsure = self.unsure or error.outcome == "unknown"
        if self.unsure:
            error.outcome = "unknown"
        if not isinstance(error, self._retried) or isinstance(error, SlotWaitError):
            return False
        if isinstance(error, RateLimitError):
            self._failing_since, self._limited_since = None, self._limited_since or now()
            end = self._limited_since + max(self._budget, RATE_LIMIT_SECONDS)
        elif repeatable or not self.unsure:
            self._failing_since = self._failing_since or now()
            end = self._failing_since + (0 if self._delays_shutdown() else self._budget)
        else:
            return False
        if self.lease and self._retried is TRANSIENT:
            end = max(end, self.lease.deadline(error))
        if (left := end - now()) <= min(error.retry_after or 0, self._longest_pause(error)):
            return False
        await self.pause(error, left)
        return True

    async def pause(self, error: QueengateError | None = None, at_most: float = math.inf) -> None:
        """Sleeps between two attempts, whatever is left of the budget."""
        if error and self._notify:
            self._notify(error)
        if error and error.retry_after:
            pause = error.retry_after * random.uniform(1, 1.05)
        else:
            pause = self._backoff * random.uniform(0.5, 1)
            self._backoff = min(2 * self._backoff, 2)
        await sleep(min(pause, at_most, self._longest_pause(error)))

    def _delays_shutdown(self) -> bool:
        """Whether this is a stopping consumer's ack that began after its lease deadline, not counting gateway reports."""
        return bool(self._late and self.lease and self.lease.limited and self.lease.limited())

    def _longest_pause(self, error: QueengateError | None) -> float:
        return self.lease.length / 3 if self.lease and not isinstance(error, RateLimitError) else math.inf
