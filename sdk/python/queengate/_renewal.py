"""Renews a lease, and notices its loss."""

from ._clock import now, sleep, wait_all
from ._delivery import extend, lease_retry
from ._errors import LeaseLostError, QueengateError
from ._event_loop import before_handlers
from ._lease import Lease
from ._retry import NOTHING
from ._subscription import Subscription
from ._transport import Transport


async def keep_lease(sub: Subscription, lease: Lease) -> None:
    """Returns when a lease has ended or cannot be kept. In the second case it is still marked as held."""
    renewals = sub.spawn(_renew(sub.transport, lease))
    try:
        while not renewals.done() and (left := sub.transport.outages.deadline(lease.length, lease.expiry) - now()) > 0:
            await wait_all([renewals], left)
    finally:
        renewals.cancel()
    if lease.ending:
        async with lease.lock:  # the result of that ack or commit decides
            pass


async def _renew(transport: Transport, lease: Lease) -> None:
    while lease.held:
        await sleep(lease.valid_until - lease.length * 2 / 3 - now())
        retry = lease_retry(transport, [lease], NOTHING)
        while lease.held:
            sent_at = now()
            try:
                with before_handlers():
                    await extend(transport, lease, lease.length, retry)
            except LeaseLostError:
                return
            except QueengateError as error:
                await retry.pause(error)
            else:
                lease.renewed(sent_at)
                break
