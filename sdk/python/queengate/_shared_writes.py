"""Lets consecutive waiting calls of one kind take a single turn.

Otherwise a busy id or key would be limited to one call per round trip.
"""

import asyncio
import copy
import functools
from collections.abc import Awaitable, Callable, Sequence
from contextvars import copy_context
from dataclasses import dataclass
from typing import Any, TypeVar

from ._errors import QueengateError
from ._shared_request import send_for_waiting
from ._tokens import TokenSource
from ._transport import Transport
from ._write_order import OrderedCall

R = TypeVar("R")


@dataclass
class _SharedTurn:
    """Sends the writes of several calls. They keep their places in the queue until it ends, or until they are cancelled."""

    task: "asyncio.Task[dict[OrderedCall, Any]]"
    callers: int  # that still wait for a result


async def _get_token(tokens: TokenSource, call: OrderedCall, kind: str) -> None:
    """Lets a waiting call share its turn with those that got the same token."""
    held = await tokens.hold()
    if not held.failure:
        call.kind, call.token, call.caller = kind, held.token, copy_context()


async def write_together(transport: Transport, call: OrderedCall,
                         send: Callable[[list[Any]], Awaitable[Sequence[R | QueengateError]]]) -> R:
    """Sends `call.write` after the client's earlier writes to its resource. `send` returns a result for each write, in order."""
    async def send_all(calls: list[OrderedCall]) -> dict[OrderedCall, Any]:
        transport.tracer.detach_task()
        with transport.on_behalf_of([each.caller for each in calls], call.token):
            results = await send_for_waiting(calls, lambda waiting: send([each.write for each in waiting]))
        return dict(zip(calls, results, strict=True))

    if transport.depends_on_caller(transport.connections()):
        call.kind = ""
    elif transport.tokens:
        call.before_wait = functools.partial(_get_token, transport.tokens, call, call.kind)
        call.kind = ""
    result: R | QueengateError
    try:
        async with transport.take_turn(call):
            if not call.shared and (followers := transport.connections().write_order.start_followers(call)):
                calls = [call, *followers]
                turn = _SharedTurn(asyncio.create_task(send_all(calls)), len(calls))
                for each in calls:
                    each.shared = turn
            result = (await asyncio.shield(call.shared.task))[call] if call.shared else (await send([call.write]))[0]
    finally:
        if call.shared:
            call.cancelled = True
            call.shared.callers -= 1
            if not call.shared.callers:
                call.shared.task.cancel()
    if isinstance(result, QueengateError):
        raise (copy.copy(result) if call.shared else result) from result.__cause__
    return result
