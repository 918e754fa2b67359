"""Keeps async handlers that block the event loop from starving lease renewals and acks."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from ._clock import call_later, now, sleep, wait_all

_TICK = 0.025
_BLOCKED_AFTER = 0.1
_MAX_PAUSE = 2  # for requests that take longer, as in an outage


class LoopMonitor:
    """Notices when a loop has been blocked, and then holds new handlers back until pending requests are done.

    Without that, each turn of the loop runs one handler of every worker, and a renewal needs several turns.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._watches: set[BlockWatch] = set()
        self._requests: set[asyncio.Future[None]] = set()
        self._blocked = False
        self._pause: asyncio.Task[None] | None = None
        self._ticked = now()
        self._timer = call_later(_TICK, self._tick)

    def holds_handlers(self) -> bool:
        return bool(self._pause) or self.check() or self._blocked

    async def wait_for_turn(self) -> None:
        """Returns when a handler may start. The caller must call it without awaiting anything in between."""
        while self.holds_handlers():
            self._pause = pause = self._pause or self._loop.create_task(self._let_requests_finish())
            await asyncio.shield(pause)
            # The first handler to wake always starts. Another task may block every turn of the loop.
            if self._pause is pause:
                self.check()
                self._blocked, self._pause = False, None
                return

    def check(self) -> bool:
        """Records whether the loop has been blocked since the last tick."""
        if (lag := now() - self._ticked) < _BLOCKED_AFTER:
            return False
        self._blocked, self._ticked = True, now()
        for watch in self._watches:
            watch.longest = max(watch.longest, lag)
        return True

    def _tick(self) -> None:
        self.check()
        self._ticked = now()
        self._timer = call_later(_TICK, self._tick)

    async def _let_requests_finish(self) -> None:
        await sleep(0.005)  # renewals and acks that are due start now
        await wait_all(self._requests, _MAX_PAUSE)


_monitors: dict[asyncio.AbstractEventLoop, LoopMonitor] = {}


@contextmanager
def before_handlers() -> Iterator[None]:
    """Marks a renewal or an ack that handlers must not starve."""
    done: asyncio.Future[None] = asyncio.Future()
    requests = monitor._requests if (monitor := _monitors.get(done.get_loop())) else set()
    requests.add(done)
    try:
        yield
    finally:
        requests.remove(done)
        done.cancel()


class BlockWatch:
    """Records the longest block of the running loop until `end`. The loop is monitored while it has a watch."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        self.longest = 0.0
        self.monitor = _monitors[loop] = _monitors.get(loop) or LoopMonitor(loop)
        self.monitor._watches.add(self)

    def advice(self, lease: int) -> str:
        """Returns text to append to the report of a lost lease, if a blocked event loop is the likely cause."""
        if self.longest < lease / 3:
            return ""
        return (f"; the event loop was blocked for {self.longest:.1f} s, so the lease could not be renewed:"
                f" raise lease (now {lease} s) or move blocking work to a thread")

    def end(self) -> None:
        self.monitor._watches.remove(self)
        if not self.monitor._watches:
            self.monitor._timer.cancel()
            del _monitors[self.monitor._loop]
