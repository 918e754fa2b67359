"""One lease, from its arrival to its last ack."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress

from ._backlog import BacklogWatch
from ._clock import Alarm, now, sleep, wait_all
from ._delivery import lease_retry, settle
from ._errors import QueengateError
from ._event_loop import BlockWatch, before_handlers
from ._handler import HandlerRunner
from ._lease import ACK_INTERVAL, Ack, Delivery, Lease
from ._prefetch import PrefetchBuffer
from ._renewal import Renewals
from ._retry import Retry
from ._run import JobSource
from ._shared_acks import AckResult, Overdue, SharedAcks
from ._subscription import Subscription
from ._thread_acks import SentAck

_PAUSED_CHECK_SECONDS = 0.1


def _describe(error: QueengateError) -> str:
    return f"the outcome of an ack is unknown: {error}" if error.outcome == "unknown" else f"ack failed: {error}"


class Worker:
    """Handles one lease after another, for as long as its completions bring the next."""

    def __init__(self, sub: Subscription, acks: SharedAcks, buffer: PrefetchBuffer, renewals: Renewals,
                 backlog: BacklogWatch, jobs: JobSource | None = None) -> None:
        self.runner = HandlerRunner(sub, jobs)
        self.replaced = False  # another worker runs a prefetched job in its place, while it waits for its last ack
        self._resting = False
        self._buffer = buffer
        self._sub = sub
        self._acks = acks
        self._renewals = renewals
        self._backlog = backlog
        self._reported: Lease | None = None
        self._expired: tuple[Delivery, Retry] | None = None  # the first unfinished message at the lease deadline
        self._alarm = Alarm(self._start_tasks)
        self._tasks: list[asyncio.Task[None]] = []

    async def run(self, lease: Lease | None, rest: Callable[[], Awaitable[Lease | None]], sent: SentAck | None = None) -> None:
        """`rest` waits until a worker that has been replaced can replace another. With `sent`, the lease only awaits that ack."""
        self._blocks = BlockWatch()
        try:
            while lease:
                self._lease, self._completing, self._blocks.longest = lease, False, 0
                self.runner.run, self.runner.lease_lost = None, False
                lease.limit_acks(self._sub.is_stopping)
                self._start_tasks()
                try:
                    lease, sent = await (self._await_ack(sent) if sent else self._process()), None
                finally:
                    self._lease.close()
                self._cancel_tasks()
                if self._expired:
                    await self._settle_expired(*self._expired)
                if self.replaced:
                    self._resting = True
                    lease = await rest()
                    self._resting = False
                    self.replaced = lease is None
        finally:
            self._cancel_tasks()
            self._alarm.cancel()
            self.runner.alarm.cancel()
            self._blocks.end()

    async def _process(self) -> Lease | None:
        """Returns the next lease, if the ack has brought one."""
        end_batch = self._backlog.begin(self._lease)
        end_batch(last := await self._handle_all(self._lease))
        return await self._complete(self._lease) if self._lease.held and not last else None

    async def _await_ack(self, sent: SentAck) -> Lease | None:
        self.replaced = self._completing = True
        return await self._conclude(self._lease, await sent())

    def _start_tasks(self) -> None:
        """Starts the lease's renewals and periodic acks when they are due. Most leases end before that."""
        if self._resting:  # the alarm was set for a lease that has ended
            return
        time = now()  # read first, because a thread may leave its lease until `upkeep_at`
        lease = self.runner.run.current_lease() if self.runner.run else self._lease
        if lease.upkeep_at > time:
            self._alarm.ring_by(lease.upkeep_at)
        elif not self._tasks:
            self._tasks += map(self._sub.spawn, (self._keep(lease), self._ack_periodically(lease)))

    def _cancel_tasks(self) -> None:
        while self._tasks:
            self._tasks.pop().cancel()

    async def _handle_all(self, lease: Lease) -> Ack | None:
        """Handles a batch. If a failure or a stop ends it early, returns the ack that was sent for that."""
        sub = self._sub
        while lease.held and (first := lease.finished) < len(lease.messages):
            if now() >= lease.valid_until and not sub.is_stopping():
                await sleep(_PAUSED_CHECK_SECONDS)  # until a renewal shows that no other worker has the messages
                continue
            began = self._buffer.estimate.begin(lease)
            ack = await self.runner.handle(Delivery(lease, first), self._blocks.monitor)
            self._buffer.estimate.end(lease, began)
            lease = self._lease = ack.delivery.lease  # a thread may have gone on to prefetched jobs
            if lease.start_by < math.inf:  # a prefetched job has not started
                self._buffer.clear(lease)
                return ack
            if ack.hold_partition:
                self._buffer.clear()
            if ack.status == "completed":
                lease.finish(ack.delivery.position)
                # A crash would repeat the jobs that were completed behind a deferred ack.
                if lease.finished == len(lease.messages) or not (lease.deferred_sent or now() - lease.deferred_at >= sub.lease):
                    continue
                ack = Ack(Delivery(lease, lease.finished), "retry")
            elif lease.held and not sub.is_stopping() and lease.defer(ack):
                continue
            await self._give_back(ack)
            if lease.finished == ack.delivery.position:
                return ack
        return None

    async def _give_back(self, ack: Ack) -> None:
        await self._sub.yield_to_polls()
        await self._send(ack.delivery.lease, ack)

    async def _complete(self, lease: Lease) -> Lease | None:
        self._completing = True
        await self._sub.yield_to_polls()
        async with lease.lock:  # lets a periodic ack finish
            self._blocks.monitor.check()
        # After a long block, the next lease could expire in a response that the loop does not get to read.
        if lease.deferred or not lease.held or self._blocks.longest >= lease.length / 10:
            await self._send(lease)
            return None
        self.replaced = self._buffer.reserve()
        return await self._conclude(lease, await self._acks.complete(lease, free=not self.replaced))

    async def _conclude(self, lease: Lease, result: AckResult) -> Lease | None:
        """Repeats a completion that is overdue or has failed, and returns the next lease."""
        if not isinstance(result, tuple):
            return await self._repeat_overdue(lease, result)
        following, error = result
        if error and lease.held:  # the next lease must not wait for a worker that is retrying
            releases = [self._give_back(Ack(Delivery(following, 0), "retry"))] if following else []
            await asyncio.gather(self._repeat(lease, error), *releases)
            return None
        if error:
            self._report(lease, _describe(error))
        return following

    async def _repeat(self, lease: Lease, error: QueengateError) -> None:
        """Sends a completion alone, because the failure may have been due to another one or to the request's size."""
        retry = lease_retry(self._sub.transport, [lease])
        await retry.wait(error)  # obeys Retry-After, and remembers an unknown outcome
        await self._send(lease, retry=retry)

    async def _repeat_overdue(self, lease: Lease, first: Overdue) -> Lease | None:
        """Repeats an ack whose connection may be silent. If the first response still comes, its lease is used or released."""
        async def repeat() -> QueengateError | None:
            retry = lease_retry(self._sub.transport, [lease])
            retry.unsure = True
            try:
                with before_handlers():
                    await settle(self._sub.transport, lease.completions(), retry)
            except QueengateError as error:
                return error
            return None

        async def release() -> None:
            if unused := (await first)[0]:
                await self._give_back(Ack(Delivery(unused, 0), "retry"))

        second = self._sub.spawn_in_background(repeat())
        await asyncio.wait([first, second], return_when=asyncio.FIRST_COMPLETED)
        # If the repeat has succeeded, the first request had not arrived, so its response is not worth a wait.
        if not first.done() and second.result():
            await wait_all([first], lease.length)
        if first.done() and not lease.held:
            second.cancel()
            following, error = first.result()
        else:
            self._sub.spawn_in_background(release())
            following, error = None, await second
        if error:
            self._report(lease, _describe(error))
        return following

    async def _send(self, lease: Lease, *last: Ack, end: int | None = None, retry: Retry | None = None) -> None:
        """Sends the unsent completions before `end`, then `last`, alone and without a pop."""
        try:
            if lease.held:
                with before_handlers():
                    await settle(self._sub.transport, [*lease.completions(end), *last], retry)
        except QueengateError as error:
            if error.code == "already_committed" and last:  # a commit whose response was lost did take effect
                lease.apply(Ack(last[0].delivery))
            else:
                self._report(lease, _describe(error))

    async def _settle_expired(self, unfinished: Delivery, retry: Retry) -> None:
        """Completes the finished messages and releases the others, in case the server has extended the lease after an outage."""
        self._expired = None
        lease = unfinished.lease
        end = max(unfinished.position, lease.acked)  # the cancelled handler may have committed
        if self.runner.handler_running or lease.work_continues:  # a release would start the message on a second worker
            acks = lease.completions(min(lease.deferred, default=end))
        else:
            acks = lease.completions(end)
            if end < len(lease.messages):
                acks.append(Ack(Delivery(lease, end), "retry"))
        await self._sub.yield_to_polls()
        with suppress(QueengateError):  # the loss of the lease is already logged
            await settle(self._sub.transport, acks, retry)

    async def _ack_periodically(self, lease: Lease) -> None:
        while lease.held and not self._completing:
            await self._send(lease, end=min(lease.deferred, default=None))
            if lease.held:
                await sleep(ACK_INTERVAL)
        if not lease.held and lease.acked < len(lease.messages) and not lease.deferred_sent:
            self.runner.lose_lease()

    async def _keep(self, lease: Lease) -> None:
        expired = await self._renewals.keep(lease)
        if lease.held and not self._completing:  # otherwise the ack decides
            if expired:
                self._expired = Delivery(lease, lease.finished), lease_retry(self._sub.transport, [lease])
            lease.end()
            self._report(lease, f"lease lost on partition {lease.messages[0]['partition']!r}")
            self.runner.lose_lease()

    def _report(self, lease: Lease, problem: str) -> None:
        if lease is self._reported:
            return
        self._reported = lease
        if lease.cancelled_offset is not None:
            others = "; the other unacknowledged jobs of its lease will be delivered again" if len(lease.messages) > 1 else ""
            self._sub.log.warning("queue %r: the job at offset %d was cancelled%s",
                                  self._sub.queue, lease.cancelled_offset, others)
        else:
            self._sub.log.warning("queue %r: %s; its messages may be delivered again%s",
                                  self._sub.queue, problem, self._blocks.advice(lease.length))
