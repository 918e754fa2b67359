"""The options and the state that all parts of one consumer share."""

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from typing import Any, TypeVar

from ._clock import now
from ._delivery import Start, check_pop, pop_path, pop_query
from ._errors import QueengateError, invalid
from ._lease import Delivery, Lease, split_leases
from ._lost_pops import LostPops
from ._run import Run
from ._transport import Transport, path

T = TypeVar("T")

_REPEAT_WARNING_AFTER = 30


@dataclass(eq=False)
class Subscription:
    transport: Transport
    queue: str
    handler: Callable[[Run], Awaitable[None]]
    group: str | None
    start: Start | None
    partition: str | None
    concurrency: int
    batch: int
    lease: int
    backoff: Callable[[Delivery, int], float | None]
    timeout: float | None
    stop_timeout: float
    stop: asyncio.Event | threading.Event  # the owner of a threading.Event must also call Consumer.shut_down
    threaded: bool  # `handler` returns the future of a thread, which only Run.cancel can ask to stop
    include_stack: bool = False
    prefetch: bool = True

    def __post_init__(self) -> None:
        check_pop(self.group, self.start, self.batch)
        if self.concurrency < 1 or self.lease < 1:
            raise invalid("concurrency and lease must be at least 1")
        query = pop_query(self.group, self.start, self.batch, 1, self.lease)
        self.pop_target = pop_path(self.queue, self.partition, wait="true", **query)
        self.next_query = path(next="true", queue=self.queue, partition=self.partition, wait="true", timeout=0, **query)
        self.lost_pops = LostPops(self.transport, self.queue, self.group)
        self.log = self.transport.log
        self.free = self.concurrency  # workers that have no batch, and for which no poll asks; negative after a reduction
        self.stopping = asyncio.Event()
        self.out_of_time = False  # the stop timeout has passed
        self.fatal: BaseException | None = None
        self.grants_leases = False  # the server applied `leases` to the last delivery; some kinds of pop ignore it
        self.abandoned: set[asyncio.Future[None]] = set()  # cancelled handlers; asyncio holds tasks only weakly
        self.polls: set[asyncio.Task[None]] = set()
        self.background: set[asyncio.Task[Any]] = set()
        self._warned_at = -math.inf

    def is_stopping(self) -> bool:
        return self.stopping.is_set() or self.stop.is_set()

    async def yield_to_polls(self) -> None:
        """While stopping, delays the end of a lease, or this consumer's own polls would receive the freed messages."""
        if self.polls and self.is_stopping():
            self.stopping.set()
            await asyncio.wait(self.polls)

    def receive(self, response: dict[str, Any], age: float) -> list[Lease]:
        """Returns the leases of a pop, which began at most `age` seconds ago."""
        if response["messages"]:
            self.grants_leases = bool(response.get("leases"))
        return split_leases(response["messages"], self.lease, self.warn_of_retry, age)

    def spawn(self, work: Coroutine[Any, Any, T]) -> "asyncio.Task[T]":
        """Starts a task that ends the consumer if it raises."""
        task = asyncio.create_task(work)
        task.add_done_callback(self._check_task)
        return task

    def spawn_in_background(self, work: Coroutine[Any, Any, T]) -> "asyncio.Task[T]":
        """Starts a task that may outlive its worker. The consumer cancels it at its end."""
        task = self.spawn(work)
        self.background.add(task)
        task.add_done_callback(self.background.remove)
        return task

    def _check_task(self, task: "asyncio.Task[Any]") -> None:
        if not task.cancelled() and (error := task.exception()):
            self.fatal = self.fatal or error
            self.stopping.set()

    def warn_of_retry(self, error: QueengateError) -> None:
        if now() - self._warned_at >= _REPEAT_WARNING_AFTER:
            self._warned_at = now()
            self.log.warning("queue %r: an ack or lease renewal failed; will retry: %s", self.queue, error)
