"""Consecutive messages and prefetched jobs that a handler thread works through without returning to the event loop."""

import threading
from collections.abc import Callable
from typing import Protocol

from ._clock import now
from ._lease import Delivery, Lease
from ._tracing import NO_SPAN, Tracer


class JobSource(Protocol):
    """The part of ThreadAcks that a handler's thread calls."""

    def await_job(self, finished: Lease) -> None: ...

    def exchange(self, finished: Lease, took: float) -> Lease | None: ...


class Cancellation:
    """The flag of one message. Most handlers never ask for its Event, which is costly to create."""

    is_set = False

    def event(self) -> threading.Event:
        fields = vars(self)
        event: threading.Event = fields.get("_event") or fields.setdefault("_event", threading.Event())  # atomic
        if self.is_set:
            event.set()
        return event

    def set(self) -> None:
        self.is_set = True
        self.event()


class Run:
    """The message whose handler is running. Two thread switches per message would cost more than most handlers."""

    def __init__(self, delivery: Delivery, stopping: Callable[[], bool], tracer: Tracer, jobs: JobSource | None = None) -> None:
        self.delivery = delivery
        self.cancelled = Cancellation()  # of this message
        self.started: float | None = None
        self.succeeded = False  # its handler has returned before any cancellation, so the timeout is over
        self.span = NO_SPAN  # of this message; the consumer ends it unless the thread has
        self._tracer = tracer
        self._jobs = jobs
        self._stopping = stopping
        self._lock = threading.Lock()

    def start(self) -> bool:
        """Starts the first message's timeout. Returns False if its handler must not start any more."""
        lease = self.delivery.lease
        if self._stopping() or not lease.live or now() > lease.start_by:
            return False
        lease.note_started()
        if self.span is NO_SPAN:  # a run starts twice if it gets no thread
            self.span = self._tracer.process(self.delivery.fields)
        self.started = now()
        return True

    def advance(self) -> bool:
        """Completes the message, and moves to the next or to a prefetched job. Returns False if the consumer must decide."""
        self.succeeded = not self.cancelled.is_set
        lease, position = self.delivery
        if self.span is not NO_SPAN and self._may_advance():
            finished, self.span = self.span, NO_SPAN
            finished.end()  # before the next timeout starts, and outside the lock, because an exporter may block
        if position + 1 == len(lease.messages):
            return self._advance_to_job()
        with self._lock:
            if not self._may_advance():
                return False
            lease.finish(position)
            self.delivery = Delivery(lease, position + 1)
            self.cancelled, self.started, self.succeeded = Cancellation(), now(), False
            self.span = self._tracer.process(self.delivery.fields)
        return True

    def _advance_to_job(self) -> bool:
        if not self._jobs or self.started is None or not self._may_advance():
            return False
        lease, took = self.delivery.lease, now() - self.started
        self._jobs.await_job(lease)
        with self._lock:
            if not self._may_advance() or not (job := self._jobs.exchange(lease, took)):
                return False
            self.delivery, self.cancelled = Delivery(job, 0), Cancellation()
            if not self.start():
                self.started = None
            self.succeeded = False
        return self.started is not None

    def _may_advance(self) -> bool:
        lease = self.delivery.lease
        return lease.live and not (self.cancelled.is_set or self._stopping() or lease.unsent_transactions > 0 or lease.deferred)

    def current_lease(self) -> Lease:
        with self._lock:
            return self.delivery.lease

    def time_left(self, timeout: float | None) -> float | None:
        started = self.started  # a thread may reset it
        return timeout if timeout is None or self.succeeded or started is None else started + timeout - now()

    def cancel(self, timeout: float | None = None) -> bool:
        """Cancels the message and ends the run; with `timeout`, only if this message has run for so long."""
        with self._lock:
            if (left := self.time_left(timeout)) is not None and left > 0:
                return False
            self.cancelled.set()
            return True
