"""Completions and their pops. Workers that finish together share one request, which also asks for their next leases."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from ._clock import now
from ._coalescer import ALONE_SECONDS, Coalescer
from ._delivery import lease_retry, send_acks
from ._errors import QueengateError, UnavailableError
from ._lease import Lease
from ._retry import ONLY_429
from ._subscription import Subscription
from ._tokens import RecentToken

_SHARE_ABOVE_WORKERS = 4
_MIN_CALLS, _MAX_CALLS = 16, 128  # that fill a request; a response brings at most 128 leases
_SMALL_ACK = 8  # messages; a larger one is worth a request and a pop of its own
_SKIPPED_POPS = 15  # after an empty one, because each pop is charged as a request

_Result = tuple[Lease | None, QueengateError | None]
Overdue = asyncio.Task[_Result]


class SharedAcks:
    def __init__(self, sub: Subscription) -> None:
        self._sub = sub
        # With half of the workers in each request, the process handles one half while the server commits for the other.
        self._coalescer = Coalescer(self._send, min(max((sub.concurrency + 1) // 2, _MIN_CALLS), _MAX_CALLS))
        self._pops_to_skip = 0
        self._alone_until = 0.0
        self._token = RecentToken(sub.transport.tokens) if sub.transport.tokens else None

    async def complete(self, lease: Lease) -> _Result | Overdue:
        """Sends a completion, and repeats it only after a 429. Returns the next lease and the error; both can be set.

        If the response is overdue, it returns a task that will have them.
        """
        if (self._sub.concurrency > _SHARE_ABOVE_WORKERS and self._sub.grants_leases
                and lease.finished - lease.acked <= _SMALL_ACK and now() >= self._alone_until):
            return await self._coalescer.add(lease)
        return (await self._send([lease]))[0]

    async def _send(self, leases: list[Lease]) -> Sequence[_Result | Overdue]:
        sub, woken = self._sub, asyncio.Event()
        request = sub.spawn_in_background(self._request(leases, woken.set))
        request.add_done_callback(lambda _: woken.set())
        await woken.wait()
        if request.done():
            return request.result()

        async def result(index: int) -> _Result:
            return (await request)[index]

        sub.warn_of_retry(UnavailableError("no response within a third of the lease", code="connection_failed",
                                           outcome="unknown"))
        return [sub.spawn_in_background(result(index)) for index in range(len(leases))]

    async def _request(self, leases: list[Lease], on_overdue: Callable[[], None]) -> list[_Result]:
        sub, failure, began = self._sub, None, now()
        acks = [ack for lease in leases for ack in lease.completions()]
        following: list[Lease] = []

        def receive(response: dict[str, Any]) -> None:
            following.extend(sub.receive(response, now() - began))
            self._pops_to_skip = 0 if following else _SKIPPED_POPS

        wanted = 0 if sub.is_stopping() else len(leases) + min(sub.free, 0)
        query = f"{sub.next_query}&leases={wanted}" if wanted > 0 else ""
        if self._pops_to_skip and len(leases) == 1 and len(acks) <= _SMALL_ACK:
            self._pops_to_skip -= 1
            query = ""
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
        assigned = dict(zip(sorted(leases, key=lambda lease: lease.held), following))
        return [(assigned.get(lease), failure if lease.acked < len(lease.messages) else None) for lease in leases]
