"""Counting, listing and purging the tasks of a queue."""

from contextlib import suppress

from .._delivery import pop, pop_path, settle
from .._errors import NotFoundError, PermissionDeniedError, QueengateError
from .._jobs import _job_ref
from .._lease import Ack, Delivery, split_leases
from .._queue import AsyncQueue
from ._envelope import Envelope, decode
from ._options import warn_once

_MAX_LEASES = 128  # of one pop


async def count_waiting(queue: AsyncQueue[Envelope]) -> int:
    try:
        return (await queue.jobs().counts())["waiting"]
    except NotFoundError:
        return 0


async def list_delayed(queue: AsyncQueue[Envelope], limit: int) -> list[Envelope]:
    """Returns the delayed tasks that are due first."""
    found: list[Envelope] = []
    with suppress(NotFoundError):
        async for job in queue.jobs().list("delayed"):
            with suppress(ValueError):  # not a task
                found.append(decode(job.data))
            if len(found) == limit:
                break
    return found


async def purge(queue: AsyncQueue[Envelope]) -> int:
    """Deletes the waiting and delayed tasks, and returns how many. Running tasks and dead letters stay."""
    try:
        counts = await queue.jobs().counts()
    except NotFoundError:
        return 0
    except PermissionDeniedError:
        warn_once("purging keeps delayed tasks, because the key lacks the scope read")
        return await _discard_waiting(queue)
    if not (total := counts["waiting"] + counts["retrying"] + counts["delayed"]):
        return 0
    if not (counts["running"] or counts["dead"]):  # a clear is much faster, but would delete these too
        with suppress(PermissionDeniedError):
            await queue.clear()
            return total
    return await _discard_waiting(queue) + await _cancel_delayed(queue)


async def _discard_waiting(queue: AsyncQueue[Envelope]) -> int:
    transport, discarded = queue._transport, 0
    target = pop_path(queue.name, None, batch=1, leases=_MAX_LEASES)
    while messages := (await pop(transport, target, 0, transport.retry()))["messages"]:
        await settle(transport, [Ack(Delivery(lease, 0)) for lease in split_leases(messages)])
        discarded += len(messages)
    return discarded


async def _cancel_delayed(queue: AsyncQueue[Envelope]) -> int:
    jobs, cancelled = queue.jobs(), 0
    for listing in jobs.list("delayed"), jobs.list("retrying"):
        async for job in listing:
            try:
                # A repeat may cancel another job with that id, which a purge wants too.
                await jobs._act("cancel", _job_ref(job, None, None, None, None), repeatable=True)
                cancelled += 1
            except QueengateError as error:
                if error.status not in (404, 409):  # it has finished meanwhile
                    raise
    return cancelled
