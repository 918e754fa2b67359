"""Bounds the requests that a client has in flight."""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Callable

from ._clock import call_later, now
from ._errors import UnavailableError

GENERAL_SLOTS = 128
LEASE_SLOTS = 64  # for acks and renewals

_MAX_WAIT_SECONDS = 600


class SlotWaitError(UnavailableError):
    """A call has waited too long behind other requests, and must not be retried."""


class Slots:
    """A semaphore that serves attempts in order of arrival, and fails them when the server stops responding."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: OrderedDict[asyncio.Event, None] = OrderedDict()
        self._responded_at = -math.inf

    async def acquire(self, timeout: float) -> None:
        """Takes a slot. `timeout` is that of the attempt."""
        if self._free:
            self._free -= 1
            return
        woken = asyncio.Event()
        self._waiting[woken] = None
        try:
            await self.wait_while(lambda: woken in self._waiting, woken, timeout)
        except BaseException:
            if woken in self._waiting:
                del self._waiting[woken]
            else:
                self.release()
            raise

    async def wait_while(self, blocked: Callable[[], bool], woken: asyncio.Event, timeout: float) -> None:
        """Waits behind other requests, and raises if they get no response. Set `woken` when `blocked` may have changed."""
        arrived = now()
        while blocked():
            timer = call_later(self._time_left(arrived, timeout), woken.set)
            try:
                await woken.wait()
            finally:
                timer.cancel()
            woken.clear()

    def release(self, status: int = 0) -> None:
        """Frees a slot. `status` is that of its request's response, if it got one."""
        if 0 < status < 500:
            self._responded_at = now()
        if self._waiting:
            self._waiting.popitem(last=False)[0].set()
        else:
            self._free += 1

    def _time_left(self, arrived: float, timeout: float) -> float:
        """Returns how much longer an attempt may wait, or raises its error."""
        if (in_total := arrived + _MAX_WAIT_SECONDS - now()) <= 0:
            raise SlotWaitError("request not sent: it waited ten minutes behind other requests", code="connection_failed")
        if (for_response := max(arrived, self._responded_at) + timeout - now()) <= 0:
            raise UnavailableError("request not sent: the requests before it are failing or get no response",
                                   code="connection_failed")
        return min(in_total, for_response)
