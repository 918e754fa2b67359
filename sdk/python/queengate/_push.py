"""Pushing: splitting batches, retrying failed items, and the batcher."""

import asyncio
import base64
import concurrent.futures
import copy
import functools
import math
import os
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from datetime import datetime, timezone
from itertools import islice, takewhile
from typing import Any, Generic, Literal, NamedTuple, TypeVar

from ._clock import time_limit
from ._codec import encode_array, encode_object, encode_value
from ._connections import Connections
from ._errors import Duration, PushError, PushResult, QueengateError, UnavailableError, invalid, seconds
from ._fork import detect_fork, reset_after_fork
from ._retry import Retry
from ._tracing import Span
from ._transport import Response, Transport
from ._write_order import Resource, job_resource

T = TypeVar("T")
Headers = Mapping[str, str]
DedupUntil = Literal["started", "finished"]

_MAX_REQUEST_BYTES = 1 << 20
_MAX_DELAYED_ITEMS = 256  # the most timer operations that one request may have
_MAX_REPORTED_FAILURES = 10_000


@dataclass(frozen=True)
class Item(Generic[T]):
    """One message for `push_many`. The fields are the arguments of `push`."""

    data: T
    _: KW_ONLY
    partition: str | None = None
    transaction_id: str | None = None
    headers: Headers | None = None
    delay: Duration | None = None
    at: datetime | None = None
    dedup_until: DedupUntil | None = None
    replace: bool = False


_Future = asyncio.Future[PushResult] | concurrent.futures.Future[PushResult]


class EncodedItem(NamedTuple):
    """An item whose id and bytes are fixed, so that every attempt sends the same."""

    transaction_id: str
    body: bytes
    untraced: Callable[[], bytes] | None = None
    """Encodes it without the added trace headers, if it has any."""
    delayed: bool = False
    """It is the timer operation `push`, which the server deduplicates by the id."""
    unique: bool = False
    """It has `dedup_until` and no delay."""
    resource: Resource | None = None
    """Its job id or timer key. A generated id is left out, because no other call can write it."""


def resources_of(items: Sequence[EncodedItem]) -> list[Resource]:
    return [item.resource for item in items if item.resource]


def new_id() -> str:
    """Returns a version 7 UUID as text. Its time lets the server rule out old duplicates without a search."""
    digits = f"{time.time_ns() // 1_000_000:012x}{os.urandom(10).hex()}"
    return f"{digits[:8]}-{digits[8:12]}-7{digits[13:16]}-{'89ab'[int(digits[16], 16) % 4]}{digits[17:20]}-{digits[20:]}"


def encode_message(transaction_id: str, resource: Resource | None, own: Headers | None, traced: Headers | None,
                   **members: object) -> EncodedItem:
    """Encodes an item or a timer. `traced` is the application's `own` headers plus those of the trace."""
    body = encode_object(headers=dict(traced) if traced else None, **members)
    untraced = None if traced is own else functools.partial(encode_object, headers=dict(own) if own else None, **members)
    return EncodedItem(transaction_id, body, untraced, resource=resource)


def untraced_request(member: str, item: EncodedItem) -> Callable[[], bytes] | None:
    """Returns `untraced` of Transport.request for a request that lists only this item."""
    if not item.untraced:
        return None
    encode = item.untraced
    return lambda: encode_object(**{member: encode_array([encode()])})


def _encode_plain_item(queue: str, partition: str | None, transaction_id: str, payload: bytes) -> bytes:
    """Encodes the most common item without the overhead of `encode_message`."""
    in_partition = b"" if partition is None else b',"partition":' + encode_value(partition)
    members = encode_value(queue), in_partition, encode_value(transaction_id), payload
    return b'{"queue":%s%s,"transactionId":%s,"payload":%s}' % members


def encode_item(queue: str, payload: bytes, partition: str | None, transaction_id: str | None,
                headers: Headers | None, traced: Headers | None, delay: Duration | None, at: datetime | None,
                dedup_until: DedupUntil | None = None, replace: bool = False) -> EncodedItem:
    if dedup_until not in (None, "started", "finished"):
        raise invalid('dedup_until must be "started" or "finished"')
    resource = job_resource(queue, partition, transaction_id) if transaction_id else None
    if not transaction_id:  # the server would give an empty id a new value on every attempt
        if dedup_until or replace:
            raise invalid("dedup_until and replace need a transaction_id")
        transaction_id = new_id()
    if delay is None and at is None:
        if replace:
            raise invalid("replace needs delay or at")
        if not (headers or traced or dedup_until):
            return EncodedItem(transaction_id, _encode_plain_item(queue, partition, transaction_id, payload), resource=resource)
        item = encode_message(transaction_id, resource, headers, traced, queue=queue, partition=partition,
                              transactionId=transaction_id, payload=payload, dedupUntil=dedup_until)
        return item._replace(unique=True) if dedup_until else item
    if at is not None and not (delay is None and isinstance(at, datetime) and at.tzinfo):
        raise invalid("a delayed push needs either delay, or a datetime with a time zone as at")
    return encode_message(
        transaction_id, resource, headers, traced, op="push", queue=queue, partition=partition, txn=transaction_id,
        dedupUntil=dedup_until, replace=replace or None,
        payload=base64.b64encode(payload).decode(), runAt=at and at.astimezone(timezone.utc).isoformat(),
        delayMs=None if delay is None else math.ceil(seconds(delay, "delay") * 1000))._replace(delayed=True)


def _result(response: Response, entry: Mapping[str, Any]) -> PushResult:
    if entry["status"] == "failed":
        return PushResult(entry["transaction_id"], "failed", error=response.error(UnavailableError, entry))
    if entry["status"] == "buffered":
        return PushResult(entry["transaction_id"], "buffered")
    return PushResult(entry["transaction_id"], entry["status"], entry["message_id"], entry.get("offset"))


def _delayed_result(entry: Mapping[str, Any]) -> PushResult:
    return PushResult(entry["txn"], "duplicate" if entry["status"] == "duplicate" else "queued", entry.get("messageId"))


def _failed(items: Sequence[EncodedItem], error: QueengateError) -> list[PushResult]:
    return [PushResult(item.transaction_id, "failed", error=error) for item in items]


def _push_error(results: Sequence[PushResult], summary: str) -> PushError:
    causes = [result.error for result in results if result.error]
    first = causes[0]
    error = PushError(f"{summary}: {first.message}", code="push_failed", status=first.status, limit=first.limit,
                      outcome="unknown" if any(cause.outcome == "unknown" for cause in causes) else "none",
                      request_id=first.request_id, docs_url=first.docs_url)
    error.results = results
    error.transaction_ids = [result.transaction_id for result in results]
    error.__cause__ = first
    return error


def caused_by_item(error: QueengateError) -> bool:
    """Whether a request with other items may be accepted."""
    return error.status in (400, 413) or error.code == "timer_horizon_exceeded"


def _exceeds_free_storage(error: QueengateError) -> bool:
    """Whether the storage limit has refused a request, but may have room for a part of it."""
    limit = error.limit
    return error.code == "storage_quota_exceeded" and limit is not None and (limit.used or 0) < (limit.limit or 0)


class Pusher:
    """Sends items in order, in requests that the plan accepts."""

    def __init__(self, transport: Transport, max_items: int, *, isolate_invalid: bool, stop_at_failure: bool = False) -> None:
        self.max_items = max_items
        self._stop_at_failure = stop_at_failure  # also if it is one item's fault
        self._transport = transport
        self._isolate_invalid = isolate_invalid

    async def push(self, items: Sequence[EncodedItem], retry: Retry | None = None) -> list[PushResult]:
        """Returns a result for each item. After a failure that is not one item's fault, the rest is not sent."""
        if not any(item.delayed for item in items):
            return await self._push_in_order(items, retry)
        # Delayed items go last, so that the server compares their ids with those of the others.
        order = sorted(range(len(items)), key=lambda i: items[i].delayed)
        results = dict(zip(order, await self._push_in_order([items[i] for i in order], retry)))
        return [results[i] for i in range(len(items))]

    def _splits_on(self, error: QueengateError) -> bool:
        return error.status == 413 or self._isolate_invalid and caused_by_item(error)

    async def _push_in_order(self, items: Sequence[EncodedItem], retry: Retry | None) -> list[PushResult]:
        results: list[PushResult] = []
        size = self.max_items
        while len(results) < len(items):
            chunk = self.first_request(items[len(results):len(results) + size])
            if chunk[-1].delayed:
                chunk = chunk[:_MAX_DELAYED_ITEMS] if chunk[0].delayed else list(takewhile(lambda i: not i.delayed, chunk))
            sent = await send_items(self._transport, chunk, retry or self._transport.retry())
            error = next((result.error for result in sent if result.error), None)
            refused_whole = len(chunk) > 1 and all(result.error and result.error.outcome == "none" for result in sent)
            if not error:
                size = min(2 * size, self.max_items)
            elif refused_whole and (self._splits_on(error) or _exceeds_free_storage(error)):
                size = (len(chunk) + 1) // 2
                if error.limit and error.limit.name in ("batch", "msgs", "key_msgs"):
                    self.max_items = size
                continue
            elif not self._splits_on(error) or self._stop_at_failure and len(chunk) == 1:
                rest = copy.copy(error)
                rest.outcome = "none"
                sent += _failed(items[len(results) + len(chunk):], rest)
            results += sent
        return results

    def first_request(self, items: Sequence[EncodedItem]) -> Sequence[EncodedItem]:
        """Returns the leading items that fit into one request: at least one."""
        total = 0
        for count, item in enumerate(items):
            total += len(item.body) + 1
            if count and total > _MAX_REQUEST_BYTES:
                return items[:count]
        return items


async def send_items(transport: Transport, items: Sequence[EncodedItem], retry: Retry) -> list[PushResult]:
    """Sends one request, and repeats its failed items for as long as `retry` allows. All items are delayed, or none."""
    delayed = items[0].delayed
    target, member = ("timers", "operations") if delayed else (transport.push_target, "items")
    results: dict[int, PushResult] = {}
    pending = list(range(len(items)))
    while True:
        body = encode_object(**{member: encode_array(items[i].body for i in pending)})
        untraced = untraced_request(member, items[pending[0]]) if len(pending) == 1 else None  # a batch is split first
        try:
            response = await transport.request("POST", target, body, retry=retry, untraced=untraced)
            sent = (map(_delayed_result, response.body["results"]) if delayed
                    else (_result(response, entry) for entry in response.body))
            results.update(zip(pending, sent, strict=True))
        except QueengateError as error:
            results.update(zip(pending, _failed([items[i] for i in pending], error)))
            break
        failures = {i: failure for i in pending if (failure := results[i].error)}
        pending = list(failures)
        if not failures or not await retry.wait(max(failures.values(), key=lambda e: e.outcome == "unknown")):
            break
    return list(results.values())


async def push_all(transport: Transport, items: Sequence[EncodedItem], retry: Retry | None = None) -> list[PushResult]:
    """Pushes items, and raises unless all were stored. Without `retry`, each request has a budget of its own."""
    return require_stored(await Pusher(transport, 10_000, isolate_invalid=False).push(items, retry))


async def after_earlier_writes(transport: Transport, items: Sequence[EncodedItem], push: Callable[[], Awaitable[T]]) -> T:
    """Calls `push` after the client's earlier writes to the items' ids."""
    try:
        async with transport.in_order(resources_of(items)):
            return await push()
    except QueengateError as error:
        error.transaction_ids = [item.transaction_id for item in items]
        raise


def require_stored(results: list[PushResult]) -> list[PushResult]:
    """Returns the results of a call, or raises its error."""
    if any(result.error for result in results):
        raise call_error(results)
    return results


def call_error(results: Sequence[PushResult]) -> QueengateError:
    """Returns the error of a call that has not stored all its items."""
    causes = [result.error for result in results if result.error]
    refused_whole = not 200 <= causes[0].status < 300 and all(cause.code == causes[0].code for cause in causes)
    if len(causes) == len(results) and refused_whole:
        causes[0].transaction_ids = [result.transaction_id for result in results]
        return causes[0]
    return _push_error(results, f"{len(causes)} of {len(results)} messages were not stored")


class AsyncBatcher(Generic[T]):
    """Collects messages and pushes them in order, one request at a time. Get one from `batcher()` of a queue."""

    def __init__(self, transport: Transport, queue: str, encode: Callable[[T], bytes], max_items: int, linger: float,
                 max_buffered: int) -> None:
        if max_items < 1 or max_buffered < 1:
            raise invalid("max_items and max_buffered must be at least 1")
        self._transport = transport
        self._queue = queue
        self._encode_payload = encode
        self._linger = linger
        self._pusher = Pusher(transport, min(max_items, max_buffered), isolate_invalid=True)
        self._max_buffered = max_buffered
        self._free_slot: Callable[[], None] = lambda: self._room.release()  # the blocking batcher has its own semaphore
        self._closed = False
        self._after_fork()
        reset_after_fork(self)

    def _after_fork(self) -> None:
        """Starts without messages: those that were added before a fork are the parent's to send."""
        self._connections: Connections | None = None
        self._buffer: deque[tuple[EncodedItem, _Future, Span]] = deque()
        self._added = self._finished = self._flush_through = 0
        self._failures: list[PushResult] = []
        self._failure_count = 0
        self._closing = threading.Lock()

    def _bind(self) -> None:
        """Moves the batcher to the running loop. It is flushed when that ends or the client closes."""
        detect_fork()
        if self._connections and self._connections.loop is asyncio.get_running_loop():
            return
        if self._connections and not self._connections.loop.is_closed():
            raise invalid("a batcher works on one event loop at a time; create one for each")
        self._connections = self._transport.connections()
        self._connections.batchers.add(self._close_with_connections)
        self._room = asyncio.Semaphore(max(self._max_buffered - len(self._buffer), 0))
        self._progress = asyncio.Condition()
        self._send_now = asyncio.Event()
        self._sender: asyncio.Task[None] | None = None

    async def _close_with_connections(self) -> None:
        await (self.close() if self._transport.closed else self.flush())

    async def add(self, data: T, *, partition: str | None = None, transaction_id: str | None = None,
                  headers: Headers | None = None, delay: Duration | None = None, at: datetime | None = None,
                  dedup_until: DedupUntil | None = None, replace: bool = False) -> "asyncio.Future[PushResult]":
        """Buffers a message, waiting while the buffer is full.

        You may ignore the returned future: `flush` and `close` also report a failure.
        """
        span = self._transport.tracer.send([(self._queue, partition, headers)])
        try:
            item = encode_item(self._queue, self._encode_payload(data), partition, transaction_id, headers, span.inject(headers),
                               delay, at, dedup_until, replace)
            self._bind()
            await self._room.acquire()
            if self._closed or self._transport.connections().closed:
                self._room.release()
                raise invalid("the batcher is closed")
        except BaseException as error:
            span.end(error)
            raise
        future: asyncio.Future[PushResult] = asyncio.get_running_loop().create_future()
        self._enqueue(item, future, span)
        return future

    async def flush(self) -> None:
        """Sends the messages added so far. Raises PushError with the failures since the last flush (10,000 at most)."""
        if not self._connections:
            return
        self._bind()
        self._flush_through = target = self._added
        self._start_sender()  # the end of asyncio.run cancels it
        self._send_now.set()
        async with self._progress:
            await self._progress.wait_for(lambda: self._finished >= target)
        failures, count = self._failures, self._failure_count
        self._failures, self._failure_count = [], 0
        if failures:
            raise _push_error(failures, f"{count} batched messages were not stored")

    async def close(self) -> None:
        """Refuses further messages, and flushes."""
        with self._closing:
            self._closed = True
        try:
            await asyncio.sleep(0)  # lets messages that other threads have just added reach the buffer
            await self.flush()
        finally:
            if self._connections and not self._buffer:
                self._connections.batchers.discard(self._close_with_connections)

    async def __aenter__(self) -> "AsyncBatcher[T]":
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    def _enqueue(self, item: EncodedItem, future: _Future, span: Span) -> None:
        self._bind()
        self._buffer.append((item, future, span))
        self._added += 1
        self._start_sender()
        if len(self._buffer) >= self._batch_size():
            self._send_now.set()

    def _start_sender(self) -> None:
        if self._buffer and (not self._sender or self._sender.done()):
            self._sender = asyncio.create_task(self._send_buffer())

    def _batch_size(self) -> int:
        # A batch as large as the plan's burst must wait for a full bucket, which wastes part of the rate.
        burst = self._transport.message_burst
        return min(self._pusher.max_items, max(burst // 2, 1)) if burst else self._pusher.max_items

    async def _send_buffer(self) -> None:
        self._transport.tracer.detach_task()
        while self._buffer:
            if len(self._buffer) < self._batch_size() and self._flush_through <= self._finished:
                self._send_now.clear()
                with suppress(TimeoutError):
                    async with time_limit(self._linger):
                        await self._send_now.wait()
            items = self._pusher.first_request([item for item, _, _ in islice(self._buffer, self._batch_size())])
            try:
                async with self._transport.in_order(resources_of(items)):
                    results = await self._pusher.push(items)
            except QueengateError as error:
                results = _failed(items, error)
            except Exception as error:  # a response of the wrong shape must not leave flush waiting forever
                results = _failed(items, UnavailableError(repr(error), code="connection_failed", outcome="unknown"))
            self._report(results)
            async with self._progress:
                self._progress.notify_all()

    def _report(self, results: Sequence[PushResult]) -> None:
        for result in results:
            _, future, span = self._buffer.popleft()
            span.set_message_id(result.message_id)
            span.end(result.error)
            self._free_slot()
            if future.cancelled():
                continue
            if result.error:
                error = copy.copy(result.error)
                error.transaction_ids = [result.transaction_id]
                future.set_exception(error)
                future.exception()  # reported below, so asyncio need not log it as never retrieved
            else:
                future.set_result(result)
        self._finished += len(results)
        if failures := [result for result in results if result.error]:
            self._transport.log.error("cannot push %d batched messages: %s", len(failures), failures[0].error)
            self._failure_count += len(failures)
            self._failures += failures[:_MAX_REPORTED_FAILURES - len(self._failures)]
