"""A message that Celery holds, and whether its task may start."""

import asyncio
import json
from collections.abc import Callable

from .._errors import Later, QueengateError, Reject
from .._outcomes import Outcomes
from .._retry import Retry
from .._transaction import AsyncMessage
from ._client import OUTAGE_SECONDS, Client
from ._envelope import Envelope
from ._options import warn_once
from ._store import encode_operations, put

Outcome = Later | Reject | None

_MARKER_TTL = 3600  # longer than a worker retries an ack and then the marker


class Job:
    """Any thread may read its properties and call `settle`. The other methods run on the SDK's event loop."""

    def __init__(self, client: Client, message: AsyncMessage[Envelope], outcomes: Outcomes, on_end: Callable[[], None]) -> None:
        self.client = client
        self.message = message  # the latest delivery
        self.outcome: asyncio.Future[Outcome] = asyncio.Future()
        self._inbox = client.loop.inbox
        self._outcomes = outcomes
        self._on_end = on_end

    @property
    def leased(self) -> bool:
        return self.message._delivery.lease.live and not self.outcome.done()

    def settle(self, outcome: Outcome) -> None:
        """Takes Celery's ack or rejection."""
        def apply() -> None:
            if self.end(outcome) and not isinstance(outcome, Later):
                self._outcomes.remember(self.message, outcome)

        if not self.outcome.done():
            self._inbox.post(apply)

    def end(self, outcome: Outcome) -> bool:
        """Lets the consumer send an ack. Returns False if the job already has an outcome."""
        if self.outcome.done():
            return False
        self.outcome.set_result(outcome)
        self._on_end()
        return True

    async def ack_early(self) -> bool:
        """Completes the job before its task starts. Returns whether this worker must run the task; otherwise it must not."""
        if not self.leased:
            return False
        lease, closed = self.message._delivery.lease, asyncio.Event()
        lease.on_close(closed.set)
        lease.limit_acks(lambda: True)  # no work is lost yet, and Celery cannot stop while it waits
        self.end(None)
        await closed.wait()
        if lease.acked:
            return self.message.delivery_attempt == 1 or await self._claim_start()
        if not lease.ack_unknown or self.message.job_cancelled or not await self._claim_start():
            return False
        self._outcomes.remember(self.message)
        return True

    async def _claim_start(self) -> bool:
        """Decides between a worker whose ack has an unknown outcome and one that got a redelivery: the first to write a key wins.

        The ack cannot decide that. Its repeat is refused both if the first request took effect and if the lease expired.
        """
        lease_id = self.message._delivery.fields["leaseId"]
        body = encode_operations(put(f"started/{self.message.id}", lease_id, _MARKER_TTL, expect=0))
        try:
            response = await self.client.transport.request("POST", "kv", body, retry=Retry(OUTAGE_SECONDS))
        except QueengateError as error:  # a repeated task is better than a lost one
            warn_once(f"cannot write a start marker ({error.code}), so a task may run twice if its ack got no response")
            return True
        [result] = response.body["results"]
        return bool(result["applied"] or json.loads(result["value"]) == lease_id)
