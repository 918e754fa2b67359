"""Extends Celery's worker. Its remote control must also reach delayed tasks, which other brokers leave in its memory."""

import functools
from collections.abc import Callable
from operator import attrgetter
from typing import Any

from celery import VERSION, bootsteps
from celery.worker.consumer.mingle import Mingle
from celery.worker.control import Panel
from celery.worker.request import Request
from kombu.exceptions import OperationalError
from kombu.utils.functional import maybe_list

from .._errors import NotFoundError, QueengateError
from .._queue import AsyncQueue
from . import _admin, _delays
from ._channel import Channel
from ._envelope import Envelope
from ._options import log
from ._start import GuardStarts
from ._transport import Transport

_MAX_SCHEDULED = 100  # the reply must fit into one message
_ETA_PRIORITY = 6  # what Celery reports for every scheduled task


class ShareRevoked(Mingle):
    """A starting worker asks the others for revoked ids. Celery does so only on brokers that it knows."""

    compatible_transports = {"queengate"}

    def start(self, c: Any) -> None:
        try:
            super().start(c)
        except OperationalError as error:
            log.warning("cannot ask other workers for revoked tasks: %s", error)


class PromptAcks(bootsteps.Step):
    """Before Celery 5.7, the ack of a greenlet waits up to two seconds unless a message wakes the worker."""

    enabled = VERSION < (5, 7)

    def create(self, c: Any) -> None:
        def call_soon(*args: Any, **kwargs: Any) -> Any:
            pending = type(c).call_soon(c, *args, **kwargs)
            if c.connection and isinstance(c.connection.transport, Transport):
                c.connection.transport.mailbox.post(lambda: True)
            return pending

        c.call_soon = call_soon


def extend_worker(app: Any) -> None:
    app.steps["consumer"].update([ShareRevoked, PromptAcks, GuardStarts])


def _queues(state: Any) -> list[AsyncQueue[Envelope]]:
    """Returns the worker's queues, or none if it uses another broker."""
    consumer = state.consumer.task_consumer
    if not (consumer and isinstance(consumer.channel, Channel)):
        return []
    return [consumer.channel.shared.queue(queue.name) for queue in consumer.queues]


def _scheduled(command: Callable[..., Any], state: Any, **kwargs: Any) -> Any:
    requests = []
    for queue in _queues(state):
        consumer = state.consumer.task_consumer
        for envelope in consumer.channel.shared.run(_admin.list_delayed, queue, _MAX_SCHEDULED):
            message = consumer.channel.wrap(envelope)
            message.accept = consumer.accept  # never unpickle what the worker would refuse
            if message.headers.get("eta") and message.headers.get("task") in state.app.tasks:
                requests.append(Request(message, app=state.app, hostname=state.hostname))
    requests.sort(key=attrgetter("eta"))
    return command(state, **kwargs) + [{"eta": request.eta.isoformat(), "priority": _ETA_PRIORITY, "request": request.info()}
                                       for request in requests[:_MAX_SCHEDULED]]


def _revoke(command: Callable[..., Any], state: Any, task_id: Any, **kwargs: Any) -> Any:
    """Delivers revoked tasks at once, so that Celery discards them. By the end of a long delay it would have forgotten them."""
    reply = command(state, task_id=task_id, **kwargs)
    for queue in _queues(state):
        channel = state.consumer.task_consumer.channel
        channel.shared.loop.submit(functools.partial(_withdraw, channel, queue, set(map(str, maybe_list(task_id) or ()))))
    return reply


async def _withdraw(channel: Channel, queue: AsyncQueue[Envelope], task_ids: set[str]) -> None:
    try:
        async for envelope in _delays.withdraw(queue, task_ids):
            channel.post(queue.name, envelope)
    except NotFoundError:
        pass
    except QueengateError as error:
        log.warning("queue %r: cannot delete revoked tasks that are delayed, so they may still run: %s", queue.name, error)


def _extend(extension: Callable[..., Any], *names: str) -> None:
    for name in names:
        Panel.data[name] = functools.partial(extension, Panel.data[name])


_extend(_scheduled, "scheduled", "dump_schedule")
_extend(_revoke, "revoke", "terminate")
