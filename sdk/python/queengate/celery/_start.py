"""Enforces in every pool that a task starts only after its confirmed ack or, with acks_late, under a live lease."""

import functools
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from celery import bootsteps
from celery.concurrency import solo, thread
from celery.exceptions import TaskRevokedError, WorkerShutdown
from celery.worker import state
from celery.worker.request import Request

from ._job import Job
from ._mailbox import Mailbox
from ._options import log, warn_once
from ._transport import Transport


class GuardStarts(bootsteps.StartStopStep):
    """Celery has no hook that can hold back or drop a task, so this step wraps the place where each pool starts one."""

    _prefork: "_Prefork | None" = None
    _installed = False

    def include_if(self, c: Any) -> bool:
        return isinstance(c.conninfo.transport, Transport)

    def create(self, c: Any) -> None:
        if c.hub and c.pool.uses_semaphore:
            self._prefork, self._installed = _Prefork(c), True
            c.on_task_request, c.loop = self._prefork.add, functools.partial(self._prefork.run_loop, c.loop)

    def start(self, c: Any) -> None:
        if self._installed:  # the consumer has restarted
            return
        self._installed, pool = True, c.pool
        if isinstance(pool, solo.TaskPool):
            pool.on_apply = functools.partial(_run_guarded, pool.on_apply)
        elif isinstance(pool, thread.TaskPool):
            pool.executor.submit = functools.partial(pool.executor.submit, _run_guarded)
        elif pool.is_green and hasattr(pool, "_quick_put"):
            pool._quick_put = functools.partial(pool._quick_put, _run_guarded)
        else:
            warn_once("this pool starts tasks without checking their leases, so they may run twice; "
                      "use prefork, threads, gevent or solo")

    def register_with_event_loop(self, c: Any, hub: Any) -> None:
        if self._prefork:
            self._prefork.attach()


def _job_of(request: Any) -> Job | None:
    """Returns None for a broadcast, and if the application has acknowledged the task itself, so that it would not return."""
    return None if request.acknowledged or request.message.acknowledged else getattr(request.message, "job", None)


def _run_guarded(apply: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Runs on the task's own thread or greenlet, before its time limit begins. A pool knows a request only by its callbacks."""
    owners = (getattr(argument, "__self__", None) for argument in (*args, *kwargs.values()))
    request = next((owner for owner in owners if isinstance(owner, Request)), None)
    if request and (job := _job_of(request)) and not (job.leased if request.task.acks_late else job.client.run(job.ack_early)):
        return _drop(request, job)
    return apply(*args, **kwargs)


def _drop(request: Any, job: Job) -> None:
    """Records no state unless the job was cancelled, because another worker may be running the task."""
    if job.message.job_cancelled:
        state.revoked.add(request.id)
        request.revoked()
        return
    log.warning("task %s is left to another delivery, because this worker no longer holds its lease", request.id)
    state.task_ready(request)
    request.message.requeue()


class _Prefork:
    """Holds tasks back until a child process is free. It runs on Celery's event loop, which must not wait for an ack.

    It replaces Celery's semaphore. That gains a slot whenever a child exits, so acknowledged tasks would pile up in the pool.
    """

    def __init__(self, consumer: Any) -> None:
        self._controller, self._pool, self._hub = consumer.controller, consumer.pool, consumer.hub
        self._mailbox = Mailbox()
        self._waiting: deque[Any] = deque()
        self._starting = 0  # tasks that have a slot, but are not in the pool yet
        self._results: list[Any] = []  # of the tasks in the pool
        self._stopping = False

    def attach(self) -> None:
        self._mailbox.attach(self._hub)
        self._hub.on_tick.add(self._fill_slots)

    def add(self, request: Any) -> None:
        self._waiting.append(request)

    def run_loop(self, loop: Callable[..., None], *args: Any) -> None:
        """Runs the worker until it stops or reconnects."""
        self._stopping = False
        try:
            loop(*args)
        except (WorkerShutdown, Exception):
            self._finish_starts()
            raise
        finally:
            self._waiting.clear()  # closing the channel releases them
            self._hub.on_tick.discard(self._fill_slots)
            self._mailbox.detach()

    def _finish_starts(self) -> None:
        """Celery discards the tasks that no child has accepted, and the server would not deliver an acknowledged one again."""
        self._stopping = True
        if self._has_unstarted() and not self._hub.readers:  # Celery resets its event loop after an error, and 5.5 at any exit
            self._controller.register_with_event_loop(self._hub)
            self.attach()
        while self._has_unstarted() and self._pool.active and state.should_terminate is None:
            with suppress(WorkerShutdown):  # a second command to shut down
                next(self._hub.create_loop())

    def _has_unstarted(self) -> bool:
        return self._starting > 0 or not all(result.accepted() or result.ready() for result in self._results)

    def _fill_slots(self) -> None:
        self._results = [result for result in self._results if not result.ready()]
        while self._waiting and not self._stopping and self._starting + len(self._results) < self._pool.num_processes:
            self._begin(self._waiting.popleft())

    def _begin(self, request: Any) -> None:
        def execute_if(allowed: Callable[[], bool]) -> None:
            self._mailbox.post(lambda: self._execute(request, allowed))

        self._starting += 1
        job = _job_of(request)
        if job and not request.task.acks_late:
            job.client.loop.submit(job.ack_early).add_done_callback(lambda acked: execute_if(acked.result))
        else:
            execute_if(lambda: not job or job.leased)

    def _execute(self, request: Any, allowed: Callable[[], bool]) -> bool:
        self._starting -= 1
        if (job := _job_of(request)) and not allowed():
            _drop(request, job)
            return False
        with suppress(TaskRevokedError):
            if result := request.execute_using_pool(self._pool):  # None if the pool has closed
                self._results.append(result)
        return True
