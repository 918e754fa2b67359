"""Puts and timers replace the one before them completely, so only the newest of those that wait needs to be sent."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from ._errors import QueengateError
from ._push import caused_by_item
from ._retry import TRANSIENT
from ._shared_writes import write_together
from ._transport import Transport
from ._write_order import Extent, OrderedCall, Resource

R = TypeVar("R")


@dataclass
class Overwrite(Generic[R]):
    extent: Extent
    send: Callable[[], Awaitable[R]]
    replaced: Callable[[R], R]
    """Returns its result, given that of a newer write that was stored instead."""


def _larger(a: Extent, b: Extent) -> Extent:
    return Extent(max(a.size, b.size), max(a.delay, b.delay))


async def write_newest(transport: Transport, resource: Resource, kind: str, write: Overwrite[R]) -> R:
    """Like `write_together`, for overwrites."""
    accepted = transport.connections().write_order.accepted
    return await write_together(transport, OrderedCall({resource}, kind, write=write),
                                lambda writes: _send_newest(accepted, resource[0], writes))


async def _send_newest(accepted: dict[object, Extent], kind: object, writes: list[Overwrite[R]]) -> list[R | QueengateError]:
    """Skips a write only if the server has accepted one at least as large, and only if the newer one was not refused."""
    results: dict[int, R | QueengateError] = {}
    pending, refusals = list(range(len(writes))), 0
    while pending:
        at = len(pending) - 1
        for i in reversed(range(at)):
            covered = _larger(accepted.get(kind, Extent()), writes[pending[at]].extent)
            if _larger(covered, writes[pending[i]].extent) != covered:
                at = i
        sent = pending.pop(at)
        try:
            results[sent] = value = await writes[sent].send()
        except QueengateError as error:
            results[sent] = error
            if error.outcome == "none" and not isinstance(error, TRANSIENT):
                refusals += not caused_by_item(error)
                if caused_by_item(error) or refusals < 2:  # a second one, such as of a revoked key, stands for all
                    continue
            results.update(dict.fromkeys(pending[:at], error))
        else:
            accepted[kind] = _larger(accepted.get(kind, Extent()), writes[sent].extent)
            results.update((i, writes[i].replaced(value)) for i in pending[:at])
        del pending[:at]
    return [results[i] for i in range(len(writes))]
