"""Passes work from other threads to an event loop."""

import asyncio
from collections import deque
from collections.abc import Callable


class Inbox:
    """Like `call_soon_threadsafe`, but wakes the loop once for many calls. Each wake-up is a system call and a GIL switch."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._calls: deque[Callable[[], object]] = deque()
        self._scheduled = False

    def post(self, call: Callable[[], object]) -> None:
        """Schedules a call, which must not raise."""
        self._calls.append(call)
        self.wake()

    def add(self, call: Callable[[], object]) -> None:
        """Like `post`, but the call may wait until the next `wake`."""
        self._calls.append(call)

    def wake(self) -> None:
        if self._calls and not self._scheduled:
            try:
                self._scheduled = True
                self.loop.call_soon_threadsafe(self._drain)
            except RuntimeError:  # the loop has closed
                pass
            except BaseException:  # such as Ctrl-C
                self._scheduled = False
                raise

    def _drain(self) -> None:
        self._scheduled = False
        for _ in range(len(self._calls)):
            self._calls.popleft()()
