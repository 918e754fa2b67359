"""Releases the leases of a consumer's pops whose responses were lost."""

import asyncio
import random

from ._clock import wait_all
from ._codec import encode_object
from ._errors import QueengateError, RateLimitError
from ._retry import NOTHING, TRANSIENT, Retry
from ._transport import Transport

_MAX_IDS = 256  # the server's limit
_AGAIN_AFTER = 2  # an id is sent a second time, because a crashed broker's claim may commit late
_RETRY_PAUSE = 1  # on average, so that consumers which fail together do not retry together
_MAX_FAILURES = 600  # ends the retries after about ten minutes
_CLOSE_SECONDS = 2


class LostPops:
    """It logs no errors, because without it the leases merely expire."""

    def __init__(self, transport: Transport, queue: str, group: str | None) -> None:
        self._transport = transport
        self._queue = queue
        self._group = group
        self._pending: dict[str, bool] = {}  # True once the server has confirmed the first release
        self._failures = 0  # in a row
        self._closed = False
        self._task: asyncio.Task[None] | None = None
        self._pause: asyncio.Future[None] | None = None

    def add(self, pop_id: str) -> None:
        """Takes the id of an attempt that has ended, and whose response will never be used.

        In a long outage it keeps the first ids, because the later attempts have reached no broker.
        """
        if self._closed or len(self._pending) >= _MAX_IDS:
            return
        self._pending[pop_id] = False
        if not self._task or self._task.done():
            self._task = asyncio.create_task(self._run())

    async def close(self, seconds: float) -> None:
        """Makes one more attempt if a pop has not been released yet, and waits at most `seconds` for it."""
        self._closed = True
        if self._pause:
            self._pause.cancel()
        if self._task:
            await wait_all([self._task], min(seconds, _CLOSE_SECONDS))

    def cancel(self) -> None:
        self._closed = True
        if self._task:
            self._task.cancel()

    async def _run(self) -> None:
        while self._pending and not self._closed:
            pause = await self._release()
            if self._pending and not self._closed:
                self._pause = asyncio.get_running_loop().create_future()
                await wait_all([self._pause], pause)
        if not all(self._pending.values()):
            await self._release()

    async def _release(self) -> float:
        """Sends one request, and returns the pause before the next."""
        ids, refused = list(self._pending), False
        body = encode_object(queue=self._queue, consumerGroup=self._group, popIds=ids)
        try:
            await self._transport.request("POST", "lost-pops/release", body, retry=Retry(retried=NOTHING))
        except QueengateError as error:
            if isinstance(error, TRANSIENT) and self._failures < _MAX_FAILURES:
                self._failures += 1
                pause = _RETRY_PAUSE * random.uniform(0.5, 1.5)
                return max(pause, error.retry_after or 0) if isinstance(error, RateLimitError) else pause
            refused = True
        self._failures = 0
        for pop_id in ids:
            if refused or self._pending[pop_id]:
                del self._pending[pop_id]
            else:
                self._pending[pop_id] = True
        return _AGAIN_AFTER
