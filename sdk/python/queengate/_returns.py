"""Gives prefetched jobs back unstarted. Those of one turn of the event loop share a request."""

import asyncio

from ._delivery import send_acks
from ._errors import LeaseLostError, QueengateError
from ._event_loop import before_handlers
from ._lease import Ack, Delivery, Lease
from ._subscription import Subscription


class Returns:
    def __init__(self, sub: Subscription) -> None:
        self.requests: set[asyncio.Task[None]] = set()
        self._sub = sub
        self._jobs: list[Lease] = []

    def add(self, jobs: list[Lease]) -> None:
        if jobs and not self._jobs:
            request = self._sub.spawn_in_background(self._send())
            self.requests.add(request)
            request.add_done_callback(self.requests.remove)
        self._jobs += jobs

    async def _send(self) -> None:
        sub = self._sub
        await sub.yield_to_polls()
        acks = [Ack(Delivery(job, 0), "retry", unstarted=True) for job in self._jobs]
        self._jobs.clear()
        try:
            with before_handlers():
                await send_acks(sub.transport, acks, sub.transport.retry())
        except LeaseLostError:
            pass  # the job is back already, or cancelled
        except QueengateError as error:
            sub.log.warning("queue %r: cannot return prefetched jobs: %s", sub.queue, error)
