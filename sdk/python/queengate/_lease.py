"""Which messages of a lease are settled. Only this module changes a Lease."""

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import groupby
from operator import itemgetter
from typing import Any, Literal, NamedTuple

from ._clock import now
from ._errors import LeaseLostError, invalid
from ._retry import Notify

ACK_INTERVAL = 1  # seconds between the acks of a batch's finished messages

_MAX_DELAY = 86_400
_MAX_FAILURES = 100  # in one request of a consumer; each carries an error text


class Lease:
    """The messages of one lease and partition in a pop. Only a consumer's lease has a `length` and `warn_of_retry`.

    An ack other than "completed" ends the lease. On an unordered queue a consumer therefore defers it and runs the rest
    of the batch. Any request that settles a later message carries the deferred acks, or it would complete their messages.

    A handler's thread may start and finish messages, and call `count_transactions`, `limit_acks` and `on_close`. All other
    changes happen on the event loop.
    """

    def __init__(self, messages: list[dict[str, Any]], length: int, warn_of_retry: Notify | None, age: float = 0) -> None:
        self.messages = messages
        self.length = length
        self.warn_of_retry = warn_of_retry
        self.expiry = now() + length
        self.valid_until = self.expiry - age  # the earliest that it may expire; no handler starts later
        self.upkeep_at = self.valid_until - length + min(ACK_INTERVAL, length / 3)  # renewals and periodic acks begin
        self.start_by = math.inf  # finite for a prefetched job, until its handler starts
        self.held = True
        self.cancelled_offset: int | None = None  # of the job whose cancel has ended it
        self.acked = 0  # leading messages that the server knows to be done
        self.ack_unknown = False  # an ack may have taken effect without a response that says so
        self.lock = asyncio.Lock()  # held during acks, so that they reach the server in order
        self.ending = False  # the request that holds the lock may end the lease
        self.unsent_transactions = 0
        self.deferred: dict[int, Ack] = {}  # by position
        self.deferred_at = math.inf  # of the first
        self.deferred_sent = False
        self.work_continues = False  # a cancelled handler has passed its message to code that may still run it
        self.acks_limited: Callable[[], bool] = lambda: False
        self._handled = 0
        self._request_failed = False  # so the server may have completed more than `acked`
        self._close_callbacks: list[Callable[[], object]] = []

    @property
    def unordered(self) -> bool:
        return bool(self.messages[0].get("unordered"))

    @property
    def live(self) -> bool:
        """Whether it is held and cannot have expired."""
        return self.held and now() < self.valid_until

    @property
    def finished(self) -> int:
        """The number of leading messages whose work is done, or whose ack is deferred."""
        return self._handled if self._handled > self.acked else self.acked

    def completions(self, end: int | None = None) -> list["Ack"]:
        """Returns the acks of the finished messages before `end` that the server does not know to be done."""
        unsent = range(self.acked, self.finished if end is None else end)
        return [Ack(Delivery(self, position)) for position in unsent if position not in self.deferred]

    def finish(self, position: int) -> None:
        self._handled = position + 1

    def count_transactions(self, change: int) -> None:
        self.unsent_transactions += change

    def renewed(self, sent_at: float) -> None:
        self.expiry = self.valid_until = max(self.valid_until, sent_at + self.length)

    def note_prefetched(self, start_by: float) -> None:
        self.start_by = start_by

    def note_started(self) -> None:
        self.start_by = math.inf

    def note_cancel(self, offset: int | None) -> None:
        """Takes the `cancelledOffset` of a refusal."""
        if offset is not None:
            self.cancelled_offset = offset

    def end(self, cancelled_offset: int | None = None) -> None:
        self.note_cancel(cancelled_offset)
        self.held = False

    def note_unknown_ack(self) -> None:
        self.ack_unknown = True

    def note_work_continues(self) -> None:
        self.work_continues = True

    def limit_acks(self, when: Callable[[], bool]) -> None:
        """Sets when acks must not wait for a gateway to return, as during a shutdown."""
        self.acks_limited = when

    def on_close(self, callback: Callable[[], object]) -> None:
        """Adds a function to call when the consumer has lost the lease, or its last ack has succeeded or failed for good."""
        self._close_callbacks.append(callback)

    def close(self) -> None:
        while self._close_callbacks:
            self._close_callbacks.pop()()

    def apply(self, ack: "Ack") -> None:
        """Records that the server has accepted an ack."""
        if ack.status == "completed":
            self.acked = max(self.acked, ack.delivery.position + 1)
            self.held = self.held and self.acked < len(self.messages)
        else:
            self.held, self.deferred_sent = False, bool(self.deferred)

    def defer(self, ack: "Ack") -> bool:
        """Keeps an ack for a later request and moves on to the next message. Returns False if it must be sent now."""
        position = ack.delivery.position
        if (not ack.delivery.fields.get("unordered") or position + 1 == len(self.messages) or self._request_failed
                or ack.hold_partition or len(self.deferred) + 1 >= _MAX_FAILURES):
            return False
        self.deferred[position] = ack
        self.deferred_at = min(self.deferred_at, now())
        self.finish(position)
        return True

    @asynccontextmanager
    async def _settling(self, acks: list["Ack"]) -> AsyncIterator[list["Ack"]]:
        async with self.lock:
            finished, positions = self.finished, sorted(ack.delivery.position for ack in acks)
            for position in positions:
                if position > finished:
                    skipped = self.messages[finished]["transactionId"]
                    raise invalid(f"acknowledge message {skipped!r} first: settling a later one would skip it")
                if position in self.deferred:  # from a handler that has outlived its timeout
                    raise LeaseLostError("the consumer has already failed this message", code="invalid_lease")
                finished = max(finished, position + 1)
            deferred = [ack for position, ack in self.deferred.items() if self.acked <= position < positions[-1]]
            self.ending = positions[-1] + 1 == len(self.messages) or any(ack.status != "completed" for ack in deferred + acks)
            try:
                yield deferred
            except BaseException:
                self._request_failed = True
                raise
            finally:
                self.ending = False


class Delivery(NamedTuple):
    lease: Lease
    position: int

    @property
    def fields(self) -> dict[str, Any]:
        return self.lease.messages[self.position]

    @property
    def job_cancelled(self) -> bool:
        return bool(self.lease.cancelled_offset == self.fields["offset"])


class Ack(NamedTuple):
    delivery: Delivery
    status: Literal["completed", "failed", "retry", "dlq"] = "completed"
    error: str | None = None
    delay: float | None = None
    hold_partition: bool = False
    unstarted: bool = False

    def members(self) -> dict[str, object]:
        """Returns the ack as a JSON object."""
        fields = self.delivery.fields
        members = {"transactionId": fields["transactionId"], "partitionId": fields["partitionId"],
                   "leaseId": fields["leaseId"], "status": self.status}
        if self.error is not None:
            members["error"] = self.error[:4096].encode(errors="replace").decode()
        if self.delay is not None:
            members["delayMs"] = math.ceil(min(self.delay, _MAX_DELAY) * 1000)
        if self.hold_partition:
            members["holdPartition"] = True
        if self.unstarted:
            members["unstarted"] = True
        return members


def split_leases(messages: list[dict[str, Any]], length: int = 0, warn_of_retry: Notify | None = None,
                 age: float = 0) -> list[Lease]:
    return [Lease(list(part), length, warn_of_retry, age) for _, part in groupby(messages, itemgetter("leaseId", "partitionId"))]


def without_implied(acks: list[Ack]) -> list[Ack]:
    """Keeps the first and the last ack of an ordered batch. The last completes all, and the first is named in a refusal."""
    if len(acks) <= 2:
        return acks
    *earlier, last = acks
    lease = last.delivery.lease

    def implied(ack: Ack) -> bool:
        precedes = ack.delivery.lease is lease and ack.delivery.position < last.delivery.position
        return precedes and ack.status == "completed"

    return [acks[0], last] if not lease.unordered and all(map(implied, earlier)) else acks


@asynccontextmanager
async def settling(acks: Sequence[Ack]) -> AsyncIterator[list[Ack]]:
    """Locks the leases of acks, and refuses acks that would move a cursor past unfinished messages.

    Yields the acks to send: the deferred ones that these would skip, and these.
    """
    by_lease: dict[Lease, list[Ack]] = {}
    for ack in acks:
        by_lease.setdefault(ack.delivery.lease, []).append(ack)
    async with AsyncExitStack() as stack:
        deferred = []
        for lease in sorted(by_lease, key=id):
            deferred += await stack.enter_async_context(lease._settling(by_lease[lease]))
        yield [*deferred, *acks]
