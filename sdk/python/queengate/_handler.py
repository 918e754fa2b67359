"""Runs the application's handler, and turns its outcome into an ack."""

import asyncio
import math
import traceback
from contextlib import suppress
from types import AsyncGeneratorType, GeneratorType
from typing import Any

from ._clock import Alarm, now
from ._delivery import BaseMessage
from ._errors import Later, Reject
from ._event_loop import LoopMonitor
from ._lease import Ack, Delivery
from ._run import JobSource, Run
from ._subscription import Subscription

_SLOW_HANDLER_SECONDS = 300  # between warnings about a handler that has not returned


def check_payload(message: BaseMessage[Any]) -> None:
    try:
        message.data
    except Exception as error:
        raise Reject(f"cannot decode the payload: {error!r}") from error


def check_result(result: object) -> None:
    """Fails a handler or task whose code has not run, because calling it has only created a generator."""
    if isinstance(result, (GeneratorType, AsyncGeneratorType)):
        raise TypeError("the handler returned a generator, whose code never runs; use a function without yield")


class HandlerRunner:
    """Runs one worker's handlers as tasks or on threads, so that it can go on without one that ignores its cancellation."""

    def __init__(self, subscription: Subscription, jobs: JobSource | None) -> None:
        self.lease_lost = False
        self.run: Run | None = None  # the latest
        self._jobs = jobs
        self._sub = subscription
        self._loop = asyncio.get_running_loop()
        self._woken: asyncio.Future[None] = self._loop.create_future()
        self._last_abandoned: asyncio.Future[None] | None = None
        self.alarm = Alarm(self.wake)

    @property
    def handler_running(self) -> bool:
        """Whether the last call of `handle` has left its cancelled handler running."""
        return self._last_abandoned is not None and not self._last_abandoned.done()

    def wake(self, _: object = None) -> None:
        """Makes `handle` check its handler, the lease and the stop timeout."""
        if not self._woken.done():
            self._woken.set_result(None)

    def lose_lease(self) -> None:
        self.lease_lost = True
        self.wake()

    async def handle(self, first: Delivery, monitor: LoopMonitor) -> Ack:
        """Runs the handler, and returns the ack that its outcome calls for. Earlier messages of the run are completed."""
        sub = self._sub
        run = self.run = Run(first, sub.is_stopping, sub.transport.tracer, self._jobs)
        first.lease.count_transactions(-first.lease.unsent_transactions)  # those of a handler that failed
        self._last_abandoned = None
        task = self._start(run, monitor)
        task.add_done_callback(self.wake)
        while True:
            interrupted = self.lease_lost or sub.out_of_time
            may_cancel = interrupted or sub.timeout is not None and run.started is not None
            if task.done() or may_cancel and run.cancel(None if interrupted else sub.timeout):
                break
            left, next_warning = run.time_left(sub.timeout), self._warn_if_slow(run)
            await self._sleep(next_warning if left is None else min(left, next_warning))
        if run.started is None:
            task.cancel()
            run.span.end()
            return Ack(run.delivery, "retry")
        if not (task.done() or run.succeeded):
            await self._abandon(task)
            timed_out = None if interrupted else TimeoutError(f"the handler timed out after {sub.timeout:g} s")
            run.span.end(timed_out or asyncio.CancelledError("the handler was cancelled"))
            return self._unfinished(run.delivery, timed_out)
        error: BaseException | None = None
        if task.done():  # otherwise its thread only waits for the next job
            error = RuntimeError("the handler was cancelled") if task.cancelled() else task.exception()
        if not error and run.delivery.lease.unsent_transactions > 0:
            error = RuntimeError("the transaction was never sent; use message.commit() in a with statement")
        run.span.end(error)
        return self._unfinished(run.delivery, error) if error else Ack(run.delivery)

    def _start(self, run: Run, monitor: LoopMonitor) -> "asyncio.Future[None]":
        if self._sub.threaded and run.start():
            with suppress(RuntimeError):  # no thread could start; in a task, that fails only this message
                return asyncio.ensure_future(self._sub.handler(run))
            run.started = None
        return self._loop.create_task(self._call(run, monitor))

    async def _call(self, run: Run, monitor: LoopMonitor) -> None:
        await monitor.wait_for_turn()
        if run.start():
            await self._sub.handler(run)

    def _sleep(self, seconds: float) -> "asyncio.Future[None]":
        """Sleeps for at most `seconds`."""
        self._woken = self._loop.create_future()
        self.alarm.ring_by(now() + seconds)
        return self._woken

    async def _abandon(self, task: "asyncio.Future[None]") -> None:
        """Cancels a handler. After a lost lease it counts towards the concurrency until it ends or times out."""
        sub = self._sub
        if not sub.threaded:
            task.cancel()
        sub.abandoned.add(task)
        self._last_abandoned = task
        task.add_done_callback(self._forget)
        deadline = now() + (math.inf if sub.timeout is None else sub.timeout)
        while self.lease_lost and not (task.done() or sub.out_of_time) and (left := deadline - now()) > 0:
            await self._sleep(min(left, _SLOW_HANDLER_SECONDS))
        task.remove_done_callback(self.wake)

    def _forget(self, task: "asyncio.Future[None]") -> None:
        self._sub.abandoned.discard(task)
        if not task.cancelled() and (error := task.exception()):
            self._sub.log.warning("queue %r: a cancelled handler failed: %r", self._sub.queue, error)

    def _unfinished(self, delivery: Delivery, error: BaseException | None) -> Ack:
        """Returns the ack for a handler that has raised or, without an error, was interrupted."""
        sub = self._sub
        subject = f"queue {sub.queue!r}: message {delivery.fields['transactionId']!r}"
        if delivery.lease.acked > delivery.position:
            sub.log.warning("%s is committed, but its handler did not finish: %r", subject, error, exc_info=error)
            return Ack(delivery)
        if delivery.job_cancelled:
            sub.log.warning("%s: the job was cancelled, and its handler did not finish", subject)
            return Ack(delivery, "retry")
        if error is None or sub.out_of_time and not isinstance(error, Later):
            sub.log.warning("%s: handler cancelled; the message will be delivered again", subject)
            return Ack(delivery, "retry")
        if isinstance(error, Later):
            return Ack(delivery, "retry", delay=error.delay, hold_partition=error.hold_partition)
        if isinstance(error, Reject):
            sub.log.warning("%s is rejected and becomes a dead letter: %s", subject, error)
            return Ack(delivery, "dlq", (str(error) or "rejected") + self._stack(error))
        failures = delivery.fields.get("failures", 0) + 1
        sub.log.warning("%s failed (attempt %d): %s", subject, failures, error, exc_info=error)
        return Ack(delivery, "failed", f"{type(error).__name__}: {error}{self._stack(error)}", sub.backoff(delivery, failures))

    def _stack(self, error: BaseException) -> str:
        """Returns the lines to append to an error. The innermost call comes first, because the server cuts long errors."""
        frames = traceback.format_tb(error.__traceback__) if self._sub.include_stack else []
        return ("\n" + "".join(reversed(frames))).rstrip()

    def _warn_if_slow(self, run: Run) -> float:
        """Logs a handler that has run for long. Returns the seconds until the next warning is due."""
        running = 0 if (started := run.started) is None else now() - started
        if running >= _SLOW_HANDLER_SECONDS:
            self._sub.log.warning("queue %r: message %r: handler is still running after %.0f s",
                                  self._sub.queue, run.delivery.fields["transactionId"], running)
        return _SLOW_HANDLER_SECONDS - running % _SLOW_HANDLER_SECONDS
