"""Lets the tasks of a group, or of kombu's `Producer.batch()`, share requests."""

import asyncio
import functools
from collections import deque
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

from celery.canvas import group

from .._push import EncodedItem, Pusher, encode_item, require_stored
from ._client import Client, operational_errors
from ._envelope import Envelope

_MAX_WAITING = 50
_MIN_REQUEST = 5  # tasks, if so many are waiting


class PublishBatch:
    """kombu's batch session. Tasks leave in the background, in order, and `flush` and `close` wait until they are stored.

    Nothing is sent after a request has failed or an interrupt has ended a wait. The SDK's batcher would go on.
    """

    def __init__(self, channel: Any, client: Client, max_size: int) -> None:
        self.channel = channel
        self._client = client
        self._max_waiting = min(max_size, _MAX_WAITING)
        self._pusher = Pusher(client.transport, _MAX_WAITING, isolate_invalid=False, stop_at_failure=True)
        self._checked_queues: set[str] = set()
        self._waiting: deque[EncodedItem] = deque()
        self._sender: asyncio.Task[None] | None = None  # it stays after a failure, to raise it

    def publish(self, message: Envelope, **kwargs: Any) -> None:
        self.channel.basic_publish(message, batch=self, **kwargs)

    def add(self, name: str, message: Envelope, job_id: str, partition: str | None) -> None:
        sender, queue = self._sender, self._client.queue(name)
        if sender and sender.done() or len(self._waiting) >= self._max_waiting:
            self.flush()
        if name not in self._checked_queues:
            self._client.run(self._client.queues.ensure, queue)
            self._checked_queues.add(name)
        with operational_errors():
            self._waiting.append(encode_item(name, queue._encode_payload(message), partition, job_id, None, None, None, None))
        self._client.loop.inbox.post(self._start_sender)

    def flush(self) -> None:
        if self._waiting or self._sender:
            self._client.run(self._wait_for_sender)

    close = flush

    def discard(self) -> None:
        """Tasks that were published before an exception are still sent, as they are without a batch."""

    def _start_sender(self) -> None:
        if self._waiting and not self._sender:
            self._sender = asyncio.create_task(self._send())

    async def _wait_for_sender(self) -> None:
        self._start_sender()
        if self._sender:
            await self._sender

    async def _send(self) -> None:
        while self._waiting:
            # While the plan's rate is used up, other senders wait behind a whole request.
            burst = self._client.transport.message_burst
            size = min(len(self._waiting), max(burst // 10, _MIN_REQUEST) if burst else _MAX_WAITING)
            require_stored(await self._pusher.push([self._waiting.popleft() for _ in range(size)]))
        self._sender = None


def batch_groups() -> None:
    """Opens a batch around the tasks of every group and chord header. Without these hooks, they are sent one by one."""
    if not hasattr(group, "_apply_tasks"):
        return
    apply_tasks = group._apply_tasks

    @functools.wraps(apply_tasks)
    def apply_in_batch(self: Any, tasks: Any, producer: Any = None, app: Any = None, *rest: Any, **options: Any) -> Iterator[Any]:
        with (app or self.app).producer_or_acquire(producer) as producer:
            ours = hasattr(producer, "batch") and producer.connection and producer.connection.transport.driver_type == "queengate"
            with producer.batch() if ours else nullcontext():
                yield from apply_tasks(self, tasks, producer, app, *rest, **options)

    group._apply_tasks = apply_in_batch
