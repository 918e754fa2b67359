"""Keeps a task with a countdown or an ETA on the server until it is due."""

import time
from collections.abc import AsyncIterator, Collection
from datetime import datetime, timezone

from .._errors import Later, PermissionDeniedError, QueengateError
from .._horizon import Horizon
from .._queue import AsyncQueue
from .._transaction import AsyncMessage
from .._transport import path
from ._envelope import Envelope
from ._options import warn_once

_DUE = "celery-due"  # a header with the Unix time for which the message's timer was set
_LONG_DELAY = 60  # from here on, the SDK can safely retry setting a timer under our own key
_TOLERANCE = 1  # seconds that Celery waits itself
_MAX_POSTPONEMENT = 3600  # well below the three hours for which a worker remembers a revoked id
_MAX_LOOKUPS = 10  # for more ids, one scan of the queue's timers takes fewer requests
_NO_TIMER = ("feature_gated", "timers_quota_exceeded", "timer_horizon_exceeded")


def _eta(envelope: Envelope) -> float:
    """Returns when a task is due, or 0. Celery takes a time without a zone for UTC, and rejects a malformed one itself."""
    try:
        eta = datetime.fromisoformat(envelope["headers"].get("eta"))
    except (TypeError, ValueError):
        return 0
    return (eta if eta.tzinfo else eta.replace(tzinfo=timezone.utc)).timestamp()


async def push(queue: AsyncQueue[Envelope], horizon: Horizon, envelope: Envelope, job_id: str, partition: str | None) -> None:
    """Stores a task, with a delay if it has one."""
    if _eta(envelope) > time.time():
        try:
            return await _delay(queue, horizon, envelope, job_id, partition)
        except PermissionDeniedError as error:
            if error.code not in _NO_TIMER:
                raise
            warn_once(f"queue {queue.name!r}: the plan refuses a timer ({error.code}); workers will postpone such tasks instead")
            partition = partition or "postponed"  # where they cannot hold up the tasks that are due
    await queue.push(envelope, transaction_id=job_id, partition=partition)


async def _delay(queue: AsyncQueue[Envelope], horizon: Horizon, envelope: Envelope, job_id: str, partition: str | None,
                 again: bool = False) -> None:
    async def store() -> None:
        due = min(_eta(envelope), time.time() + horizon.seconds)
        at, headers = datetime.fromtimestamp(due, timezone.utc), {_DUE: str(due)}
        if again or due - time.time() > _LONG_DELAY:  # `withdraw` finds it by this key
            await queue.schedule(job_id, envelope, at=at, transaction_id=job_id, partition=partition, headers=headers)
        else:
            await queue.push(envelope, at=at, transaction_id=job_id, partition=partition, headers=headers)

    try:
        await store()
    except PermissionDeniedError as error:
        if not horizon.learn(error):
            raise
        await store()


async def delay_again(queue: AsyncQueue[Envelope], horizon: Horizon, message: AsyncMessage[Envelope]) -> bool:
    """Returns False if a delivered task is due. Otherwise it sets the next timer, or raises Later."""
    if (left := _eta(message.data) - time.time()) <= _TOLERANCE:
        return False
    if float(message.headers.get(_DUE, 0)) - message.created_at.timestamp() > _TOLERANCE:  # someone chose "Run now"
        message.data["headers"]["eta"] = None
        return False
    if left > _LONG_DELAY:
        try:  # if the message's ack is then lost, its next delivery replaces this timer
            await _delay(queue, horizon, message.data, message.transaction_id, message.partition, again=True)
            return True
        except QueengateError as error:
            warn_once(f"queue {queue.name!r}: cannot set a timer ({error.code}); postponing such tasks instead")
    raise Later(min(left, _MAX_POSTPONEMENT))


async def withdraw(queue: AsyncQueue[Envelope], task_ids: Collection[str]) -> AsyncIterator[Envelope]:
    """Cancels the long delays of tasks, and yields their messages. Of several workers, usually only one gets each."""
    for prefix in task_ids if len(task_ids) <= _MAX_LOOKUPS else [""]:
        async for listed in queue.timers(prefix):
            if listed.key.rpartition("/")[0] not in task_ids:
                continue
            timer = await queue.timer(listed.key)
            if timer and await _cancel(queue, timer.key) and timer.data:
                yield timer.data


async def _cancel(queue: AsyncQueue[Envelope], key: str) -> bool:
    """Also returns True after a lost response. A task may be discarded twice, but its chord would hang if it never were."""
    response = await queue._transport.request("DELETE", path("timers", queue.name, key))
    return response.body["status"] == "cancelled" or response.unsure
