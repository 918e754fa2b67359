"""Completions and their pops. Workers that finish together share one request, which also asks for their next leases."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, NamedTuple

from ._clock import now
from ._coalescer import ALONE_SECONDS, Coalescer
from ._delivery import lease_retry, send_acks
from ._errors import QueengateError, UnavailableError
from ._lease import Lease
from ._prefetch import PrefetchBuffer
from ._retry import ONLY_429
from ._subscription import Subscription
from ._tokens import RecentToken

_SHARE_ABOVE_WORKERS = 4
_MIN_CALLS, _MAX_CALLS = 16, 128  # that fill a request; a response brings at most 128 leases
BACKGROUND_SPACING = 0.02  # seconds between the acks for which no worker waits, so that they share requests
_SMALL_ACK = 8  # messages; a larger one is worth a request and a pop of its own
_SKIPPED_POPS = 15  # after an empty one, because each pop is charged as a request

_Result = tuple[Lease | None, QueengateError | None]
Overdue = asyncio.Task[_Result]
AckResult = _Result | Overdue


class Completion(NamedTuple):
    lease: Lease
    free: bool  # its worker wants the next lease
    began: float


def _calls_per_request(leases: int) -> int:
    """With half of a consumer's leases in each request, the process handles one half while the server commits for the other."""
    return min(max((leases + 1) // 2, _MIN_CALLS), _MAX_CALLS)


class SharedAcks:
    def __init__(self, sub: Subscription, buffer: PrefetchBuffer) -> None:
        self._sub = sub
        self._buffer = buffer
        self._coalescer = Coalescer(self.send, _calls_per_request(sub.concurrency))
        self._background = Coalescer(self.send, _MAX_CALLS, spacing=BACKGROUND_SPACING)
        self._pops_to_skip = 0
        self._alone_until = 0.0
        self._token = RecentToken(sub.transport.tokens) if sub.transport.tokens else None

    @property
    def background_calls(self) -> int:
        """The completions that fill a request for which no worker waits."""
        return 1 if now() < self._alone_until else self._background.max_calls

    async def complete(self, lease: Lease, free: bool) -> AckResult:
        """Sends a completion, and repeats it only after a 429. Returns the next lease and the error; both can be set.

        If the response is overdue, it returns a task that will have them.
        """
        call = Completion(lease, free, now())
        worth_a_wait = self._sub.concurrency > _SHARE_ABOVE_WORKERS or not free
        if (worth_a_wait and self._sub.grants_leases
                and lease.finished - lease.acked <= _SMALL_ACK and now() >= self._alone_until):
            return await (self._coalescer if free else self._background).add(call)
        return (await self.send([call]))[0]

    async def send(self, calls: list[Completion]) -> Sequence[AckResult]:
        sub, woken = self._sub, asyncio.Event()
        request = sub.spawn_in_background(self._request(calls, woken.set))
        request.add_done_callback(lambda _: woken.set())
        await woken.wait()
        if request.done():
            return request.result()

        async def result(index: int) -> _Result:
            return (await request)[index]

        sub.warn_of_retry(UnavailableError("no response within a third of the lease", code="connection_failed",
                                           outcome="unknown"))
        return [sub.spawn_in_background(result(index)) for index in range(len(calls))]

    async def _request(self, calls: list[Completion], on_overdue: Callable[[], None]) -> list[_Result]:
        """Sends one ack, whose pop serves the free workers first and then the buffer."""
        sub, failure, began, offered = self._sub, None, now(), False
        leases = [call.lease for call in calls]
        free = [call.lease for call in calls if call.free]
        acks = [ack for lease in leases for ack in lease.completions()]
        following: list[Lease] = []

        def receive(response: dict[str, Any]) -> None:
            nonlocal offered
            offered = bool(response.get("prefetch"))
            following.extend(sub.receive(response, now() - began))
            self._pops_to_skip = _SKIPPED_POPS if free and not following else 0  # a refused prefetch proves nothing

        may_pop = not sub.is_stopping()
        if self._pops_to_skip and len(leases) == 1 and len(acks) <= _SMALL_ACK:
            self._pops_to_skip -= 1
            may_pop = False
        wanted = len(free) + min(sub.free, 0)
        prefetch = self._buffer.ask(_MAX_CALLS - wanted) if may_pop else None
        query = f"{sub.next_query}&leases={wanted}" if prefetch or may_pop and wanted > 0 else ""
        if prefetch:
            query += f"&prefetch={prefetch.jobs}"
        token: AbstractContextManager[object] = nullcontext()
        if self._token and len(leases) > 1:
            token = self._token.for_request()
        try:
            with token:
                await send_acks(sub.transport, acks, lease_retry(sub.transport, leases, ONLY_429), query, receive,
                                on_overdue if query else None, sub.lost_pops.add if query else None)
        except QueengateError as error:
            failure = error
            if error.status == 413 and len(leases) > 1:
                self._alone_until = now() + ALONE_SECONDS
        if query:
            self._buffer.estimate.note_response(offered, now() - calls[0].began)
        if prefetch:
            self._buffer.receive(prefetch, following[len(free):])
        self._background.max_calls = _calls_per_request(sub.concurrency + self._buffer.estimate.wanted())
        assigned = dict(zip(sorted(free, key=lambda lease: lease.held), following))
        return [(assigned.get(lease), failure if lease.acked < len(lease.messages) else None) for lease in leases]
