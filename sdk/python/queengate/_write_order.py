"""Runs the calls that write the same job id, key or setting one at a time, in order of arrival.

Otherwise a slow or retried request could overwrite a newer one.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager

from ._slots import Slots

Resource = tuple[object, ...]
"""The kind and the names of something that calls overwrite."""


def job_resource(queue: str, partition: str | None, transaction_id: str) -> Resource:
    return "job", queue, partition or "Default", transaction_id


def kv_resources(operation: Mapping[str, object]) -> list[Resource]:
    """Returns nothing for reads, counters and conditional writes, which cannot overwrite a newer value."""
    overwrites = operation["op"] in ("put", "delete") and operation.get("expect") is None
    return [("kv", operation["ns"], operation["key"])] if overwrites else []


class _Call:
    def __init__(self) -> None:
        self.behind = 0  # in how many queues it is not the first
        self.woken = asyncio.Event()


class WriteOrder:
    """A queue of calls for each resource. A call joins all its queues at once, so calls cannot deadlock."""

    def __init__(self, slots: Slots) -> None:
        self._slots = slots
        self._queues: dict[Resource, list[_Call]] = {}

    @asynccontextmanager
    async def hold(self, writes: Iterable[Resource], timeout: float) -> AsyncIterator[None]:
        """Waits for the earlier calls, within the limits of a wait for a slot. Later calls wait for the end of the block."""
        call, resources = _Call(), set(writes)
        for resource in resources:
            queue = self._queues.setdefault(resource, [])
            call.behind += bool(queue)
            queue.append(call)
        try:
            await self._slots.wait_while(lambda: call.behind > 0, call.woken, timeout)
            yield
        finally:
            for resource in resources:
                queue = self._queues[resource]
                was_first = queue[0] is call
                queue.remove(call)
                if not queue:
                    del self._queues[resource]
                elif was_first:
                    queue[0].behind -= 1
                    queue[0].woken.set()
