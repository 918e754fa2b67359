"""The blocking client. It runs the async client on a thread of its own."""

import asyncio
import concurrent.futures
import contextvars
import functools
import inspect
import logging
import os
import ssl
import threading
import weakref
from collections.abc import Awaitable, Callable, Iterable, Iterator
from datetime import datetime
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, overload

from ._caller import KeyOnCaller, OnCaller
from ._codec import JSON, Codec
from ._consumer import STOP_TIMEOUT
from ._delivery import BaseMessage, Start
from ._errors import Duration, PushResult, invalid
from ._fetch import FetchResult
from ._fork import reset_after_fork
from ._gevent import halt_after_fork
from ._handler import check_payload, check_result
from ._jobs import AsyncJobs, Job, JobState
from ._kv import AsyncKV, AsyncLock, Entry
from ._lease import Delivery
from ._loop_thread import LoopThread
from ._push import AsyncBatcher, DedupUntil, EncodedItem, Headers, Item, encode_item
from ._queue import AsyncQueengate, AsyncQueue, Backoff, DeadLetter, Timer
from ._run import Cancellation, Run
from ._schedules import AsyncSchedules, Schedule
from ._threads import HandlerThreads
from ._tracing import Span
from ._transaction import TransactionBuilder
from ._transport import Transport
from ._uwsgi import warn_without_threads

T = TypeVar("T")
R = TypeVar("R")
P = ParamSpec("P")
F = TypeVar("F", bound=Callable[..., Any])

_STOP_CHECK_SECONDS = 0.05


class _Runtime:
    """What a client shares with its handles. It closes when the last of them is collected, or at exit."""

    def __init__(self, transport: Transport, key_function: Callable[[], str] | None) -> None:
        self.transport = transport
        self.key_function = key_function
        self.loop = LoopThread(transport.log, callers_take_jobs=key_function is not None)
        self.close = weakref.finalize(self, self.loop.close, transport.close)


class _Handle:
    _async: Any
    _runtime: _Runtime

    def _run(self, method: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._runtime.loop.run(lambda: method(*args, **kwargs))


def _blocking(method: Callable[Concatenate[Any, P], Awaitable[R]]) -> Callable[Concatenate[Any, P], R]:
    """Returns the blocking version of an async method whose signature does not depend on the payload type."""
    @functools.wraps(method)
    def call(self: _Handle, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._runtime.loop.run(lambda: method(self._async, *args, **kwargs))

    return call


def _documented_by(original: object) -> Callable[[F], F]:
    def copy_docstring(function: F) -> F:
        function.__doc__ = original.__doc__
        return function

    return copy_docstring


class Transaction(TransactionBuilder):
    """Steps that take effect together or not at all. `with` commits them unless its block raises."""

    def __init__(self, runtime: _Runtime, delivery: Delivery | None = None) -> None:
        super().__init__(runtime.transport, delivery)
        self._runtime = runtime

    def commit(self) -> None:
        """Sends the steps. Raises TransactionError or LeaseLostError if the server rolls them back."""
        self._runtime.loop.run(self._commit)

    def __enter__(self) -> "Transaction":
        return self

    def __exit__(self, kind: type[BaseException] | None, *exc_info: object) -> None:
        if kind is None and self._open:
            self.commit()
        self._end()


class Message(BaseMessage[T]):
    """A message delivered to the blocking client."""

    def __init__(self, delivery: Delivery, decode: Callable[[str], T], runtime: _Runtime,
                 cancellation: Cancellation | None = None) -> None:
        super().__init__(delivery, decode)
        self._runtime = runtime
        self._cancellation = cancellation or Cancellation()

    @functools.cached_property
    def cancelled(self) -> threading.Event:
        """Set when the consumer cancels the handler. A thread cannot be interrupted, so long work should check it.

        `job_cancelled` then says whether the job itself was cancelled.
        """
        return self._cancellation.event()

    def commit(self) -> Transaction:
        """Starts a transaction that includes this message's ack. Use it in `with`."""
        return Transaction(self._runtime, self._delivery)


class Batcher(_Handle, Generic[T]):
    """Collects messages and pushes them in order, one request at a time. Get one from `batcher()` of a queue."""

    def __init__(self, runtime: _Runtime, batcher: AsyncBatcher[T]) -> None:
        self._runtime = runtime
        self._async: AsyncBatcher[T] = batcher
        self._after_fork()
        reset_after_fork(self)

    def _after_fork(self) -> None:
        self._room = threading.Semaphore(self._async._max_buffered)
        self._async._free_slot = self._room.release

    @_documented_by(AsyncBatcher.add)
    def add(self, data: T, *, partition: str | None = None, transaction_id: str | None = None,
            headers: Headers | None = None, delay: Duration | None = None, at: datetime | None = None,
            dedup_until: DedupUntil | None = None, replace: bool = False) -> "concurrent.futures.Future[PushResult]":
        queue, encode = self._async._queue, self._async._encode_payload
        span = self._runtime.transport.tracer.send([(queue, partition, headers)])
        try:
            item = encode_item(queue, encode(data), partition, transaction_id, headers, span.inject(headers), delay, at,
                               dedup_until, replace)
            return self._enqueue(item, span)
        except BaseException as error:
            span.end(error)
            raise

    def _enqueue(self, item: EncodedItem, span: Span) -> "concurrent.futures.Future[PushResult]":
        result: concurrent.futures.Future[PushResult] = concurrent.futures.Future()
        result.set_running_or_notify_cancel()  # a buffered message cannot be cancelled
        self._runtime.loop.start()
        self._room.acquire()
        # Waiting for the event loop would cost two thread switches per message.
        with self._async._closing:
            if self._async._closed:
                self._room.release()
                raise invalid("the batcher is closed")
            self._runtime.loop.call_soon(lambda: self._async._enqueue(item, result, span))
        return result

    flush = _blocking(AsyncBatcher.flush)
    close = _blocking(AsyncBatcher.close)

    def __enter__(self) -> "Batcher[T]":
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()


class Jobs(_Handle):
    """The jobs of a queue. Reading them needs the scope `read` or `admin`, and changing them `consume` or `admin`."""

    def __init__(self, runtime: _Runtime, jobs: AsyncJobs) -> None:
        self._runtime = runtime
        self._async: AsyncJobs = jobs

    @_documented_by(AsyncJobs.list)
    def list(self, state: JobState, *, group: str | None = None, partition: str | None = None) -> Iterator[Job]:
        yield from self._runtime.loop.iterate(self._async.list(state, group=group, partition=partition))

    counts = _blocking(AsyncJobs.counts)
    waiting_for = _blocking(AsyncJobs.waiting_for)
    retry = _blocking(AsyncJobs.retry)
    retry_all = _blocking(AsyncJobs.retry_all)
    cancel = _blocking(AsyncJobs.cancel)


class Queue(_Handle, Generic[T]):
    """A named queue with payloads of type T. The first push or `configure` creates it on the server."""

    def __init__(self, runtime: _Runtime, queue: AsyncQueue[T]) -> None:
        self.name = queue.name
        self._runtime = runtime
        self._async: AsyncQueue[T] = queue

    @_documented_by(AsyncQueue.push)
    def push(self, data: T, *, partition: str | None = None, transaction_id: str | None = None,
             headers: Headers | None = None, delay: Duration | None = None, at: datetime | None = None,
             dedup_until: DedupUntil | None = None, replace: bool = False) -> PushResult:
        def push() -> Awaitable[PushResult]:
            return self._async.push(data, partition=partition, transaction_id=transaction_id, headers=headers, delay=delay,
                                    at=at, dedup_until=dedup_until, replace=replace)

        return self._runtime.loop.run(push, self._runtime.key_function)

    @_documented_by(AsyncQueue.push_many)
    def push_many(self, items: Iterable[Item[T]]) -> list[PushResult]:
        return self._run(self._async.push_many, list(items))  # a generator may block, so it runs on this thread

    @_documented_by(AsyncQueue.batcher)
    def batcher(self, *, max_items: int = 100, linger: Duration = 0.01, max_buffered: int = 1000) -> Batcher[T]:
        warn_without_threads(self._runtime.transport.log, "a batcher")
        return Batcher(self._runtime, self._async.batcher(max_items=max_items, linger=linger, max_buffered=max_buffered))

    @_documented_by(AsyncQueue.consume)
    def consume(self, handler: Callable[[Message[T]], object], *, group: str | None = None,
                start: Start | None = None, partition: str | None = None, concurrency: int = 1, batch: int = 100,
                lease: Duration = 30, backoff: Backoff | None = None, timeout: Duration | None = None,
                stop: threading.Event | None = None, stop_timeout: Duration = STOP_TIMEOUT,
                include_stack: bool = False) -> None:
        needs_async = "an async handler needs AsyncQueengate"
        if inspect.iscoroutinefunction(handler):
            raise invalid(needs_async)

        def call(message: Message[T], span: Span) -> None:
            span.activate()
            check_payload(message)
            if (result := handler(message)) is not None:
                check_result(result)
                if inspect.isawaitable(result):
                    raise invalid(needs_async)

        def call_each(run: Run) -> None:
            pid = os.getpid()
            while True:
                message = Message(run.delivery, self._async._decode_payload, self._runtime, run.cancelled)
                contextvars.copy_context().run(call, message, run.span)
                if not run.advance():
                    return
                halt_after_fork(pid)

        def handle(run: Run) -> "asyncio.Future[None]":
            return self._runtime.transport.threads.run(lambda: call_each(run), self._runtime.loop.inbox)

        consumer = self._async._consumer(handle, group, start, partition, concurrency, batch, lease, backoff, timeout,
                                         stop_timeout, stop or threading.Event(), include_stack, threaded=True)
        warn_without_threads(self._runtime.transport.log, "a consumer on a background thread")
        running = self._runtime.loop.submit(consumer.run)
        try:
            # stop.wait() could deadlock with a signal handler that calls stop.set() on this thread.
            while not (running.done() or consumer.stop.is_set()):
                concurrent.futures.wait([running], _STOP_CHECK_SECONDS)
        finally:  # also after Ctrl-C
            if not running.done():
                self._runtime.loop.submit(consumer.shut_down)
            running.result()

    @_documented_by(AsyncQueue.pop)
    def pop(self, *, group: str | None = None, start: Start | None = None, partition: str | None = None,
            batch: int = 100, partitions: int = 1, wait: Duration = 0, lease: Duration = 30) -> list[Message[T]]:
        messages = self._run(self._async.pop, group=group, start=start, partition=partition, batch=batch,
                             partitions=partitions, wait=wait, lease=lease)
        return [Message(message._delivery, message._decode, self._runtime) for message in messages]

    @_documented_by(AsyncQueue.fetch)
    def fetch(self, offset: int, *, partition: str | None = None, epoch: int | None = None, wait: Duration = 0,
              max_bytes: int | None = None) -> FetchResult[T]:
        return self._run(self._async.fetch, offset, partition=partition, epoch=epoch, wait=wait, max_bytes=max_bytes)

    @_documented_by(AsyncQueue.schedule)
    def schedule(self, key: str, data: T, *, delay: Duration | None = None, at: datetime | None = None,
                 partition: str | None = None, transaction_id: str | None = None,
                 headers: Headers | None = None) -> None:
        self._run(self._async.schedule, key, data, delay=delay, at=at, partition=partition,
                  transaction_id=transaction_id, headers=headers)

    @_documented_by(AsyncQueue.timer)
    def timer(self, key: str) -> Timer[T] | None:
        return self._run(self._async.timer, key)

    @_documented_by(AsyncQueue.timers)
    def timers(self, prefix: str = "") -> Iterator[Timer[T]]:
        yield from self._runtime.loop.iterate(self._async.timers(prefix))

    @_documented_by(AsyncQueue.dead_letters)
    def dead_letters(self, *, group: str | None = None) -> Iterator[DeadLetter]:
        yield from self._runtime.loop.iterate(self._async.dead_letters(group=group))

    @_documented_by(AsyncQueue.jobs)
    def jobs(self) -> Jobs:
        return Jobs(self._runtime, self._async.jobs())

    ack = _blocking(AsyncQueue.ack)
    nack = _blocking(AsyncQueue.nack)
    release = _blocking(AsyncQueue.release)
    reject = _blocking(AsyncQueue.reject)
    extend = _blocking(AsyncQueue.extend)
    cancel_timer = _blocking(AsyncQueue.cancel_timer)
    replay = _blocking(AsyncQueue.replay)
    purge_dead_letters = _blocking(AsyncQueue.purge_dead_letters)
    clear = _blocking(AsyncQueue.clear)
    configure = _blocking(AsyncQueue.configure)
    settings = _blocking(AsyncQueue.settings)
    depth = _blocking(AsyncQueue.depth)
    runnable = _blocking(AsyncQueue.runnable)
    pause = _blocking(AsyncQueue.pause)
    resume = _blocking(AsyncQueue.resume)

    def _encode_payload(self, data: T) -> bytes:
        return self._async._encode_payload(data)


class KV(_Handle):
    """One namespace of the key-value store. A `ttl` is rounded up to seconds; None means forever."""

    def __init__(self, runtime: _Runtime, kv: AsyncKV) -> None:
        self.namespace = kv.namespace
        self._runtime = runtime
        self._async: AsyncKV = kv

    get = _blocking(AsyncKV.get)
    put = _blocking(AsyncKV.put)
    delete = _blocking(AsyncKV.delete)
    incr = _blocking(AsyncKV.incr)

    @_documented_by(AsyncKV.list)
    def list(self, prefix: str = "") -> Iterator[Entry]:
        yield from self._runtime.loop.iterate(self._async.list(prefix))


class Lock(_Handle):
    """A lock that expires after its TTL unless renewed. As a context manager it raises LockError if not acquired."""

    def __init__(self, runtime: _Runtime, lock: AsyncLock) -> None:
        self.name = lock.name
        self._runtime = runtime
        self._async: AsyncLock = lock

    @property
    def token(self) -> int:
        """The fencing token of the held lock. It rises with every acquisition and renewal."""
        return self._async.token

    acquire = _blocking(AsyncLock.acquire)
    renew = _blocking(AsyncLock.renew)
    release = _blocking(AsyncLock.release)

    def __enter__(self) -> "Lock":
        self._run(self._async.__aenter__)
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.release()

    def _held(self) -> dict[str, Any]:
        return self._async._held()


class Schedules(_Handle):
    """Schedules push a message at each tick of a cron expression. Changing them needs the scope `admin`."""

    def __init__(self, runtime: _Runtime, schedules: AsyncSchedules) -> None:
        self._runtime = runtime
        self._async: AsyncSchedules = schedules

    @_documented_by(AsyncSchedules.list)
    def list(self) -> Iterator[Schedule]:
        yield from self._runtime.loop.iterate(self._async.list())

    put = _blocking(AsyncSchedules.put)
    get = _blocking(AsyncSchedules.get)
    pause = _blocking(AsyncSchedules.pause)
    resume = _blocking(AsyncSchedules.resume)
    run = _blocking(AsyncSchedules.run)
    delete = _blocking(AsyncSchedules.delete)


class Queengate:
    """The blocking client. Threads may share it. Close it when you are done.

    `key` is an API key or token, or a function that returns one. That is called for every push and request, so it should
    cache. It runs on the caller's thread, so its own requests need a timeout. After a 401, `on_token_refused` gets the token,
    so that the cache can drop it, and the request is repeated once if `key` then returns another.
    `cluster` is the slug or id that a token needs on a host that several clusters share.
    `timeout` limits one attempt, and `retry_for` how long a call retries server and network failures. Durations are
    seconds or timedeltas.
    During a database outage, pushes to unordered queues are buffered, and the others are retried. With `spool=True`, all
    are buffered, which can change their order. With `spool=False`, none is.
    If the application uses OpenTelemetry, messages carry its traces unless `tracing` is False.
    """

    def __init__(self, url: str, key: str | Callable[[], str] | None = None, *, timeout: Duration = 30,
                 retry_for: Duration = 30, spool: bool | None = None, codec: Codec = JSON,
                 logger: logging.Logger | None = None, ssl_context: ssl.SSLContext | None = None,
                 tracing: bool = True, cluster: str | None = None,
                 on_token_refused: Callable[[str], object] | None = None) -> None:
        threads = HandlerThreads()
        source = KeyOnCaller(key, threads).token if callable(key) else key
        on_refused = OnCaller(on_token_refused, threads) if on_token_refused else None
        self._async = AsyncQueengate(url, source, timeout=timeout, retry_for=retry_for, spool=spool, codec=codec,
                                     logger=logger, ssl_context=ssl_context, tracing=tracing, cluster=cluster,
                                     on_token_refused=on_refused)
        self._runtime = _Runtime(self._async._transport, key if callable(key) else None)

    @overload
    def queue(self, name: str) -> Queue[Any]: ...

    @overload
    def queue(self, name: str, *, decode: Callable[[Any], T] | None = None,
              encode: Callable[[T], object] | None = None) -> Queue[T]: ...

    @_documented_by(AsyncQueengate.queue)
    def queue(self, name: str, *, decode: Callable[[Any], T] | None = None,
              encode: Callable[[T], object] | None = None) -> Queue[T]:
        return Queue(self._runtime, self._async.queue(name, decode=decode, encode=encode))

    @_documented_by(AsyncQueengate.transaction)
    def transaction(self) -> Transaction:
        return Transaction(self._runtime)

    @_documented_by(AsyncQueengate.kv)
    def kv(self, namespace: str) -> KV:
        return KV(self._runtime, self._async.kv(namespace))

    @_documented_by(AsyncQueengate.schedules)
    def schedules(self) -> Schedules:
        return Schedules(self._runtime, self._async.schedules())

    @_documented_by(AsyncQueengate.lock)
    def lock(self, name: str, *, ttl: Duration, wait: Duration = 0, permits: int = 1) -> Lock:
        return Lock(self._runtime, self._async.lock(name, ttl=ttl, wait=wait, permits=permits))

    @_documented_by(AsyncQueengate.close)
    def close(self) -> None:
        self._runtime.close()

    def __enter__(self) -> "Queengate":
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()
