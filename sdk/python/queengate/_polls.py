"""The long polls that a consumer's free workers share."""

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Any

from ._clock import now
from ._delivery import pop
from ._errors import QueengateError
from ._lease import Lease
from ._retry import NOTHING, RATE_LIMIT_SECONDS, TRANSIENT, Retry
from ._subscription import Subscription

_MAX_POLLS = 4
_MAIN_POLL_SECONDS = 25
_EXTRA_POLL_SECONDS = 1
_QUICK_SECONDS = 0.5  # a poll that gets messages sooner allows one more poll
_EARLY_SECONDS = 0.2  # a main poll that is empty sooner, as from a draining broker, is followed by a pause


def _lease_age(messages: list[dict[str, Any]], length: int) -> float:
    """Only the server's clock tells a long wait from a slow response. If ours is ahead, that costs one early renewal."""
    if not messages or not (expiry := messages[0].get("leaseExpiresAt")):
        return 0
    return max(time.time() + length - datetime.fromisoformat(expiry).timestamp(), 0)


class Polls:
    """Asks for one lease per free worker; only acks prefetch.

    An idle consumer holds one poll. While messages keep arriving, extra polls cover the round trips of that one. They wait
    only briefly, because each takes one of the plan's parked polls, and an aborted one costs a release.
    """

    def __init__(self, subscription: Subscription, start_worker: Callable[[Lease], None]) -> None:
        self._sub = subscription
        self._start_worker = start_worker
        self._limit = 1
        self._main: asyncio.Task[None] | None = None
        self._pauses = Retry()
        self._logged: str | None = None  # why the main poll is failing

    def start(self) -> None:
        """Divides the free workers among the polls that may start."""
        while self._sub.free > 0 and not self._sub.is_stopping():
            extra = self._main in self._sub.polls
            if extra and len(self._sub.polls) >= self._limit:
                return
            leases = min(self._sub.free, math.ceil(self._sub.concurrency / self._limit))
            self._sub.free -= leases
            poll = self._sub.spawn(self._poll(leases, extra))
            self._sub.polls.add(poll)
            poll.add_done_callback(self._sub.polls.remove)
            poll.add_done_callback(lambda _: self.start())
            if not extra:
                self._main = poll

    def free_workers(self, count: int) -> None:
        self._sub.free += count
        if 0 < self._sub.free <= count:  # workers that become free in the same turn of the loop share a poll
            asyncio.get_running_loop().call_soon(self.start)

    async def _poll(self, workers: int, extra: bool) -> None:
        sub, began = self._sub, now()
        wait = _EXTRA_POLL_SECONDS if extra else _MAIN_POLL_SECONDS
        target = f"{sub.pop_target}&timeout={wait * 1000}&leases={workers}"
        retry = Retry(math.inf, lambda error: self._main_failed(error, now() - began), NOTHING if extra else TRANSIENT)
        leases: list[Lease] = []
        with suppress(*TRANSIENT):
            response = await pop(sub.transport, target, wait, retry, sub.lost_pops.add)
            leases = sub.receive(response, min(_lease_age(response["messages"], sub.lease), now() - began))
        for lease in leases:
            self._start_worker(lease)
        took = now() - began
        self._limit = min(self._limit + (took < _QUICK_SECONDS), _MAX_POLLS) if leases else 1
        if not extra:
            self._logged = None
            if leases or took >= _EARLY_SECONDS:
                self._pauses = Retry()
            else:
                await self._pauses.pause()
        self._sub.free += workers - len(leases)

    def _main_failed(self, error: QueengateError, took: float) -> None:
        if error.status == 429 and took < RATE_LIMIT_SECONDS:
            return
        self._limit = 1
        if (cause := error.message if error.code == "degraded" else error.code) != self._logged:
            self._logged = cause
            self._sub.log.warning("queue %r: cannot poll for messages; will retry: %s", self._sub.queue, error)
