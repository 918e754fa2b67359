"""Lets concurrent single pushes, timers and key-value calls share a request."""

import asyncio
import copy
import functools
from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from contextlib import nullcontext
from contextvars import Context, copy_context
from typing import Any, Generic, Self, TypeVar

from ._clock import now
from ._coalescer import ALONE_SECONDS, Coalescer
from ._connections import Connections
from ._errors import QueengateError, UnavailableError
from ._retry import ONLY_429, Retry
from ._shared_request import is_shared, send_for_waiting
from ._tokens import HeldToken
from ._transport import Transport
from ._write_order import Resource

R = TypeVar("R")

_MAX_CALLS = 50  # half the smallest burst of a built-in plan
_MAX_CALL_BYTES = 8 << 10

_under_way: "dict[tuple[Connections, Hashable, str | None], _Group]" = {}  # by target and token, while they have a call


class SharedCall(ABC, Generic[R]):
    """A call that may share a request with others of its class."""

    target: Hashable
    """What the calls of one request have in common."""
    name: Hashable
    """What they must differ in."""
    body: bytes
    """Its part of a request."""
    resource: Resource | None
    """What it overwrites. Its caller holds the turn for that."""
    cancelled = False
    """Its caller has given up after the request had started."""

    @abstractmethod
    async def send_alone(self, transport: Transport, retry: Retry | None = None) -> R:
        """Sends a request for this call only."""

    @classmethod
    @abstractmethod
    async def send_together(cls, transport: Transport, calls: list[Self], retry: Retry) -> Sequence[R | QueengateError]:
        """Sends one request, and returns a result for each call."""

    def may_repeat(self) -> bool:
        """Whether it may be sent again after an unknown outcome."""
        return True

    def own_error(self, error: QueengateError) -> QueengateError:
        """Returns what the caller gets if the failure of a shared request is final."""
        own = copy.copy(error)
        own.__cause__ = error.__cause__
        return own


_Waiting = tuple[SharedCall[Any], Context | None]  # with the caller's context, if its token was obtained ahead


async def send_shared(transport: Transport, call: SharedCall[R]) -> R:
    """Sends a call, together with concurrent ones if it can."""
    connections = transport.connections()
    too_large = len(call.body) > _MAX_CALL_BYTES
    if is_shared() or too_large or transport.depends_on_caller(connections) or now() < transport.alone_until:
        return await call.send_alone(transport)
    tokens = transport.tokens
    held = await tokens.hold() if tokens and tokens.can_identify_caller() else None
    if held and held.failure:
        return await _send_alone(transport, call, held)
    token = held.token if held else None
    key = connections, call.target, token
    group = _under_way[key] = _under_way.get(key) or _Group(transport, token)
    if call.name in group.names:
        return await _send_alone(transport, call, held)
    group.names.add(call.name)
    try:
        return await group.send(call, held)
    finally:
        group.names.remove(call.name)
        if not group.names:
            del _under_way[key]


async def _send_alone(transport: Transport, call: SharedCall[R], held: HeldToken | None) -> R:
    with held or nullcontext():
        return await call.send_alone(transport)


class _Group:
    """The calls under way to one target with one token.

    A shared request is repeated only after a 429 or with a new token. A call that it does not complete then goes alone.
    """

    def __init__(self, transport: Transport, token: str | None) -> None:
        self.names: set[Hashable] = set()
        self._coalescer: Coalescer[_Waiting, Any] = Coalescer(
            functools.partial(_send_together, transport, token), _MAX_CALLS, self._abandon)
        self._transport = transport

    async def send(self, call: SharedCall[R], held: HeldToken | None) -> R:
        if len(self.names) == 1:
            return await self._coalescer.hold_during(_send_alone(self._transport, call, held))
        result: R | QueengateError = await self._coalescer.add((call, copy_context() if held else None))
        if not isinstance(result, QueengateError):
            return result
        retry = self._transport.retry()
        # After a server failure, going alone is a retry. A refusal may be due to another call or to the request's size.
        if not await retry.wait(result, call.may_repeat()) and isinstance(result, UnavailableError):
            raise call.own_error(result)
        return await call.send_alone(self._transport, retry)

    def _abandon(self, waiting: _Waiting, request: "asyncio.Task[None]") -> None:
        """An attempt with the cancelled call may be in flight, so the next write to its resource must wait for the request."""
        call, _ = waiting
        call.cancelled = True
        if call.resource:
            self._transport.connections().write_order.block_until(request, call.resource)


async def _send_together(transport: Transport, token: str | None, waiting: list[_Waiting]) -> Sequence[Any]:
    transport.tracer.detach_task()
    calls, callers = [call for call, _ in waiting], [caller for _, caller in waiting]
    send = functools.partial(calls[0].send_together, transport, retry=transport.retry(ONLY_429))
    with nullcontext() if token is None else transport.on_behalf_of(callers, token):
        results = await send_for_waiting(calls, send)
    if any(isinstance(result, QueengateError) and result.status == 413 for result in results):
        transport.alone_until = now() + ALONE_SECONDS
    return results
