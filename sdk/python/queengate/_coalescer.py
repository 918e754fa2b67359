"""Groups concurrent calls into shared requests."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Generic, TypeVar

from ._clock import Cancellable, call_later, now

Call = TypeVar("Call")
Result = TypeVar("Result")
T = TypeVar("T")

ALONE_SECONDS = 10  # after a 413, because a shared request may exceed a limit that single calls fit
_HOLD_SECONDS = 0.005


class _Request(Generic[Call, Result]):
    def __init__(self) -> None:
        self.calls: dict[asyncio.Future[Result], Call] = {}  # whose callers still wait
        self.task: asyncio.Task[None] | None = None


class Coalescer(Generic[Call, Result]):
    """Sends a call at once, unless a request younger than 5 ms is under way. Calls that arrive meanwhile share the next.

    A distant or stalled request therefore holds later calls only briefly. `send` returns one result per call.
    `on_abandoned` gets a call that is cancelled after its request has started, and the task of that request.
    With `spacing`, a request holds later calls for that many seconds, however soon it ends.
    """

    def __init__(self, send: Callable[[list[Call]], Awaitable[Sequence[Result]]], max_calls: int,
                 on_abandoned: "Callable[[Call, asyncio.Task[None]], None]" = lambda call, task: None,
                 spacing: float = 0) -> None:
        self._spacing = spacing
        self._on_abandoned = on_abandoned
        self._send = send
        self.max_calls = max_calls
        self._loop = asyncio.get_running_loop()
        self._next: _Request[Call, Result] = _Request()
        self._hold_until = 0.0
        self._timer: Cancellable | None = None

    async def add(self, call: Call) -> Result:
        """Returns a call's result. Cancelling withdraws an unsent call, and aborts a request that has no other caller."""
        future: asyncio.Future[Result] = self._loop.create_future()
        request = self._next
        request.calls[future] = call
        if len(request.calls) >= self.max_calls:
            self._flush()
        elif not self._timer:
            # Even without a hold this waits for the next turn of the loop, so calls of the same turn stay together.
            self._timer = call_later(self._hold_until - now(), self._flush)
        try:
            return await future
        except asyncio.CancelledError:
            del request.calls[future]
            if request.task:
                self._on_abandoned(call, request.task)
                if not request.calls:
                    request.task.cancel()
            raise

    async def hold_during(self, request: Awaitable[T]) -> T:
        """Awaits a request, and holds new calls while it is young."""
        self._hold_until = until = now() + (self._spacing or _HOLD_SECONDS)
        try:
            return await request
        finally:
            if self._hold_until == until and not self._spacing:
                self._hold_until = 0
                self._flush()

    def _flush(self) -> None:
        if self._timer:
            self._timer.cancel()
            self._timer = None
        if calls := {future: call for future, call in self._next.calls.items() if not future.done()}:
            self._next.task = self._loop.create_task(self._request(calls))
            self._next = _Request()

    async def _request(self, calls: "dict[asyncio.Future[Result], Call]") -> None:
        try:
            for future, result in zip(calls, await self.hold_during(self._send(list(calls.values()))), strict=True):
                if not future.done():
                    future.set_result(result)
        except Exception as error:
            for future in calls:
                if not future.done():
                    future.set_exception(error)
        finally:
            for future in calls:
                future.cancel()  # has an effect only if this task was cancelled
