"""Renews a lease, and notices its loss."""

import asyncio

from ._clock import now, sleep, wait_all
from ._delivery import extend, lease_retry
from ._errors import LeaseLostError, QueengateError, UnavailableError
from ._event_loop import before_handlers
from ._lease import Lease
from ._retry import NOTHING
from ._subscription import Subscription


async def keep_lease(sub: Subscription, lease: Lease) -> None:
    """Returns when a lease has ended or cannot be kept. In the second case it is still marked as held."""
    renewals = sub.spawn(_renew(sub, lease))
    try:
        while not renewals.done() and (left := sub.transport.outages.deadline(lease.length, lease.expiry) - now()) > 0:
            await wait_all([renewals], left)
    finally:
        renewals.cancel()
    if lease.ending:
        async with lease.lock:  # the result of that ack or commit decides
            pass


async def _renew(sub: Subscription, lease: Lease) -> None:
    requests: set[asyncio.Task[QueengateError | None]] = set()  # an overdue one stays open, and its late success still counts
    try:
        while lease.held:
            await sleep(lease.valid_until - lease.length * 2 / 3 - now())
            retry = lease_retry(sub.transport, [lease], NOTHING)
            while lease.held:
                ended_or_overdue = asyncio.Event()
                requests.add(request := sub.spawn(_renew_once(sub, lease, ended_or_overdue)))
                request.add_done_callback(requests.discard)
                with before_handlers():
                    await ended_or_overdue.wait()
                error = request.result() if request.done() else UnavailableError(
                    "no response within a third of the lease", code="connection_failed", outcome="unknown")
                if isinstance(error, LeaseLostError):
                    return
                if error is None:
                    break
                await retry.pause(error)
    finally:
        for request in requests:
            request.cancel()


async def _renew_once(sub: Subscription, lease: Lease, ended_or_overdue: asyncio.Event) -> QueengateError | None:
    sent_at = now()
    try:
        await extend(sub.transport, lease, lease.length, lease_retry(sub.transport, [lease], NOTHING), ended_or_overdue.set)
    except QueengateError as error:
        return error
    finally:
        ended_or_overdue.set()
    lease.renewed(sent_at)
    return None
