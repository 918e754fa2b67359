"""Tells the user when the order of a partition keeps a consumer from using its concurrency."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime

from ._clock import now, sleep
from ._errors import QueengateError
from ._lease import Ack, Lease
from ._retry import Retry
from ._transport import Response, Transport, path

_CHECK_SECONDS = 4
_CHECKS = 3  # in a row


@dataclass
class _Partition:
    lease: Lease | None = None  # the last, until it ends
    batches: int = 0  # being handled
    retry_at: float = 0  # of a message that others wait behind
    behind: bool = False  # since the last check, a full batch has arrived late
    checks: int = 0


class BacklogWatch:
    """It logs once if a partition has a backlog at three checks in a row, with fewer partitions at work than workers."""

    def __init__(self, transport: Transport, queue: str, group: str | None, concurrency: int, batch: int) -> None:
        self._transport = transport
        self._queue = queue
        self._group = group
        self._concurrency = concurrency
        self._batch = batch
        self._partitions: dict[str, _Partition] = {}
        self._may_read = True

    def begin(self, lease: Lease) -> Callable[[Ack | None], None]:
        """Records the start of a batch, and returns the function that records its end and the ack that cut it short."""
        first = lease.messages[0]
        if first.get("unordered"):  # no order holds its jobs back, though a rate limit may
            return lambda _: None
        state = self._partitions.get(first["partition"]) or _Partition()
        if len(self._partitions) < self._concurrency:
            self._partitions[first["partition"]] = state
        state.lease = lease
        state.batches += 1
        if len(lease.messages) == self._batch and first["deliveryAttempt"] == 1:
            state.behind |= time.time() - datetime.fromisoformat(first["createdAt"]).timestamp() > 1

        def end(last: Ack | None) -> None:
            state.lease, state.retry_at = None, 0
            state.batches -= 1
            if last and lease.finished + 1 < len(lease.messages):
                queue_delay = first.get("retryBackoffMs", 0) / 1000 if last.status == "failed" else 0
                state.retry_at = now() + (queue_delay if last.delay is None else last.delay)

        return end

    async def run(self) -> None:
        while self._concurrency > 1:
            await sleep(_CHECK_SECONDS)
            if not (suspect := self._check()):
                continue
            partition, backlog = suspect
            try:
                if self._may_read:
                    if (await self._read(limit=1)).body["options"].get("unordered"):
                        return
                    # Only the server knows what was pushed behind a slow message.
                    backlog = backlog or (await self._read("depth", group=self._group, limit=1)).body["ready"] > 0
            except QueengateError as error:
                self._may_read = error.status != 403
            if backlog:
                self._transport.log.warning(
                    "queue %r: partition %r has a backlog while workers are idle, because a partition runs one handler at a "
                    "time; if its messages need no order, call configure(unordered=True), or else use more partitions",
                    self._queue, partition)
                return

    async def _read(self, *segments: str, **query: object) -> Response:
        target = path("resources", "queues", self._queue, *segments, **query)
        return await self._transport.request("GET", target, retry=Retry())

    def _check(self) -> tuple[str, bool] | None:
        """Returns a partition that has been busy for long, and whether it is known to have a backlog."""
        suspects = []
        idle = len(self._partitions) < self._concurrency
        for name, state in list(self._partitions.items()):
            delayed = not state.batches and now() < state.retry_at
            if not (state.batches or delayed or state.behind):
                del self._partitions[name]
                continue
            state.checks = state.checks + 1 if idle and state.batches <= 1 else 0
            if state.checks == _CHECKS:
                unstarted = state.lease is not None and state.lease.finished + 1 < len(state.lease.messages)
                suspects.append((name, delayed or state.behind or unstarted))
                state.checks = 0
            state.behind = False
        return max(suspects, key=lambda suspect: suspect[1]) if suspects else None
