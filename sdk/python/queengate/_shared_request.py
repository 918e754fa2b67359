"""Keeps a shared request from storing the write of a caller that has given up, unless an attempt may have already."""

from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from typing import Protocol, TypeVar

from ._errors import QueengateError


class _Cancellable(Protocol):
    cancelled: bool


Call = TypeVar("Call", bound=_Cancellable)
R = TypeVar("R")

_calls: ContextVar[Sequence[_Cancellable]] = ContextVar("queengate_shared_calls", default=())


class _CallerLeftError(QueengateError):
    """Ends a shared request before an attempt, so that it can be built again without the cancelled call."""


def is_shared() -> bool:
    """Whether the running task sends a request for other tasks."""
    return bool(_calls.get())


def check_callers() -> None:
    """Raises if a call of the running task's shared request has been cancelled."""
    if any(call.cancelled for call in _calls.get()):
        raise _CallerLeftError("a caller of the shared request has given up", code="aborted")


async def send_for_waiting(calls: list[Call], send: Callable[[list[Call]], Awaitable[Sequence[R]]]) -> list[R | None]:
    """Sends the calls that are not cancelled, and returns a result for each call: None if it was left out."""
    results: dict[int, R] = {}
    while pending := [i for i, call in enumerate(calls) if not call.cancelled and i not in results]:
        waiting = [calls[i] for i in pending]
        previous = _calls.set(waiting)
        try:
            sent = await send(waiting)
        finally:
            _calls.reset(previous)
        results.update((i, result) for i, result in zip(pending, sent, strict=True) if not isinstance(result, _CallerLeftError))
    return [results.get(i) for i in range(len(calls))]
