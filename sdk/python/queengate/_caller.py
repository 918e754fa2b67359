"""The thread that waits in a blocking call, and runs the key function for that call."""

import asyncio
import contextvars
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Generic, TypeVar

from ._threads import HandlerThreads, OffLoop

R = TypeVar("R")


class _Interrupted(Exception):
    """The thread has stopped waiting before it finished a job."""


class Caller:
    """A thread that waits for the event loop. It calls `wait`, and only the loop calls the other methods."""

    def __init__(self, key_function: Callable[[], str] | None) -> None:
        self.first_token: str | Exception | None = None  # until it is used
        try:
            self.first_token = key_function() if key_function else None
        except Exception as error:
            self.first_token = error
        self._jobs: list[tuple[Callable[[], None], Future[Any]]] = []  # unfinished, each with the result that it sets
        self._dismissed = False
        self._asleep = threading.Lock()
        self._asleep.acquire()

    def wait(self) -> None:
        """Blocks until `dismiss`, and runs the jobs that it is given meanwhile."""
        dismissed = False
        while not dismissed:
            self._asleep.acquire()
            dismissed = self._dismissed
            while self._jobs:
                job, _ = self._jobs[0]
                job()
                del self._jobs[0]

    def give(self, job: Callable[[], None], result: Future[Any]) -> bool:
        """Has the thread run a job, and returns False if it no longer waits."""
        if self._dismissed:
            return False
        self._jobs.append((job, result))
        self._wake()
        return True

    def dismiss(self, _task: object = None) -> None:
        self._dismissed = True
        self._wake()

    def abandon(self) -> None:
        """Ends the unfinished jobs after an interrupt of `wait`, because a shared request may depend on them."""
        self.dismiss()
        for _, result in self._jobs:
            if not result.done():
                result.set_exception(_Interrupted())

    def _wake(self) -> None:
        if self._asleep.locked():
            self._asleep.release()


current_caller: contextvars.ContextVar[Caller] = contextvars.ContextVar("queengate_caller")


class OnCaller(Generic[R]):
    """The async version of a function that may block. Consumers and batchers have no waiting caller, and use a pooled thread."""

    def __init__(self, function: Callable[..., R], threads: HandlerThreads) -> None:
        self._function = function
        self._in_pool = OffLoop(function, threads)

    async def __call__(self, *args: str) -> R:
        result: Future[R] = Future()
        context = contextvars.copy_context()
        caller = current_caller.get(None)
        if caller and caller.give(lambda: context.run(self._run, result, args), result):
            with suppress(_Interrupted):
                return await asyncio.wrap_future(result)
        return await self._in_pool(*args)

    def _run(self, result: Future[R], args: tuple[str, ...]) -> None:
        if not result.set_running_or_notify_cancel():
            return
        try:
            result.set_result(self._function(*args))
        except StopIteration as error:  # asyncio cannot carry it
            result.set_exception(RuntimeError(repr(error)))
        except Exception as error:
            result.set_exception(error)


class KeyOnCaller(OnCaller[str]):
    """A key function. A push gets its first token before it enters the loop, which saves two switches of threads.

    Later calls must run on that thread too. Otherwise a function that reads thread-local values would return another
    identity's token for a retry.
    """

    def token(self) -> str | Awaitable[str]:
        caller = current_caller.get(None)
        if not caller or caller.first_token is None:
            return self()
        token, caller.first_token = caller.first_token, None
        if isinstance(token, Exception):
            raise token
        return token
