"""A channel's SDK consumers. Their handler passes a message to Celery, and keeps its lease until Celery has settled it."""

import asyncio
import functools
import sys
from collections.abc import Callable
from typing import Any

from .._consumer import Consumer
from .._errors import Later
from .._outcomes import Outcomes
from .._queue import AsyncQueue
from .._transaction import AsyncMessage
from ._client import Client
from ._delays import delay_again
from ._envelope import Envelope
from ._job import Job
from ._prefetch import Prefetch

_STOP_TIMEOUT = 365 * 86_400  # Celery decides how long a shutdown takes


def _revoked_ids() -> Any:
    state = sys.modules.get("celery.worker.state")
    return state.revoked if state else set()


class Consumers:
    """Its methods run on the SDK's event loop."""

    def __init__(self, client: Client, lease: float, deliver: Callable[[str, Envelope, Job], None],
                 fail: Callable[[Exception], None]) -> None:
        self.prefetch = Prefetch(self._resize)
        self._client = client
        self._lease = lease
        self._deliver = deliver
        self._fail = fail
        self._active: dict[str, Consumer] = {}
        self._running: set[asyncio.Task[None]] = set()  # also those that have stopped polling
        self._held: dict[str, Job] = {}  # by message id
        self._outcomes = Outcomes()

    async def start(self, name: str) -> None:
        queue = self._client.queue(name)
        await self._client.queues.ensure(queue)
        await self.stop(name)
        self._active[name] = consumer = queue._consumer(
            queue._adapt(functools.partial(self._handle, queue)), group=None, start=None, partition=None,
            concurrency=self.prefetch.count, batch=1, lease=self._lease, backoff=None, timeout=None,
            stop_timeout=_STOP_TIMEOUT, stop=asyncio.Event(), prefetch=False)  # Celery has its own setting
        task = self._client.spawn(self._run(consumer))
        self._running.add(task)
        task.add_done_callback(self._running.remove)
        self._resize()

    async def stop(self, name: str) -> None:
        """Stops polling a queue. The messages that Celery holds keep their leases."""
        if consumer := self._active.pop(name, None):
            consumer.stop.set()

    async def close(self) -> None:
        """Gives back the messages of stopped consumers, and waits for the last acks."""
        for job in list(self._held.values()):
            job.end(Later(0))
        if self._running:
            await asyncio.wait(self._running)

    async def _run(self, consumer: Consumer) -> None:
        try:
            await consumer.run()
        except Exception as error:  # such as a revoked key; the consumer waits out outages and rate limits itself
            self._fail(error)

    def _resize(self) -> None:
        for name, consumer in self._active.items():
            consumer.resize(self.prefetch.share(name))

    async def _handle(self, queue: AsyncQueue[Envelope], message: AsyncMessage[Envelope]) -> None:
        self._client.queues.check_delivery(queue, message)
        if self._outcomes.repeat(message):
            return
        task_id = message.data["headers"].get("id")
        if task_id not in _revoked_ids() and await delay_again(queue, self._client.horizon, message):
            return
        # If Celery still has the message from a lost lease, that run gets the new one.
        job = self._held.get(message.id) or await self._pass_to_celery(message)
        job.message = message
        try:
            outcome = await asyncio.shield(job.outcome)
        finally:
            if not job.outcome.done():
                message._delivery.lease.note_work_continues()
            if message.job_cancelled and task_id:
                _revoked_ids().add(task_id)  # so that it does not start
        if outcome:
            raise outcome

    async def _pass_to_celery(self, message: AsyncMessage[Envelope]) -> Job:
        if not await self.prefetch.acquire(message.queue):
            raise Later(0)
        if message.queue not in self._active:
            self.prefetch.release(message.queue)
            raise Later(0)

        def on_end() -> None:
            self._held.pop(message.id, None)
            self.prefetch.release(message.queue)

        self._held[message.id] = job = Job(self._client, message, self._outcomes, on_end)
        message.data["properties"]["delivery_info"]["redelivered"] = message.delivery_attempt > 1
        self._deliver(message.queue, message.data, job)
        return job
