"""Single pushes: their order, and how they share a request."""

import functools
from collections.abc import Sequence
from typing import Self

from ._errors import PushResult, QueengateError
from ._push import EncodedItem, Pusher, call_error, push_all, send_items
from ._retry import Retry
from ._shared_calls import SharedCall, send_shared
from ._shared_request import is_shared
from ._shared_writes import write_together
from ._transport import Transport
from ._write_order import OrderedCall


class _Push(SharedCall[PushResult]):
    def __init__(self, queue: str, item: EncodedItem) -> None:
        self.item = item
        # Delayed items have a route of their own, and one with dedup_until keeps its whole request from being buffered.
        self.target = queue, item.delayed, item.unique
        self.name = item.transaction_id  # the server stores an id once per request, even without deduplication
        self.body = item.body
        self.resource = item.resource

    async def send_alone(self, transport: Transport, retry: Retry | None = None) -> PushResult:
        return (await push_all(transport, [self.item], retry))[0]

    @classmethod
    async def send_together(cls, transport: Transport, calls: list[Self], retry: Retry) -> Sequence[PushResult | QueengateError]:
        return [result.error or result for result in await send_items(transport, [call.item for call in calls], retry)]

    def own_error(self, error: QueengateError) -> QueengateError:
        return call_error([PushResult(self.item.transaction_id, "failed", error=super().own_error(error))])


async def push_in_order(transport: Transport, queue: str, item: EncodedItem, dedup_until: str | None) -> PushResult:
    """Pushes an item after the client's earlier writes to its id, and raises unless it was stored."""
    push = _Push(queue, item)
    try:
        if not item.resource:
            return await send_shared(transport, push)
        if item.delayed or item.unique:
            # The server refuses different values of dedup_until for one id in a request.
            kind = f"{'delayed' if item.delayed else 'unique'} {dedup_until}"
            return await write_together(transport, OrderedCall({item.resource}, kind, len(item.body), push),
                                        functools.partial(_send_versions, transport))
        # On a queue without deduplication each of these pushes is stored, but only if it has a commit of its own. After a
        # duplicate the waiting ones store nothing, so they may overlap.
        async with transport.take_turn(call := OrderedCall({item.resource}, "push")):
            result = await send_shared(transport, push)
            if result.status == "duplicate":
                transport.connections().write_order.start_followers(call)
            return result
    except QueengateError as error:
        error.transaction_ids = [item.transaction_id]
        raise


async def _send_versions(transport: Transport, pushes: list[_Push]) -> list[PushResult | QueengateError]:
    if not is_shared():  # the caller's own, which may share a request with other ids
        own = await send_shared(transport, pushes[0])
        return [own]
    results = await Pusher(transport, len(pushes), isolate_invalid=True).push([push.item for push in pushes])
    return [call_error([result]) if result.error else result for result in results]
