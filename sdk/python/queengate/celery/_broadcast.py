"""Messages for all listeners: remote control, its replies, events and fanout.

Each exchange is a partition of one queue. Listeners read it by offset, so they leave no queue or group behind.
"""

import asyncio
from collections.abc import Callable

from .._clock import now, sleep
from .._errors import QueengateError
from .._retry import TRANSIENT, Retry
from ._client import BROADCAST, Client
from ._envelope import Envelope
from ._options import log, warn_once

_RETENTION = 120  # at five minutes, the server would report the queue as unread
_POLL_SECONDS = 25
_REFUSED_PAUSE = 60  # the key's permissions can be changed while it is in use
_BEYOND_THE_END = 2**53


async def _ensure_queue(client: Client) -> None:
    queue = client.queue(BROADCAST)
    await client.queues.ensure_with(
        queue, "retentionSeconds", lambda: queue.configure(retention=_RETENTION),
        lambda name: f"queue {name!r} needs a retention, or it grows forever; with an admin key, run: "
                     f"queenctl queues configure {name} --retention 2m")


async def publish(client: Client, exchange: str, envelope: Envelope) -> None:
    await _ensure_queue(client)
    await client.queue(BROADCAST).push(envelope, partition=exchange)


async def publish_event(client: Client, exchange: str, envelope: Envelope) -> None:
    """Does not wait for the response, because a worker sends events from the thread that also dispatches its tasks."""
    await _ensure_queue(client)
    await client.events.add(envelope, partition=exchange)


class Listener:
    """A position in an exchange. Its methods run on the SDK's event loop."""

    def __init__(self, client: Client, exchange: str, deliver: Callable[[Envelope], None]) -> None:
        self._client = client
        self._queue = client.queue(BROADCAST)
        self._exchange = exchange
        self._deliver = deliver
        self._offset: int | None = None
        self._epoch: int | None = None
        self._task: asyncio.Task[None] | None = None

    async def bind(self) -> None:
        """Notes the end of the exchange, so that no later message is missed. If that fails, `start` goes on trying."""
        try:
            await _ensure_queue(self._client)
            await self._read()
        except QueengateError as error:
            self._report(error)

    async def start(self) -> None:
        self._task = self._task or self._client.spawn(self._listen())

    async def stop(self) -> None:
        if self._task:
            self._task.cancel()
            self._task = None

    async def _listen(self) -> None:
        pauses = Retry()
        while True:
            began, offset = now(), self._offset
            try:
                await self._read()
            except QueengateError as error:
                self._report(error)
                await sleep(1 if isinstance(error, TRANSIENT) else _REFUSED_PAUSE)
            if self._offset == offset and now() - began < 1:  # the queue is missing, or the plan has no parked poll left
                await pauses.pause()
            else:
                pauses = Retry()

    async def _read(self) -> None:
        if self._offset is None:
            end = await self._queue.fetch(_BEYOND_THE_END, partition=self._exchange)
            self._offset, self._epoch = max(end.high_watermark, 0), end.epoch
            return
        result = await self._queue.fetch(self._offset, partition=self._exchange, epoch=self._epoch, wait=_POLL_SECONDS)
        self._offset, self._epoch = result.next_offset, result.epoch
        for record in result.records:
            try:
                self._deliver(record.data)
            except Exception as error:
                log.warning("exchange %r: skipping the message at offset %d: %r", self._exchange, record.offset, error)

    def _report(self, error: QueengateError) -> None:
        warn_once(f"cannot receive remote control, events or broadcasts from queue {BROADCAST!r}; will retry: {error.message}")
