"""Runs a delivered task, and records its outcome."""

import logging
from dataclasses import replace
from typing import Any

from django.core.cache import caches
from django.db import connections
from django.tasks import Task, TaskContext
from django.tasks.signals import task_finished, task_started

from .._blocking import Message
from .._errors import Later, QueengateError, RateLimitError, Reject, UnavailableError
from .._handler import check_result
from .._outcomes import Outcomes
from ._backend import Backend
from ._messages import push, read
from ._record import Record, describe, storable_return_value

_log = logging.getLogger("queengate")
_outcomes = Outcomes()

_TEMPORARY = (UnavailableError, RateLimitError)
_RETRY_SECONDS = 5
_HOP_RETRY_SECONDS = 300
_LEASE_CHECK_SECONDS = 0.1

# After four expired leases the server delivers a job apart from other suspects, so a fifth crash is the task's own.
_MAX_UNFINISHED_ATTEMPTS = 5


class WorkerLostError(Exception):
    """The error of a task whose worker died in each of its last five attempts."""


def handle(backend: Backend, worker_id: str, message: Message[Any]) -> None:
    """The consumer's handler."""
    backend._cluster.warn_if_ordered(message)
    record, hops = read(message)
    if hops:
        return _delay_again(backend, record, hops)
    if _outcomes.repeat(message):
        return
    try:
        _Attempt(backend, message, record).run(worker_id)
        _outcomes.remember(message)
    except Reject as rejection:
        _outcomes.remember(message, rejection)
        raise
    finally:
        # Connections belong to this thread, which ends without notice when it is idle.
        connections.close_all()
        caches.close_all()


def _delay_again(backend: Backend, record: Record, hops: int) -> None:
    try:
        push(backend._cluster.queue(record.queue), backend._cluster.horizon, record, hops)
    except QueengateError as error:
        _log.warning("task %s: cannot start its next delay; will retry: %s", record.id, error)
        raise Later(_HOP_RETRY_SECONDS) from error


class _Attempt:
    def __init__(self, backend: Backend, message: Message[Any], record: Record) -> None:
        self._backend = backend
        self._results = backend._cluster.results
        self._message = message
        self._record = record
        self._version: int | None = None  # of the entry that says RUNNING

    def run(self, worker_id: str) -> None:
        if not self._start(worker_id):
            return
        self._await_lease()
        task = None
        try:
            task = self._record.load_task(self._backend.alias)
            value = self._call(task)
        except BaseException as error:  # sys.exit() fails a task too
            # Without DEBUG, Django's default logging prints nothing.
            _log.warning("task %s (%s) failed", self._record.id, self._record.task, exc_info=True)
            self._record.fail(error)
            self._finish(task)  # in this block, so that receivers have sys.exc_info()
            raise Reject(describe(error)) from error
        self._record.succeed(value)
        self._finish(task)

    def _start(self, worker_id: str) -> bool:
        """Records the attempt. If the task has ended and only its ack was lost, it returns False or raises Reject."""
        try:
            stored, version = self._results.load(self._record.id)
            stored = stored or self._record
            if stored.finished_at and stored.message_id == self._message.id and self._message.delivery_attempt > 1:
                if stored.status == "FAILED":
                    raise Reject(stored.errors[-1]["traceback"].strip().rpartition("\n")[2] if stored.errors else "failed")
                return False
            self._await_lease()
            self._record = replace(stored, task=self._record.task, args=self._record.args, kwargs=self._record.kwargs)
            self._record.start(worker_id, self._message.id)
            self._version = self._results.save(self._record, expect=version)
            if self._version is None:  # another worker has written the record meanwhile
                raise Later(0)
        except _TEMPORARY as error:
            _log.warning("task %s: cannot record its start; will retry: %s", self._record.id, error)
            raise Later(_RETRY_SECONDS) from error
        except QueengateError as error:  # waiting would not free a full store
            _log.error("task %s: cannot record its start; running it anyway: %s", self._record.id, error)
        return True

    def _await_lease(self) -> None:
        """Raises if the lease was lost during a slow request. After an outage, it waits for the renewal that decides."""
        while not self._message._delivery.lease.live:
            if self._message.cancelled.wait(_LEASE_CHECK_SECONDS):
                raise Later(0)

    def _call(self, task: Task) -> object:
        if self._record.unfinished_attempts > _MAX_UNFINISHED_ATTEMPTS:
            raise WorkerLostError(f"the worker died or lost its lease in each of the last {_MAX_UNFINISHED_ATTEMPTS} attempts")
        result = self._record.result(task)
        task_started.send_robust(type(self._backend), task_result=result)
        context = [TaskContext(task_result=result)] if task.takes_context else []
        value = task.call(*context, *result.args, **result.kwargs)
        check_result(value)
        return storable_return_value(value) if self._backend.supports_get_result else value

    def _finish(self, task: Task | None) -> None:
        self._save_outcome()
        if task:
            task_finished.send_robust(type(self._backend), task_result=self._record.result(task))

    def _save_outcome(self) -> None:
        """Tries for as long as the lease is held. It never raises a refusal, which would run the task again."""
        # If another worker has taken the task over, this attempt's failure must not replace that worker's state.
        expect = self._version if self._record.status == "FAILED" else None
        while True:
            try:
                self._results.save(self._record, expect=expect)
                return
            except _TEMPORARY as error:
                _log.warning("task %s: cannot store its result; will retry: %s", self._record.id, error)
                if self._message.cancelled.wait(_RETRY_SECONDS):
                    return
            except QueengateError as error:
                _log.error("task %s ended as %s, but its result is lost: %s", self._record.id, self._record.status, error)
                self._results.discard(self._record.id)  # or readers would wait for a task that has ended
                return
