"""Renews a consumer's leases, and notices their loss."""

import asyncio
import heapq
from operator import attrgetter

from ._clock import now, sleep, wait_all
from ._delivery import extend, lease_retry
from ._errors import LeaseLostError, QueengateError, RateLimitError, UnavailableError
from ._event_loop import before_handlers
from ._lease import Lease
from ._retry import NOTHING
from ._subscription import Subscription

_MAX_OTHERS = 127  # the server's limit

_Request = asyncio.Task[QueengateError | None]


class Renewals:
    """On an unordered queue, the request for a lease that is due also renews the others, which postpones their own."""

    def __init__(self, sub: Subscription) -> None:
        self._sub = sub
        self._shareable: dict[Lease, _Request | None] = {}  # with the last request that named it

    async def keep(self, lease: Lease) -> bool:
        """Returns when a lease has ended or cannot be kept. In the second case it is still marked as held.

        The result is True if its deadline has passed, so the server may still hold it.
        """
        sub, outages = self._sub, self._sub.transport.outages
        if lease.unordered:
            self._shareable[lease] = None
        renewals = sub.spawn(self._renew(lease))
        try:
            while not renewals.done() and (left := outages.deadline(lease.length, lease.expiry, lease.unordered) - now()) > 0:
                await wait_all([renewals], left)
            expired = not renewals.done()
        finally:
            renewals.cancel()
            self._shareable.pop(lease, None)
        if lease.ending:
            async with lease.lock:  # the result of that ack or commit decides
                pass
        return expired

    async def _renew(self, lease: Lease) -> None:
        requests: set[_Request] = set()  # an overdue one stays open, and its late success still counts
        try:
            while lease.held:
                valid_until = lease.valid_until
                await sleep(valid_until - lease.length * 2 / 3 - now())
                retry, share = lease_retry(self._sub.transport, [lease], NOTHING), True
                while lease.held and lease.valid_until == valid_until:
                    with before_handlers():
                        error = await (self._share(lease, requests) if share else self._send(lease, [], requests))
                    if isinstance(error, LeaseLostError):
                        return
                    if error:
                        share = isinstance(error, RateLimitError)  # any other failure may be due to another lease
                        await retry.pause(error)
        finally:
            for request in requests:
                request.cancel()

    async def _share(self, lease: Lease, requests: set[_Request]) -> QueengateError | None:
        """Waits briefly for an open request that names the lease, or starts one that names others too."""
        if not (request := self._shareable.get(lease)) or request.done():
            error = await self._send(lease, others := self._others(lease), requests)
            if others and error and error.code == "connection_failed":  # their own requests began later, and may hang too
                self._sub.spawn_in_background(self._request(lease, others, asyncio.Event()))
            return error
        valid_until = lease.valid_until
        await wait_all([request], lease.length / 10)
        if lease.valid_until > valid_until or not lease.held:
            return None
        if request.done() and not request.cancelled() and isinstance(request.result(), RateLimitError):
            return request.result()
        return await self._send(lease, [], requests)  # only its own response says whether the lease has ended

    def _others(self, lease: Lease) -> list[Lease]:
        idle = (other for other, request in self._shareable.items() if other is not lease and (not request or request.done()))
        return heapq.nsmallest(_MAX_OTHERS, idle, key=attrgetter("valid_until"))

    async def _send(self, lease: Lease, others: list[Lease], requests: set[_Request]) -> QueengateError | None:
        ended_or_overdue = asyncio.Event()
        request = self._sub.spawn_in_background(self._request(lease, others, ended_or_overdue))
        self._shareable.update((named, request) for named in (lease, *others) if named in self._shareable)
        if not others:  # a shared request must outlast this lease
            requests.add(request)
            request.add_done_callback(requests.discard)
        await ended_or_overdue.wait()
        return request.result() if request.done() else UnavailableError(
            "no response within a third of the lease", code="connection_failed", outcome="unknown")

    async def _request(self, lease: Lease, others: list[Lease], ended_or_overdue: asyncio.Event) -> QueengateError | None:
        transport, sent_at = self._sub.transport, now()
        by_id = {other.messages[0]["leaseId"]: other for other in others}

        def receive(renewed: list[str]) -> None:
            for lease_id in renewed:
                by_id[lease_id].renewed(sent_at)

        try:
            await extend(transport, lease, lease.length, lease_retry(transport, [lease], NOTHING), ended_or_overdue.set,
                         list(by_id), receive)
        except QueengateError as error:
            return error
        finally:
            ended_or_overdue.set()
        lease.renewed(sent_at)
        return None
