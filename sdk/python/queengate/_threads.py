"""The threads behind the blocking client: one for the event loop, and a pool for handlers."""

import asyncio
import concurrent.futures
import contextvars
import os
import threading
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import suppress
from typing import TypeVar

from . import _gevent
from ._errors import invalid
from ._fork import inherited, reset_after_fork

R = TypeVar("R")

_IDLE_SECONDS = 5


class LoopThread:
    """An event loop that starts on first use. Lease renewals run here, so a blocked handler cannot stop them."""

    def __init__(self) -> None:
        # Nothing may block under this lock: if it is older than gevent's patches, it would stop all greenlets.
        self._lock = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._ended = threading.Event()
        self._closed = False
        reset_after_fork(self)

    def _after_fork(self) -> None:
        inherited.append(self._loop)
        self._lock, self._loop, self._thread, self._ended = threading.Lock(), None, None, threading.Event()

    def submit(self, work: Callable[[], Awaitable[R]]) -> "concurrent.futures.Future[R]":
        async def call() -> R:
            return await work()

        self.check_caller()
        self.start()
        with self._lock:
            loop = self._open_loop()
            return asyncio.run_coroutine_threadsafe(call(), loop)

    def call_soon(self, function: Callable[[], None]) -> None:
        """Schedules a function. `start` must have been called."""
        with self._lock:
            self._open_loop().call_soon_threadsafe(function)

    def check_caller(self) -> None:
        """Raises if the caller would wait for the loop forever."""
        if threading.current_thread() is self._thread:
            raise invalid("a blocking call from a future's callback, a logger or a codec would deadlock the client")

    def start(self) -> None:
        with self._lock:
            if self._loop or self._closed:
                return
            self._loop = _gevent.new_event_loop()
            self._thread = threading.Thread(target=self._serve, args=[self._loop], name="queengate", daemon=True)
        self._thread.start()

    def _open_loop(self) -> asyncio.AbstractEventLoop:
        if self._closed or not self._loop:
            raise invalid("the client is closed")
        return self._loop

    def run(self, work: Callable[[], Awaitable[R]]) -> R:
        future = self.submit(work)
        try:
            return future.result()
        finally:
            future.cancel()  # has an effect only after an interrupt such as Ctrl-C

    def iterate(self, source: AsyncIterator[R]) -> Iterator[R]:
        with suppress(StopAsyncIteration):
            while True:
                yield self.run(source.__anext__)

    def close(self, cleanup: Callable[[], Awaitable[None]]) -> None:
        """Runs `cleanup` on the loop, then ends the thread."""
        loop, thread = self._loop, self._thread
        if self._closed or not loop or not thread:
            self._closed = True
        elif threading.current_thread() is thread:  # the garbage collector can call this on any thread
            threading.Thread(target=self.close, args=[cleanup]).start()
        else:
            try:
                self.run(cleanup)
            finally:
                with self._lock:
                    if not self._closed:
                        self._closed = True
                        loop.call_soon_threadsafe(loop.stop)
                self._ended.wait()

    def _serve(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            with _gevent.hidden_from_other_greenlets(loop):
                loop.run_forever()
                # Calls that other threads still wait for must end with an error rather than hang.
                if tasks := asyncio.all_tasks(loop):
                    for task in tasks:
                        task.cancel()
                    loop.run_until_complete(asyncio.wait(tasks))
                loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()
        finally:
            self._ended.set()


class HandlerThreads:
    """Runs blocking functions for an event loop.

    The threads are daemons, unlike those of ThreadPoolExecutor, so a stuck handler cannot keep the process alive.
    """

    def __init__(self) -> None:
        self._after_fork()
        reset_after_fork(self)

    def _after_fork(self) -> None:
        # Unlike a SimpleQueue, these still work if gevent patches the process later.
        self._jobs: deque[Callable[[], None]] = deque()
        self._queued = threading.Semaphore(0)
        self._idle = threading.Semaphore(0)

    async def run_even_at_exit(self, function: Callable[[], R]) -> R:
        """Like `run`, but blocks the loop if no thread can start, as in an exit handler from Python 3.12 on."""
        try:
            running = self.run(function)
        except RuntimeError:
            return function()
        return await running

    def run(self, function: Callable[[], R]) -> "asyncio.Future[R]":
        context = contextvars.copy_context()
        future: concurrent.futures.Future[R] = concurrent.futures.Future()

        def job() -> None:
            if not future.set_running_or_notify_cancel():
                self._idle.release()
                return
            try:
                try:
                    result = context.run(function)
                finally:
                    self._idle.release()  # before the caller wakes, so that its next call reuses this thread
            except BaseException as error:
                # SystemExit would stop the event loop, and asyncio cannot carry StopIteration.
                ordinary = isinstance(error, Exception) and not isinstance(error, StopIteration)
                future.set_exception(error if ordinary else RuntimeError(repr(error)))
            else:
                future.set_result(result)

        if not self._idle.acquire(blocking=False):
            threading.Thread(target=self._serve, name="queengate-handler", daemon=True).start()
        self._jobs.append(job)
        self._queued.release()
        return asyncio.wrap_future(future)

    def _serve(self) -> None:
        pid = os.getpid()
        while True:
            queued = self._queued.acquire(timeout=_IDLE_SECONDS)
            _gevent.halt_after_fork(pid)
            if queued:
                self._jobs.popleft()()
            elif self._idle.acquire(blocking=False):
                return
