"""Consecutive messages that a handler thread works through without returning to the event loop."""

import threading
from collections.abc import Callable

from ._clock import now
from ._lease import Delivery
from ._tracing import NO_SPAN, Tracer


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

    def __init__(self, delivery: Delivery, stopping: Callable[[], bool], tracer: Tracer) -> None:
        self.delivery = delivery
        self.cancelled = Cancellation()  # of this message
        self.started: float | None = None
        self.span = NO_SPAN  # of this message; the consumer ends the last one
        self._tracer = tracer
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
        """Completes the message and moves to the next. Returns False if the consumer must decide instead."""
        lease, position = self.delivery
        with self._lock:
            if (position + 1 == len(lease.messages) or self.cancelled.is_set or self._stopping() or not lease.held
                    or lease.unsent_transactions > 0 or lease.deferred or now() >= lease.valid_until):
                return False
            lease.finish(position)
            self.delivery = Delivery(lease, position + 1)
            self.cancelled, self.started = Cancellation(), now()
            if self.span is NO_SPAN:
                return True
            finished, self.span = self.span, self._tracer.process(self.delivery.fields)
        finished.end()  # outside the lock, because an exporter may block
        return True

    def time_left(self, timeout: float | None) -> float | None:
        return timeout if timeout is None or self.started is None else self.started + timeout - now()

    def cancel(self, timeout: float | None = None) -> bool:
        """Cancels the message and ends the run; with `timeout`, only if this message has run for so long."""
        with self._lock:
            if (left := self.time_left(timeout)) is not None and left > 0:
                return False
            self.cancelled.set()
            return True
