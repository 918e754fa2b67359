"""The async client and its queues."""

import asyncio
import base64
import functools
import inspect
import logging
import math
import ssl
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Generic, TypeVar, overload

from ._backoff import default_backoff
from ._codec import JSON, Codec, encode_object, encode_payload
from ._consumer import STOP_TIMEOUT, Consumer
from ._delivery import BaseMessage, Start, check_pop, extend, pop, pop_path, pop_query, settle
from ._errors import Duration, NotFoundError, PushResult, invalid, seconds
from ._fetch import FetchResult, fetch
from ._handler import check_payload, check_result
from ._jobs import AsyncJobs
from ._kv import AsyncKV, AsyncLock
from ._lease import Ack, Delivery, split_leases
from ._operations import Operation
from ._overwrites import Overwrite, write_newest
from ._push import AsyncBatcher, DedupUntil, Headers, Item, after_earlier_writes, encode_item, push_all, untraced_request
from ._run import Run
from ._schedules import AsyncSchedules
from ._settings import QueueSettings, decode_settings, encode_settings, sets_retention, with_retention_switch
from ._shared_pushes import push_in_order
from ._subscription import Subscription
from ._tokens import AsyncKey, AsyncRefusalHook
from ._transaction import AsyncMessage, AsyncTransaction, encode_timer, timer_delay
from ._transport import Transport, path
from ._write_order import Extent

T = TypeVar("T")
Backoff = Duration | Callable[[int], Duration]

_REPEAT_MARGIN = 10  # seconds that the server may take to store a timer after the request has timed out


@dataclass(frozen=True)
class Timer(Generic[T]):
    """A pending timer. `data` is None in lists, and if the payload is compressed or the key may not read it."""

    key: str
    partition: str
    deliver_at: datetime
    data: T | None = None


@dataclass(frozen=True)
class DeadLetter:
    """A message that a group gave up on."""

    id: str
    transaction_id: str | None
    partition: str
    group: str | None
    error: str
    failed_at: datetime
    headers: Headers
    _payload: str = field(repr=False)
    _codec: Codec = field(repr=False)

    @property
    def data(self) -> Any:
        """The payload without the queue's `decode`, which may be what failed. None if it is gone or withheld."""
        return self._codec.loads(self._payload)


def _unchanged(value: Any) -> Any:
    return value


class AsyncQueue(Generic[T]):
    """A named queue with payloads of type T. The first push or `configure` creates it on the server."""

    def __init__(self, transport: Transport, name: str, decode: Callable[[Any], T] | None,
                 encode: Callable[[T], object] | None) -> None:
        self.name = name
        self._transport = transport
        self._decode: Callable[[Any], T] = decode or _unchanged
        self._encode: Callable[[T], object] = encode or _unchanged

    async def push(self, data: T, *, partition: str | None = None, transaction_id: str | None = None,
                   headers: Headers | None = None, delay: Duration | None = None, at: datetime | None = None,
                   dedup_until: DedupUntil | None = None, replace: bool = False) -> PushResult:
        """Stores one message. A partition keeps its messages in order, and stores a `transaction_id` only once.

        `delay` or `at` makes it a delayed job, which enters its partition only then and needs a plan with timers. It is a
        duplicate also while another delayed job of the partition has its id.

        `dedup_until` frees the id for this push as soon as the newest job with it has started or finished. Such a push also
        sees delayed jobs, and is never buffered. `replace`, with `delay` or `at`, overwrites the delayed job with the id, or
        else adds one. With either, a retry after a lost response can cost one extra run.
        """
        with self._transport.tracer.send([(self.name, partition, headers)]) as span:
            item = encode_item(self.name, self._encode_payload(data), partition, transaction_id, headers, span.inject(headers),
                               delay, at, dedup_until, replace)
            result = await push_in_order(self._transport, self.name, item, dedup_until)
            span.set_message_id(result.message_id)
            return result

    async def push_many(self, items: Iterable[Item[T]]) -> list[PushResult]:
        """Stores messages in order, in several requests if needed. Raises PushError if only some were stored."""
        # A generator may reuse its objects, so each item is copied before the next is read.
        copies = [(self._encode_payload(item.data), item.partition, item.transaction_id, item.headers and dict(item.headers),
                   (item.delay, item.at, item.dedup_until, item.replace)) for item in items]
        with self._transport.tracer.send((self.name, partition, headers) for _, partition, _, headers, _ in copies) as span:
            encoded = [encode_item(self.name, payload, partition, transaction_id, headers, span.inject(headers), *options)
                       for payload, partition, transaction_id, headers, options in copies]
            copies.clear()
            return await after_earlier_writes(self._transport, encoded, lambda: push_all(self._transport, encoded))

    def batcher(self, *, max_items: int = 100, linger: Duration = 0.01, max_buffered: int = 1000) -> AsyncBatcher[T]:
        """Returns a batcher that pushes when it has `max_items` messages, or after `linger`."""
        return AsyncBatcher(self._transport, self.name, self._encode_payload, max_items, seconds(linger, "linger"),
                            max_buffered)

    async def consume(self, handler: Callable[[AsyncMessage[T]], Awaitable[object]], *, group: str | None = None,
                      start: Start | None = None, partition: str | None = None, concurrency: int = 1, batch: int = 100,
                      lease: Duration = 30, backoff: Backoff | None = None, timeout: Duration | None = None,
                      stop: asyncio.Event | None = None, stop_timeout: Duration = STOP_TIMEOUT,
                      include_stack: bool = False) -> None:
        """Calls `handler` for each message until `stop` is set or the client closes.

        Returning completes the message. Raising retries it after `backoff`, which is a duration or a function of the
        number of failures; see also Reject and Later. Up to `concurrency` handlers run at once; on an ordered queue,
        one per partition. The handler is cancelled when its lease is lost, after `timeout`, and `stop_timeout` after
        the stop. Outages and rate limits are logged and waited out. Other refusals, such as a revoked key, are raised.

        Without `backoff`, the queue's applies. If it has none, the delays are 2, 6, 18, 54, then 60 seconds.
        `include_stack` appends the traceback to a failed or rejected message's error, which all who list jobs can read.
        """
        if isinstance(stop, threading.Event):
            raise invalid("stop must be an asyncio.Event")

        await self._consumer(self._adapt(handler), group, start, partition, concurrency, batch, lease, backoff, timeout,
                             stop_timeout, stop or asyncio.Event(), include_stack).run()

    async def pop(self, *, group: str | None = None, start: Start | None = None, partition: str | None = None,
                  batch: int = 100, partitions: int = 1, wait: Duration = 0,
                  lease: Duration = 30) -> list[AsyncMessage[T]]:
        """Leases up to `batch` messages from up to `partitions` partitions. The lease is not renewed for you."""
        check_pop(group, start, batch)
        wait = seconds(wait, "wait")
        target = pop_path(self.name, partition, **pop_query(group, start, batch, partitions, seconds(lease, "lease")),
                          wait="true" if wait else None, timeout=math.ceil(wait * 1000) or None)
        began = time.time_ns()
        try:
            messages = (await pop(self._transport, target, wait, self._transport.retry()))["messages"]
        except Exception as error:
            self._transport.tracer.received(self.name, group, began, [], error)
            raise
        self._transport.tracer.received(self.name, group, began, messages)
        return [AsyncMessage(Delivery(each, position), self._decode_payload, self._transport)
                for each in split_leases(messages) for position in range(len(each.messages))]

    async def ack(self, *messages: BaseMessage[T]) -> None:
        """Completes popped messages. Earlier ones of their partitions must be included or already completed."""
        await settle(self._transport, [Ack(message._delivery) for message in messages])

    async def nack(self, message: BaseMessage[T], error: str, *, delay: Duration | None = None) -> None:
        """Fails a message, which uses a retry. It returns after `delay` or a backoff, with the rest of its partition."""
        wait = default_backoff(message._delivery, message.failures + 1) if delay is None else seconds(delay, "delay")
        await settle(self._transport, [Ack(message._delivery, "failed", error, wait)])

    async def release(self, message: BaseMessage[T], *, delay: Duration = 0) -> None:
        """Gives a message and the rest of its partition back without using a retry."""
        await settle(self._transport, [Ack(message._delivery, "retry", delay=seconds(delay, "delay"))])

    async def reject(self, message: BaseMessage[T], error: str) -> None:
        """Dead-letters a message. The rest of its partition is delivered again."""
        await settle(self._transport, [Ack(message._delivery, "dlq", error)])

    async def extend(self, message: BaseMessage[T], lease: Duration) -> None:
        """Makes the lease of a message's pop last at least `lease` from now."""
        await extend(self._transport, message._delivery.lease, seconds(lease, "lease"))

    async def fetch(self, offset: int, *, partition: str | None = None, epoch: int | None = None, wait: Duration = 0,
                    max_bytes: int | None = None) -> FetchResult[T]:
        """Reads a partition from `offset` on, without a lease or a group. It waits up to `wait` (30 seconds) for a message.

        Check the result's `error`, and pass its `next_offset` and `epoch` to the next call. Without the epoch, a restore
        can make you skip messages.
        """
        return await fetch(self._transport, self.name, partition, offset, epoch, seconds(wait, "wait"), max_bytes,
                           self._decode_payload)

    async def schedule(self, key: str, data: T, *, delay: Duration | None = None, at: datetime | None = None,
                       partition: str | None = None, transaction_id: str | None = None,
                       headers: Headers | None = None) -> None:
        """Pushes a message after `delay` or `at` a time, replacing a pending timer with the same key.

        After an unknown outcome it is retried only until the client's timeout plus ten seconds before the timer is due, or
        it could fire twice. A delayed `push` is always retried.
        """
        with self._transport.tracer.send([(self.name, partition, headers)]) as span:
            wait = timer_delay(delay, at)
            repeat_until = time.time() + wait - _REPEAT_MARGIN
            timer = encode_timer(self.name, key, self._encode_payload(data), wait, at, partition, transaction_id, headers,
                                 span.inject(headers))
            operation = Operation("timers", target=("timers", self.name), name=key, body=timer.body, resource=timer.resource,
                                  repeat_until=repeat_until, untraced=untraced_request("operations", timer))
            send = functools.partial(operation.send, self._transport)
            await write_newest(self._transport, ("timer", self.name, key), f"schedule {partition}",
                               Overwrite(Extent(len(timer.body), wait), send, lambda _: None))

    async def cancel_timer(self, key: str) -> bool:
        """Cancels a timer. Returns False if it was not pending, in which case it may have fired.

        It is not retried after an unknown outcome, because the repeat would return False for a timer that it has cancelled.
        """
        async with self._transport.in_order([("timer", self.name, key)]):
            response = await self._transport.request("DELETE", path("timers", self.name, key), repeatable=False)
        return bool(response.body["status"] == "cancelled")

    async def timer(self, key: str) -> Timer[T] | None:
        """Returns a pending timer with its payload, or None."""
        row = (await self._transport.request("GET", path("timers", self.name, key))).body
        return self._timer(row) if row["found"] else None

    async def timers(self, prefix: str = "") -> AsyncIterator[Timer[T]]:
        """Yields the pending timers whose keys start with `prefix`, fetching pages as needed."""
        after = None
        while True:
            page = (await self._transport.request("GET", path("timers", self.name, prefix=prefix or None, after=after))).body
            for row in page["rows"]:
                yield self._timer(row)
            if not (after := page["nextAfter"]):
                return

    async def dead_letters(self, *, group: str | None = None) -> AsyncIterator[DeadLetter]:
        """Yields the queue's dead letters, newest first, fetching pages as needed."""
        cursor = None
        while True:
            page = (await self._transport.request("GET", self._dlq(consumerGroup=group, cursor=cursor))).body
            for row in page["messages"]:
                yield DeadLetter(
                    row["id"], row["transactionId"], row["partition"],
                    None if row["consumerGroup"] == "__QUEUE_MODE__" else row["consumerGroup"], row["errorMessage"],
                    datetime.fromisoformat(row["failedAt"]), row.get("headers", {}), row["data"], self._transport.codec)
            if not (cursor := page["nextCursor"]):
                return

    async def replay(self, dead_letter_id: str) -> None:
        """Moves a dead letter to the end of its partition. Only the group that gave it up receives it."""
        await self._transport.request("POST", path("dlq", dead_letter_id, "replay"))

    async def purge_dead_letters(self, *, group: str | None = None) -> int:
        """Deletes the queue's dead letters, and returns how many."""
        deleted, more = 0, True
        while more:
            result = (await self._transport.request("DELETE", self._dlq(consumerGroup=group))).body
            deleted, more = deleted + result["deleted"], result.get("more", False)
        return deleted

    async def clear(self, *, partition: str | None = None) -> None:
        """Deletes all messages, delayed jobs and dead letters, or those of one partition. It needs the scope `admin`.

        Running jobs lose their leases. It is not retried after an unknown outcome, which could delete newer messages.
        """
        await self._transport.request("DELETE", path("queues", self.name, "clear", partition=partition), repeatable=False)

    async def configure(
        self, *, lease: Duration | None = None, retry_limit: int | None = None, max_deliveries: int | None = None,
        retry_backoff: Duration | None = None, retry_backoff_max: Duration | None = None,
        dedup_window: Duration | None = None, delivery_delay: Duration | None = None,
        retention: Duration | None = None,
        completed_retention: Duration | None = None, encryption_enabled: bool | None = None,
        namespace: str | None = None, task: str | None = None, unordered: bool | None = None,
        max_batch: int | None = None, max_leases: int | None = None, retain_completed: Duration | None = None,
        rate_limit: str | None = None,
    ) -> QueueSettings:
        """Creates the queue if needed, changes the given settings and keeps the others. Returns all of them.

        `retention` deletes messages of that age, read or not. `completed_retention`, or `retain_completed`, deletes them
        once every group has completed them. Each takes effect alone, and 0 turns it off.
        `rate_limit` is a text such as "10/s" or "100/15m", and "" removes it.
        """
        if retain_completed is not None:
            if completed_retention is not None:
                raise invalid("give either retain_completed or completed_retention")
            if not seconds(retain_completed, "retain_completed"):
                raise invalid("retain_completed must be positive; completed_retention=0 keeps completed messages")
            completed_retention = retain_completed
        changes = encode_settings(locals())
        async with self._transport.in_order([("queue", self.name)]):
            if sets_retention(changes):
                changes = with_retention_switch(changes, await self._stored_options())
            body = encode_object(queue=self.name, options=changes)
            options = (await self._transport.request("POST", "configure", body)).body["options"]
        return decode_settings(options)

    async def settings(self) -> QueueSettings:
        """Returns the queue's settings. Raises NotFoundError if it does not exist."""
        return decode_settings((await self._transport.request("GET", path("resources", "queues", self.name))).body["options"])

    async def depth(self, *, group: str | None = None) -> int:
        """Returns how many messages a group has not completed yet."""
        response = await self._transport.request("GET", path("resources", "queues", self.name, "depth", group=group))
        return int(response.body["pending"])

    async def runnable(self, *, group: str | None = None) -> int:
        """Returns how many of a group's jobs are running or could start. An ordered partition has at most one."""
        response = await self._transport.request("GET", path("resources", "queues", self.name, "depth", group=group, limit=1))
        return int(response.body["runnable"])

    def jobs(self) -> AsyncJobs:
        """Returns a handle that lists, retries and cancels the queue's jobs."""
        return AsyncJobs(self._transport, self.name)

    async def pause(self, *, group: str | None = None) -> None:
        """Stops delivering to a group, in all processes, until `resume`. It needs the scope `admin`.

        The group's consumers keep waiting, and can finish the messages that they hold.
        """
        await self._post_to_group(group, "pause")

    async def resume(self, *, group: str | None = None) -> None:
        """Undoes `pause`. It also succeeds if the group is not paused."""
        await self._post_to_group(group, "resume")

    async def _stored_options(self) -> Mapping[str, Any]:
        try:
            response = await self._transport.request("GET", path("resources", "queues", self.name, limit=1))
        except NotFoundError:
            return {}
        options: Mapping[str, Any] = response.body["options"]
        return options

    async def _post_to_group(self, group: str | None, action: str) -> None:
        name = "__QUEUE_MODE__" if group is None else group
        async with self._transport.in_order([("group", self.name, name)]):
            await self._transport.request("POST", path("consumer-groups", name, "queues", self.name, action))

    def _encode_payload(self, data: T) -> bytes:
        return encode_payload(self._transport.codec, self._encode(data))

    def _decode_payload(self, text: str) -> T:
        return self._decode(self._transport.codec.loads(text))

    def _timer(self, row: Mapping[str, Any]) -> Timer[T]:
        payload = None if row.get("payloadZstd") else JSON.loads(row.get("payload", "null"))
        data = self._decode_payload(base64.b64decode(payload).decode()) if payload else None
        return Timer(row["timerKey"], row["partition"], datetime.fromisoformat(row["deliverAt"]), data)

    def _dlq(self, **query: str | None) -> str:
        if not self.name:  # the server would list the dead letters of all queues
            raise invalid("a name must not be empty")
        return path("dlq", queue=self.name, **query)

    def _adapt(self, handler: Callable[[AsyncMessage[T]], Awaitable[object]]) -> Callable[[Run], Awaitable[None]]:
        async def handle(run: Run) -> None:
            run.span.activate()
            message = AsyncMessage(run.delivery, self._decode_payload, self._transport)
            check_payload(message)
            if inspect.isawaitable(result := handler(message)):
                result = await result
            check_result(result)

        return handle

    def _consumer(self, handle: Callable[[Run], Awaitable[None]], group: str | None, start: Start | None,
                  partition: str | None, concurrency: int, batch: int, lease: Duration, backoff: Backoff | None,
                  timeout: Duration | None, stop_timeout: Duration, stop: asyncio.Event | threading.Event,
                  include_stack: bool = False, threaded: bool = False, prefetch: bool = True) -> Consumer:
        def delay(delivery: Delivery, failures: int) -> float | None:
            if backoff is None:
                return default_backoff(delivery, failures)
            return seconds(backoff(failures) if callable(backoff) else backoff, "backoff")

        if backoff is not None and not callable(backoff):
            seconds(backoff, "backoff")  # refuse a bad value now, not at the first failure

        return Consumer(Subscription(
            self._transport, self.name, handle, group, start, partition, concurrency, batch,
            math.ceil(seconds(lease, "lease")), delay, None if timeout is None else seconds(timeout, "timeout"),
            seconds(stop_timeout, "stop_timeout"), stop, threaded, include_stack, prefetch))


class AsyncQueengate:
    """The asyncio client. Several event loops may share it. Close it when you are done.

    `key` is an API key or token, or a function that returns one. That is called for every push and request, so it should
    cache. After a 401, `on_token_refused` gets the token, so that the cache can drop it, and the request is repeated once
    if `key` then returns another. `cluster` is the slug or id that a token needs on a host that several clusters share.
    `timeout` limits one attempt, and `retry_for` how long a call retries server and network failures. Durations are
    seconds or timedeltas.
    During a database outage, pushes to unordered queues are buffered, and the others are retried. With `spool=True`, all
    are buffered, which can change their order. With `spool=False`, none is.
    If the application uses OpenTelemetry, messages carry its traces unless `tracing` is False.
    """

    def __init__(self, url: str, key: AsyncKey | None = None, *, timeout: Duration = 30, retry_for: Duration = 30,
                 spool: bool | None = None, codec: Codec = JSON, logger: logging.Logger | None = None,
                 ssl_context: ssl.SSLContext | None = None, tracing: bool = True, cluster: str | None = None,
                 on_token_refused: AsyncRefusalHook | None = None) -> None:
        self._transport = Transport(url, key, timeout=seconds(timeout, "timeout"), retry_for=seconds(retry_for, "retry_for"),
                                    spool=spool, codec=codec, logger=logger, ssl_context=ssl_context, tracing=tracing,
                                    cluster=cluster, on_token_refused=on_token_refused)

    @overload
    def queue(self, name: str) -> AsyncQueue[Any]: ...

    @overload
    def queue(self, name: str, *, decode: Callable[[Any], T] | None = None,
              encode: Callable[[T], object] | None = None) -> AsyncQueue[T]: ...

    def queue(self, name: str, *, decode: Callable[[Any], T] | None = None,
              encode: Callable[[T], object] | None = None) -> AsyncQueue[T]:
        """Returns a handle to a queue. `decode` turns parsed JSON into your type, and `encode` does the reverse."""
        return AsyncQueue(self._transport, name, decode, encode)

    def transaction(self) -> AsyncTransaction:
        """Starts a transaction. Use it as a context manager, or call its `commit`."""
        return AsyncTransaction(self._transport)

    def kv(self, namespace: str) -> AsyncKV:
        """Returns a handle to a namespace of the key-value store."""
        return AsyncKV(self._transport, namespace)

    def schedules(self) -> AsyncSchedules:
        """Returns a handle to the cluster's recurring schedules."""
        return AsyncSchedules(self._transport)

    def lock(self, name: str, *, ttl: Duration, wait: Duration = 0, permits: int = 1) -> AsyncLock:
        """Returns a lock that is not acquired yet. Up to `permits` owners can hold it at once."""
        return AsyncLock(self._transport, name, seconds(ttl, "ttl"), seconds(wait, "wait"), permits)

    async def close(self) -> None:
        """Stops consumers, flushes batchers and closes the connections."""
        await self._transport.close()

    async def __aenter__(self) -> "AsyncQueengate":
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()
