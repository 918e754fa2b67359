"""kombu's channel: turns Celery's AMQP calls into work on the SDK's event loop."""

import functools
import os
import uuid
from collections.abc import Callable
from typing import Any

from celery import signals
from celery._state import get_current_worker_task
from kombu.exceptions import OperationalError
from kombu.transport import virtual

from .._errors import Later, Reject
from .._push import new_id
from . import _admin, _broadcast, _delays
from ._batch import PublishBatch
from ._client import Client
from ._consumers import Consumers
from ._envelope import Envelope
from ._job import Job, Outcome
from ._options import NO_PRIORITIES, Options, warn_once
from ._routing import RoutingChannel

Settle = Callable[[Outcome], None]

_EVENTS_OFF = "events are dropped; set broker_transport_options = {'events': True} in workers, producers and monitors"


class TaskMessage(virtual.Message):
    """Celery acknowledges a message that it cannot decode. This one becomes a dead letter instead."""

    job: Job | None = None

    def decode(self) -> Any:
        try:
            return super().decode()
        except Exception as error:
            self.channel.settle(self.delivery_tag, Reject(f"cannot decode the task: {error!r}"))
            raise

    def ack(self, multiple: bool = False) -> None:
        if self.errors:
            self.channel.settle(self.delivery_tag, Reject(f"cannot decode the task: {self.errors[0][1]!r}"))
        super().ack(multiple)


class Channel(RoutingChannel):
    Message = TaskMessage
    from_transport_options = ()

    def __init__(self, connection: Any, **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self.shared: Client = connection.shared
        self._options: Options = connection.options
        self._mailbox = connection.mailbox
        self._listeners: dict[str, dict[str, _broadcast.Listener]] = connection.listeners  # by queue and exchange
        self._tasks = Consumers(self.shared, self._options.lease, self.post, self._mailbox.post_error)
        self._receivers: dict[str, Callable[[Envelope, Job | None], None]] = connection.receivers  # by queue
        self._unsettled: dict[str, Settle] = {}  # by delivery tag
        self._consuming_pid: int | None = None

    # Publishing

    @property
    def supports_batch_publish(self) -> bool:
        """In a batch, these signals would report a task as sent before it is stored."""
        return not (signals.after_task_publish.receivers or signals.task_sent.receivers)

    def create_publish_batch(self, max_size: int) -> PublishBatch:
        return PublishBatch(self, self._sender(), max_size)

    def basic_publish(self, message: Envelope, exchange: str, routing_key: str, batch: PublishBatch | None = None,
                      **_: Any) -> None:
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        if batch and (exchange and self.is_internal(exchange) or message["headers"].get("eta")):
            batch.flush()  # the message goes alone, and an event must not report a task that is not stored
            batch = None
        if not exchange:
            self._put(routing_key, message, batch)
        elif self.carries_events(exchange):
            self._publish_event(message, exchange, routing_key)
        elif self.is_internal(exchange):
            self.shared.run(_broadcast.publish, self.shared, exchange, message)
        else:
            self._route(message, exchange, routing_key, batch)

    def _publish_event(self, message: Envelope, exchange: str, routing_key: str) -> None:
        if self._options.events:
            self.shared.run(_broadcast.publish_event, self.shared, exchange, message)
        elif not routing_key.startswith("worker."):  # every worker sends those unasked
            warn_once(_EVENTS_OFF)

    def _route(self, message: Envelope, exchange: str, routing_key: str, batch: PublishBatch | None) -> None:
        queues = self.task_queues(exchange, routing_key)
        if self.typeof(exchange).type == "fanout":
            self.shared.run(_broadcast.publish, self.shared, exchange, message)
        elif not queues:
            raise OperationalError(f"no queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}; "
                                   "add one to task_queues in this process, or pass queue=")
        for queue in queues:
            self._put(queue, message, batch)

    def _sender(self) -> Client:
        return self.shared.for_workers() if get_current_worker_task() else self.shared

    def _put(self, queue: str, message: Envelope, batch: PublishBatch | None) -> None:
        if message["properties"].get("priority"):
            warn_once(f"a task's priority has no effect: {NO_PRIORITIES}")
        headers, client = message["headers"], self._sender()
        job_id = f"{headers.get('id', 'message')}/{new_id()}"  # a retry repeats the task id, but is no duplicate
        partition = None if (value := headers.get("queengate_partition")) is None else str(value)
        if batch:
            batch.add(queue, message, job_id, partition)
        else:
            client.run(self._push, client, queue, message, job_id, partition)

    async def _push(self, client: Client, name: str, message: Envelope, job_id: str, partition: str | None) -> None:
        queue = client.queue(name)
        await client.queues.ensure(queue)
        await _delays.push(queue, self.shared.horizon, message, job_id, partition)

    # Queues

    def queue_declare(self, queue: str | None = None, passive: bool = False, **kwargs: Any) -> Any:
        """Only a passive declaration, as monitors send it, costs a request. A queue is created when it is first used."""
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        self._new_queue(queue, **kwargs)
        return virtual.base.queue_declare_ok_t(queue, self._size(queue) if passive else 0, 0)

    def _queue_bind(self, exchange: str, routing_key: str, pattern: str | None, queue: str) -> None:
        if not self.is_listener(queue, exchange) or exchange in self._listeners.get(queue, ()):
            return
        if self.carries_events(exchange) and not self._options.events:
            warn_once(_EVENTS_OFF)
        kind, table = self.typeof(exchange), self.get_table(exchange)

        def deliver(message: Envelope) -> None:
            if queue in kind.lookup(list(table), exchange, message["properties"]["delivery_info"]["routing_key"], None):
                self.post(queue, message)

        self._listeners.setdefault(queue, {})[exchange] = listener = _broadcast.Listener(self.shared, exchange, deliver)
        self.shared.run(listener.bind)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        if if_empty and self._size(queue):
            return
        self._purge(queue)
        for listener in self._listeners.pop(queue, {}).values():
            self.shared.run(listener.stop)
        for exchange, routing_key, arguments in list(self.state.queue_bindings(queue)):
            self.queue_unbind(queue, exchange, routing_key, arguments)
        self.state.queue_bindings_delete(queue)
        self.connection.temporary.discard(queue)

    def _size(self, queue: str) -> int:
        return 0 if queue in self._listeners else self.shared.run(_admin.count_waiting, self.shared.queue(queue))

    def _purge(self, queue: str) -> int:
        return 0 if queue in self._listeners else self.shared.run(_admin.purge, self.shared.queue(queue))

    # Consuming

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self.shared.loop.start()
        self.shared.loop.inbox.post(lambda: self._tasks.prefetch.resize(prefetch_count))

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **_: Any) -> None:
        self._consuming_pid = os.getpid()
        self._tag_to_queue[consumer_tag] = queue
        self._receivers[queue] = functools.partial(self._receive, callback, no_ack)
        for listener in self._listeners.get(queue, {}).values():
            self.shared.run(listener.start)
        if queue not in self._listeners:
            if queue in self.connection.temporary:
                warn_once("auto_delete has no effect: the queues of rpc:// results and worker_direct stay until you delete them")
            self.shared.run(self._tasks.start, queue)

    def basic_cancel(self, consumer_tag: str) -> None:
        queue = self._tag_to_queue.pop(consumer_tag, None)
        if queue and self._can_stop():
            self._receivers.pop(queue, None)
            for listener in self._listeners.get(queue, {}).values():
                self.shared.run(listener.stop)
            self.shared.run(self._tasks.stop, queue)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> TaskMessage | None:
        """Unlike a consumer's, this message's lease is not renewed."""
        source = self.shared.queue(queue)
        if not (popped := self.shared.run(source.pop, batch=1, lease=self._options.lease)):
            return None

        def settle(outcome: Outcome) -> None:
            if isinstance(outcome, Reject):
                self.shared.run(source.reject, popped[0], str(outcome))
            elif outcome:
                self.shared.run(source.release, popped[0])
            else:
                self.shared.run(source.ack, popped[0])

        self._consuming_pid = os.getpid()
        return self.wrap(popped[0].data, settle, no_ack)

    def post(self, queue: str, envelope: Envelope, job: Job | None = None) -> None:
        """Passes a message from the event loop to the thread that drains the connection."""
        def deliver() -> bool:
            # Celery records a state for an expired task as it arrives, even if another worker has run it meanwhile.
            lost = job and not (job.leased or job.message.job_cancelled)
            if not lost and (receiver := self._receivers.get(queue)):
                receiver(envelope, job)
                return True
            if job:
                job.settle(Later(0))
            return False

        self._mailbox.post(deliver)

    def _receive(self, callback: Any, no_ack: bool, envelope: Envelope, job: Job | None) -> None:
        message = self.wrap(envelope, job.settle, no_ack) if job else self.wrap(envelope)
        message.job = None if no_ack else job
        callback(message)

    def wrap(self, envelope: Envelope, settle: Settle = lambda _: None, no_ack: bool = True) -> TaskMessage:
        envelope["properties"]["delivery_tag"] = tag = str(next(self._delivery_tags))
        if no_ack:
            settle(None)
        else:
            self._unsettled[tag] = settle
        return TaskMessage(envelope, channel=self)

    def settle(self, delivery_tag: str, outcome: Outcome) -> None:
        if settle := self._unsettled.pop(delivery_tag, None):
            settle(outcome)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        self.settle(delivery_tag, None)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        self.settle(delivery_tag, Later(0) if requeue else Reject("rejected by the Celery worker; its log has the reason"))

    def basic_recover(self, requeue: bool = False) -> None:
        for tag in list(self._unsettled):
            self.settle(tag, Later(0))

    def close(self) -> None:
        if not self.closed and self._can_stop():
            for tag in list(self._tag_to_queue):
                self.basic_cancel(tag)
            self.basic_recover()
            self.shared.run(self._tasks.close)
        super().close()

    def _can_stop(self) -> bool:
        """A forked child must leave its parent's consumers alone, and at exit the client may have ended them already."""
        return self._consuming_pid == os.getpid() and not self.shared.transport.closed
