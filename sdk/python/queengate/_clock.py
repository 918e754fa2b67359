"""The SDK's clock and timers. They keep running when a test freezes time, because the server's leases do too.

Tools such as freezegun replace `time.monotonic`, which stops every timer of asyncio.
"""

import asyncio
import functools
import math
import sys
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Generator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from types import BuiltinFunctionType
from typing import Any, Generic, Protocol, TypeVar

T = TypeVar("T")

# A partial hides the function from tools that search all modules for it.
if sys.platform == "win32":
    now: Callable[[], float] = functools.partial(time.monotonic)
else:
    now: Callable[[], float] = functools.partial(time.clock_gettime, time.CLOCK_MONOTONIC)


class Cancellable(Protocol):
    def cancel(self) -> object: ...


class _ThreadTimer:
    """Calls a function on the running loop after a delay, without reading the loop's clock."""

    def __init__(self, seconds: float, callback: Callable[[], object]) -> None:
        loop = asyncio.get_running_loop()
        self._cancelled = cancelled = threading.Event()

        def wait_and_call() -> None:
            if not cancelled.wait(min(seconds, threading.TIMEOUT_MAX)):
                with suppress(RuntimeError):  # the loop has closed
                    loop.call_soon_threadsafe(lambda: cancelled.is_set() or callback())

        threading.Thread(target=wait_and_call, name="queengate-timer", daemon=True).start()

    def cancel(self) -> None:
        self._cancelled.set()


def use_real_time(loop: asyncio.AbstractEventLoop) -> None:
    """Gives this clock to a loop that the SDK owns."""
    if isinstance(loop, asyncio.BaseEventLoop):  # uvloop has a clock of its own
        setattr(loop, "time", now)


def _loop_may_be_frozen() -> bool:
    return not isinstance(time.monotonic, BuiltinFunctionType) and asyncio.get_running_loop().time is not now


def call_later(seconds: float, callback: Callable[[], object]) -> Cancellable:
    if _loop_may_be_frozen():
        return _ThreadTimer(seconds, callback)
    return asyncio.get_running_loop().call_later(seconds, callback)


class Alarm:
    """Calls a function no later than asked. An earlier timer is kept, because one per job costs much CPU."""

    def __init__(self, callback: Callable[[], object]) -> None:
        self._callback = callback
        self._timer: Cancellable | None = None
        self._due = math.inf

    def ring_by(self, due: float) -> None:
        if due < self._due:
            self.cancel()
            self._timer, self._due = call_later(due - now(), self._ring), due

    def cancel(self) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer, self._due = None, math.inf

    def _ring(self) -> None:
        self._timer, self._due = None, math.inf
        self._callback()


def time_limit(seconds: float) -> AbstractAsyncContextManager[object]:
    """Like `asyncio.timeout`."""
    if _loop_may_be_frozen():
        return _time_limit_by_thread(seconds)
    return asyncio.timeout(seconds)


@asynccontextmanager
async def _time_limit_by_thread(seconds: float) -> AsyncIterator[None]:
    async with asyncio.timeout(None) as limit:
        timer = _ThreadTimer(seconds, lambda: limit.reschedule(-math.inf))
        try:
            yield
        finally:
            timer.cancel()


async def limit_if_suspended(work: Awaitable[T], seconds: float) -> T:
    """Awaits within a time limit. Work that finishes without waiting, such as reading a cache, saves the cost of the timer."""
    steps = work.__await__()
    try:
        awaited = next(steps)
    except StopIteration as finished:
        result: T = finished.value
        return result
    async with time_limit(seconds):
        return await _Suspended(steps, awaited)


class _Suspended(Generic[T]):
    """The rest of a coroutine whose last step yielded `awaited`."""

    def __init__(self, steps: Generator[Any, Any, T], awaited: object) -> None:
        self._steps = steps
        self._awaited = awaited

    def __await__(self) -> Generator[Any, Any, T]:
        step: Callable[[], object]
        while True:
            try:
                yield self._awaited
            except BaseException as error:
                step = functools.partial(self._steps.throw, error)
            else:
                step = self._steps.__next__
            try:
                self._awaited = step()
            except StopIteration as finished:
                result: T = finished.value
                return result


async def sleep(seconds: float) -> None:
    due = asyncio.Event()
    timer = call_later(seconds, due.set)
    try:
        await due.wait()
    finally:
        timer.cancel()


async def wait_all(futures: "Collection[asyncio.Future[Any]]", seconds: float) -> None:
    """Returns when all futures are done or the time has passed, and cancels none of them."""
    # time_limit would not do: in Python 3.11.2 it raises CancelledError in a task that cleans up after its cancellation.
    if futures:
        racing = [asyncio.create_task(asyncio.wait(list(futures))), asyncio.create_task(sleep(seconds))]
        try:
            await asyncio.wait(racing, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in racing:
                task.cancel()
