"""Runs the calls that write the same job id, key or setting in order of arrival.

Otherwise a slow or retried request could overwrite a newer one.
"""

import asyncio
import bisect
import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from contextvars import Context
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ._clock import call_later, now
from ._slots import Slots

Resource = tuple[object, ...]
"""The kind and the names of something that calls overwrite."""

_MAX_SHARED_BYTES = 1 << 20  # of the pushes that take one turn
_SLOW_WAIT_SECONDS = 1
_WARNING_INTERVAL_SECONDS = 60


def job_resource(queue: str, partition: str | None, transaction_id: str) -> Resource:
    return "job", queue, partition or "Default", transaction_id


def kv_resources(operation: Mapping[str, object]) -> list[Resource]:
    """Returns nothing for reads, counters and conditional writes, which cannot overwrite a newer value."""
    overwrites = operation["op"] in ("put", "delete") and operation.get("expect") is None
    return [("kv", operation["ns"], operation["key"])] if overwrites else []


class Extent(NamedTuple):
    """What the server's limits apply to."""

    size: int = 0
    delay: float = 0


@dataclass(eq=False)
class OrderedCall:
    resources: set[Resource]
    kind: str = ""
    """If set, the call has one resource, and may take a turn with the calls of this kind next to it."""
    size: int = 0
    """What it adds to a shared request, in bytes."""
    write: Any = None
    before_wait: Callable[[], Awaitable[None]] | None = None
    """Runs once the call has its place, if it has to wait."""
    token: str | None = None
    """What the key function has returned in the context `caller`. Only calls with the same token share a turn."""
    caller: Context | None = None
    behind: int = 0
    """In how many queues it waits."""
    woken: asyncio.Event = field(default_factory=asyncio.Event)
    shared: Any = None
    """The turn that sends its write with others."""
    cancelled: bool = False
    """Its caller has left that turn."""


class WriteOrder:
    """A queue of calls for each resource. A call joins all its queues at once, so calls cannot deadlock."""

    def __init__(self, slots: Slots, log: logging.Logger) -> None:
        self.accepted: dict[object, Extent] = {}
        """By kind of resource, the largest overwrite that the server has accepted."""
        self._slots = slots
        self._log = log
        self._queues: dict[Resource, list[OrderedCall]] = {}  # in each, the calls that have started come first
        self._warned_at = -math.inf

    @asynccontextmanager
    async def hold(self, call: OrderedCall, timeout: float) -> AsyncIterator[None]:
        """Waits for the earlier calls, within the limits of a wait for a slot. Later calls wait for the end of the block."""
        for resource in call.resources:
            queue = self._queues.setdefault(resource, [])
            call.behind += bool(queue)
            queue.append(call)
        try:
            if call.behind and call.before_wait:
                await call.before_wait()
            if call.behind:
                warning = call_later(_SLOW_WAIT_SECONDS, lambda: self._warn(call))
                try:
                    await self._slots.wait_while(lambda: call.behind > 0, call.woken, timeout)
                finally:
                    warning.cancel()
            yield
        finally:
            self._leave(call)

    def block_until(self, request: "asyncio.Task[None]", resource: Resource) -> None:
        """Keeps the waiting calls of a resource from starting until a request has ended. Its running call must not have left."""
        call = OrderedCall({resource})
        self._queues[resource].insert(0, call)
        request.add_done_callback(lambda _: self._leave(call))

    def _leave(self, call: OrderedCall) -> None:
        for resource in call.resources:
            queue = self._queues[resource]
            was_first = queue[0] is call
            queue.remove(call)
            if not queue:
                del self._queues[resource]
            elif was_first and queue[0].behind:
                queue[0].behind -= 1
                queue[0].woken.set()

    def start_followers(self, call: OrderedCall) -> list[OrderedCall]:
        """Lets the next waiting calls start, as far as they have the kind of this running call. Returns them."""
        (resource,), size, started = call.resources, call.size, []
        queue = self._queues[resource]
        for follower in queue[bisect.bisect(queue, 0, key=lambda each: each.behind):]:
            size += follower.size
            if not call.kind or follower.kind != call.kind or follower.token != call.token or size > _MAX_SHARED_BYTES:
                break
            follower.behind = 0
            follower.woken.set()
            started.append(follower)
        return started

    def _warn(self, call: OrderedCall) -> None:
        if call.behind and now() >= self._warned_at + _WARNING_INTERVAL_SECONDS:
            kind, *names = next(resource for resource in call.resources if self._queues[resource][0] is not call)
            if kind != "renewal":
                self._warned_at = now()
                self._log.warning("a call has waited over a second for earlier writes to the same id or key (%s %r); "
                                  "the server is slow, or these calls cannot share a request", kind, names)
