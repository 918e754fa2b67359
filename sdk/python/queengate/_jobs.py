"""Listing, retrying and cancelling the jobs of a queue."""

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, cast

from ._codec import Codec, encode_object
from ._errors import invalid
from ._push import Headers
from ._transport import Transport, path
from ._write_order import job_resource

JobState = Literal["delayed", "waiting", "running", "retrying", "dead"]
PreviousState = Literal["delayed", "waiting", "running", "retrying", "cancelled"]


@dataclass(frozen=True)
class Job:
    """A message with its state in one group. `retry_at` is None unless it waits for a retry that is not due yet."""

    transaction_id: str
    group: str | None
    partition: str
    offset: int
    state: JobState
    attempts: int
    last_error: str | None
    retry_at: datetime | None
    dead_letter_id: str | None
    headers: Headers
    _payload: str = field(repr=False)
    _codec: Codec = field(repr=False)
    suspect: bool = False
    """True while the job waits for its turn because its leases have expired repeatedly."""
    deliver_at: datetime | None = None
    """When a delayed job is due. Such a job has the offset -1, and belongs to all groups until then."""
    timer_key: str | None = None
    """The key of a delayed job's timer."""

    @property
    def data(self) -> Any:
        """The payload without the queue's `decode`, which may be what failed. None if it is gone or withheld."""
        return self._codec.loads(self._payload)


@dataclass(frozen=True)
class JobWait:
    """A queue setting or a hold that keeps a group from getting its due jobs, and in how many partitions."""

    reason: Literal["rateLimit", "maxLeases", "hold"]
    limit: str
    partitions: int
    until: datetime | None
    """When the first of them may deliver again."""


def _time(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None


def _job_ref(job: Job | str | None, offset: int | None, group: str | None, partition: str | None,
             timer_key: str | None) -> dict[str, Any]:
    if not isinstance(job, Job):
        return dict(consumerGroup=group, partition=partition, offset=offset, transactionId=job, timerKey=timer_key)
    if (offset, group, partition, timer_key) != (None, None, None, None):
        raise invalid("a listed job has its own offset, group, partition and timer key; omit those")
    if job.timer_key:  # with its id too, it is also found once it is due
        return dict(consumerGroup=job.group, partition=job.partition, transactionId=job.transaction_id, timerKey=job.timer_key)
    return dict(consumerGroup=job.group, partition=job.partition, offset=job.offset)


class AsyncJobs:
    """The jobs of a queue. Reading them needs the scope `read` or `admin`, and changing them `consume` or `admin`."""

    def __init__(self, transport: Transport, queue: str) -> None:
        self._transport = transport
        self._queue = queue

    async def list(self, state: JobState, *, group: str | None = None, partition: str | None = None) -> AsyncIterator[Job]:
        """Yields a group's jobs in one state, by partition and offset.

        Dead jobs come with the latest failure first, and delayed jobs with the next one due.
        """
        cursor = None
        while True:
            page = await self._page(consumerGroup=group, partition=partition, state=state, cursor=cursor)
            listed_group = None if page["consumerGroup"] == "__QUEUE_MODE__" else page["consumerGroup"]
            for row in page["jobs"]:
                yield Job(row["transactionId"], listed_group, row["partition"], row["offset"], state, row["attempts"],
                          row["lastError"], _time(row["retryAt"]), row["deadLetterId"], row.get("headers", {}), row["data"],
                          self._transport.codec, row.get("suspect", False), _time(row.get("deliverAt")), row.get("timerKey"))
            if not (cursor := page["nextCursor"]):
                return

    async def counts(self, *, group: str | None = None, partition: str | None = None) -> dict[JobState, int]:
        """Counts a group's jobs in each state."""
        return {"delayed": 0, **(await self._page(consumerGroup=group, partition=partition, limit=1, preview=1))["counts"]}

    async def waiting_for(self, *, group: str | None = None, partition: str | None = None) -> Sequence[JobWait]:
        """Returns the settings that keep a group from getting its due jobs at the moment."""
        page = await self._page(consumerGroup=group, partition=partition, limit=1, preview=1)
        return [JobWait(row["reason"], row["limit"], row["partitions"], _time(row["until"]))
                for row in page.get("waitingFor", [])]

    async def retry(self, job: Job | str | None = None, *, offset: int | None = None, group: str | None = None,
                    partition: str | None = None, timer_key: str | None = None) -> bool:
        """Makes a retrying or delayed job due. Returns False if it has no delay, and raises with status 409 if it is finished.

        Pass a listed job, a transaction id, an `offset` or a `timer_key`. An id names the partition's newest job that has it.
        """
        return bool((await self._act("retry", _job_ref(job, offset, group, partition, timer_key)))["retried"])

    async def retry_all(self, *, group: str | None = None, partition: str | None = None) -> int:
        """Ends all retry delays of a group, and returns how many. Delayed jobs keep their times."""
        retried, cursor = 0, None
        while True:
            step = await self._act("retry-all", dict(consumerGroup=group, partition=partition, cursor=cursor))
            retried += step["retried"]
            if not (cursor := step["nextCursor"]):
                return retried

    async def cancel(self, job: Job | str | None = None, *, offset: int | None = None, group: str | None = None,
                     partition: str | None = None, timer_key: str | None = None) -> PreviousState:
        """Cancels a job of an unordered queue for one group, and returns its previous state. Name it as in `retry`.

        A running job loses its lease. Raises with status 409 if the job has otherwise finished. A delayed job, also of an
        ordered queue, is deleted for all groups. After an unknown outcome, only a cancel by offset is retried. An id or a
        timer key may name another job by then.
        """
        result = await self._act("cancel", _job_ref(job, offset, group, partition, timer_key))
        return cast(PreviousState, result["previousState"])

    async def _page(self, **query: object) -> Any:
        return (await self._transport.request("GET", path("jobs", queue=self._queue, **query))).body

    async def _act(self, action: str, ref: dict[str, Any], *, repeatable: bool = False) -> Any:
        target = path("queues", self._queue, "jobs", action)
        writes = [job_resource(self._queue, ref["partition"], ref["transactionId"])] if ref.get("transactionId") else []
        if ref.get("timerKey"):
            writes.append(("timer", self._queue, ref["timerKey"]))
        # A repeated retry could end the delay after the job's next failure too.
        repeatable = repeatable or action == "cancel" and ref.get("offset") is not None
        async with self._transport.in_order(writes):
            return (await self._transport.request("POST", target, encode_object(**ref), repeatable=repeatable)).body
