"""The thread on which the blocking client runs its event loop."""

import asyncio
import concurrent.futures
import contextvars
import logging
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Generic, TypeVar

from . import _gevent, _uwsgi
from ._caller import Caller, current_caller
from ._clock import use_real_time
from ._errors import InvalidRequestError, invalid
from ._fork import detect_fork, inherited, reset_after_fork
from ._inbox import Inbox

R = TypeVar("R")


class _Call(Generic[R]):
    """Work on the loop that one thread waits for. It costs much less than `run_coroutine_threadsafe`."""

    def __init__(self, work: Callable[[], Awaitable[R]], caller: Caller, takes_jobs: bool) -> None:
        self._work = work
        self._caller = caller
        self._context = contextvars.copy_context()
        if takes_jobs:
            self._context.run(current_caller.set, caller)

    def start(self) -> None:
        self._task = asyncio.create_task(self._run(), context=self._context)
        self._task.add_done_callback(self._caller.dismiss)

    def cancel(self) -> None:
        self._caller.abandon()
        if hasattr(self, "_task"):  # an interrupt may come before the start
            self._task.cancel()

    async def wait(self) -> None:
        await asyncio.wait([self._task])

    def result(self) -> R:
        if self._task.cancelled():
            raise concurrent.futures.CancelledError()
        return self._task.result()

    async def _run(self) -> R:
        return await self._work()


class LoopThread:
    """An event loop that starts on first use. Lease renewals run here, so a blocked handler cannot stop them."""

    def __init__(self, log: logging.Logger, callers_take_jobs: bool = False) -> None:
        self._log = log
        self._callers_take_jobs = callers_take_jobs  # from `OnCaller`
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

        self.start()
        with self._lock:
            loop = self._open_loop()
            return asyncio.run_coroutine_threadsafe(call(), loop)

    def call_soon(self, function: Callable[[], None]) -> None:
        """Schedules a function. `start` must have been called."""
        with self._lock:
            self._open_loop().call_soon_threadsafe(function)

    def start(self) -> None:
        """Starts the thread unless this process has it. Raises if the caller would wait for the loop forever."""
        detect_fork()
        if self._called_from_loop():
            raise invalid("a blocking call from a future's callback, a logger or a codec would deadlock the client")
        if self._thread:
            return
        with self._lock:
            if self._thread or self._closed:
                return
            self._thread = threading.Thread(target=self._serve, args=[self._ensure_loop()], name="queengate", daemon=True)
        if _uwsgi.in_master() and not _gevent.patched():
            self._log.warning("background work in uWSGI's master can hang the workers that it forks; pass --lazy-apps")
        self._thread.start()

    def _called_from_loop(self) -> bool:
        return threading.current_thread() is self._thread or bool(self._loop) and asyncio._get_running_loop() is self._loop

    def _ensure_loop(self) -> asyncio.AbstractEventLoop:
        if not self._loop:
            self._loop = _gevent.new_event_loop()
            use_real_time(self._loop)
            self.inbox = Inbox(self._loop)
            self._stop = self._loop.create_future()
            self._in_use = threading.Lock()  # held by the thread that runs the loop
        return self._loop

    def _borrow_loop(self) -> asyncio.AbstractEventLoop | None:
        """In uWSGI's master, lets the caller run the loop instead of a new thread. It must then release `_in_use`."""
        if self._thread or self._closed or not _uwsgi.in_master() or _gevent.patched() or asyncio._get_running_loop():
            return None
        detect_fork()
        with self._lock:
            loop = self._ensure_loop()
            return loop if self._in_use.acquire(blocking=False) else None

    def _open_loop(self) -> asyncio.AbstractEventLoop:
        if self._closed or not self._loop:
            raise invalid("the client is closed")
        return self._loop

    def run(self, work: Callable[[], Awaitable[R]], key_function: Callable[[], str] | None = None) -> R:
        """Blocks until the work is done. If `key_function` is given, it is called first, and the work gets its result."""
        if not (borrowed := self._borrow_loop()):
            self.start()
        caller = Caller(None if borrowed else key_function)
        call = _Call(work, caller, self._callers_take_jobs and not borrowed)
        try:
            self._post(call.start)
            if borrowed:
                borrowed.run_until_complete(call.wait())
            caller.wait()
        except BaseException:  # an interrupt such as Ctrl-C
            with suppress(InvalidRequestError):  # a client that has closed meanwhile has cancelled the call
                self._post(call.cancel)
            raise
        finally:
            if borrowed:
                self._in_use.release()
        return call.result()

    def _post(self, function: Callable[[], None]) -> None:
        with self._lock:
            self._open_loop()
            self.inbox.add(function)
        self.inbox.wake()  # this releases the GIL, so under the lock it would make all other callers queue up

    def iterate(self, source: AsyncIterator[R]) -> Iterator[R]:
        with suppress(StopAsyncIteration):
            while True:
                yield self.run(source.__anext__)

    def close(self, cleanup: Callable[[], Awaitable[None]]) -> None:
        """Runs `cleanup` on the loop, then ends the thread."""
        detect_fork()
        loop = self._loop
        if self._closed or not loop:
            self._closed = True
        elif self._called_from_loop():  # the garbage collector can call this on any thread
            threading.Thread(target=self.close, args=[cleanup]).start()
        else:
            try:
                self.run(cleanup)
            finally:
                with self._lock:
                    if not self._closed:
                        self._closed = True
                        self.inbox.post(lambda: self._stop.set_result(None))  # behind all accepted calls
                if not self._thread:
                    self._serve(loop)
                self._ended.wait()

    def _serve(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            with self._in_use, _gevent.hidden_from_other_greenlets(loop):
                loop.run_until_complete(self._stop)
                # Calls that other threads still wait for must end with an error rather than hang.
                if tasks := asyncio.all_tasks(loop):
                    for task in tasks:
                        task.cancel()
                    loop.run_until_complete(asyncio.wait(tasks))
                loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()
        finally:
            self._ended.set()
