"""Transactions, and the async message whose `commit` starts one."""

import base64
import math
import uuid
from collections.abc import Callable
from datetime import datetime, timezone
from typing import Any, NamedTuple, Protocol, TypeVar

from ._codec import JSON, encode_array, encode_object, encode_payload, encode_value
from ._delivery import BaseMessage, lease_retry, settle
from ._errors import Duration, LeaseLostError, QueengateError, TransactionError, invalid, seconds
from ._kv import expiry
from ._lease import Ack, Delivery, settling, without_implied
from ._push import DedupUntil, EncodedItem, Headers, encode_item, encode_message, new_id, resources_of
from ._tracing import Outgoing
from ._transport import Response, Transport
from ._write_order import Resource, kv_resources

T = TypeVar("T")
Builder = TypeVar("Builder", bound="TransactionBuilder")
Payload = TypeVar("Payload", contravariant=True)


class AnyQueue(Protocol[Payload]):
    """A Queue or an AsyncQueue."""

    name: str

    def _encode_payload(self, data: Payload) -> bytes: ...


class AnyLock(Protocol):
    """A Lock or an AsyncLock."""

    def _held(self) -> dict[str, Any]: ...


def timer_delay(delay: Duration | None, at: datetime | None) -> float:
    """Returns the seconds until a timer is due."""
    if at is not None and at.tzinfo and delay is None:
        return max((at - datetime.now(timezone.utc)).total_seconds(), 0)
    if at is not None or delay is None:
        raise invalid("a timer needs either delay, or at with a time zone")
    return seconds(delay, "delay")


def encode_timer(queue: str, key: str, payload: bytes, delay: float, at: datetime | None, partition: str | None,
                 transaction_id: str | None, headers: Headers | None, traced: Headers | None) -> EncodedItem:
    txn = transaction_id or new_id()
    return encode_message(
        txn, ("timer", queue, key), headers, traced, op="schedule", queue=queue, timerKey=key,
        delayMs=None if at else math.ceil(delay * 1000), runAt=at and at.astimezone(timezone.utc).isoformat(),
        txn=txn, payload=base64.b64encode(payload).decode(), partition=partition)


class SkippedPush(NamedTuple):
    """A push that a committed transaction left out."""

    queue: str
    transaction_id: str


class TransactionBuilder:
    """Collects the steps of a transaction. Nothing is sent before the commit."""

    def __init__(self, transport: Transport, delivery: Delivery | None = None) -> None:
        self.already_done = False
        """True after the commit if a `once` marker existed, so that only the acks took effect."""
        self.skipped: list[SkippedPush] = []
        """After the commit, the pushes that stored nothing because they were duplicates, delayed ones last."""
        self._transport = transport
        self._pushes: list[EncodedItem] = []
        self._transaction_ids: list[str] = []  # of the pushes, delayed ones too
        self._generated_ids: set[str] = set()
        self._acks = [Ack(delivery)] if delivery else []
        self._kv: list[bytes] = []
        self._kv_writes: list[Resource] = []
        self._markers: set[int] = set()  # positions in _kv
        self._marker_value = encode_payload(JSON, str(uuid.uuid4()))  # identifies our markers after a lost response
        self._timers: list[EncodedItem] = []
        self._outgoing: list[Outgoing] = []
        self._repeatable = True
        self._open = True
        self._origin = delivery.lease if delivery else None
        if self._origin:
            self._origin.count_transactions(1)

    def push(self: Builder, queue: str | AnyQueue[T], data: T, *, partition: str | None = None,
             transaction_id: str | None = None, headers: Headers | None = None, delay: Duration | None = None,
             at: datetime | None = None, dedup_until: DedupUntil | None = None, replace: bool = False) -> Builder:
        """Adds a message. A duplicate rolls the transaction back. With a delay or `dedup_until`, it is only `skipped`."""
        name, payload = self._encode(queue, data)
        item = encode_item(name, payload, partition, transaction_id, headers, self._trace(name, partition, headers), delay, at,
                           dedup_until, replace)
        self._transaction_ids.append(item.transaction_id)
        if not transaction_id:
            self._generated_ids.add(item.transaction_id)
        return self._add(self._timers if item.delayed else self._pushes, item)

    def ack(self: Builder, message: BaseMessage[Any]) -> Builder:
        """Completes a popped message. The transaction commits only while its lease is held."""
        return self._add(self._acks, Ack(message._delivery))

    def once(self: Builder, namespace: str, key: str, *, ttl: Duration | None) -> Builder:
        """Lets only the first transaction with this marker take effect, until the marker expires."""
        marker = encode_object(op="putIfAbsent", ns=namespace, key=key, value=self._marker_value, required=True,
                               **expiry(ttl))
        self._markers.add(len(self._kv))
        return self._add(self._kv, marker)

    def put(self: Builder, namespace: str, key: str, value: object, *, ttl: Duration | None,
            expect: int | None = None) -> Builder:
        """Writes a key. If it has another version than `expect`, the transaction rolls back."""
        return self._write(expect is not None, op="put", ns=namespace, key=key, expect=expect, **expiry(ttl),
                           value=encode_payload(self._transport.codec, value))

    def delete(self: Builder, namespace: str, key: str, *, expect: int | None = None) -> Builder:
        """Deletes a key. If it has another version than `expect`, the transaction rolls back."""
        return self._write(expect is not None, op="delete", ns=namespace, key=key, expect=expect)

    def incr(self: Builder, namespace: str, key: str, delta: float = 1, *, ttl: Duration | None,
             min: float | None = None, max: float | None = None) -> Builder:
        """Adds to a number. If that would pass `min` or `max`, the transaction rolls back."""
        return self._write(True, op="incr", ns=namespace, key=key, delta=delta, min=min, max=max, **expiry(ttl))

    def guard(self: Builder, lock: AnyLock) -> Builder:
        """Commits only if the lock is still held with its current token."""
        return self._add(self._kv, encode_object(**lock._held()["guard"]))

    def schedule(self: Builder, queue: str | AnyQueue[T], key: str, data: T, *,
                 delay: Duration | None = None, at: datetime | None = None, partition: str | None = None,
                 transaction_id: str | None = None, headers: Headers | None = None) -> Builder:
        """Adds a timer, replacing a pending one with the same key."""
        name, payload = self._encode(queue, data)
        traced = self._trace(name, partition, headers)
        self._repeatable = False
        timer = encode_timer(name, key, payload, timer_delay(delay, at), at, partition, transaction_id, headers, traced)
        return self._add(self._timers, timer)

    def cancel_timer(self: Builder, queue: str | AnyQueue[Any], key: str) -> Builder:
        """Cancels a timer if it is pending."""
        name = queue if isinstance(queue, str) else queue.name
        self._repeatable = False
        body = encode_object(op="cancel", queue=name, timerKey=key)
        return self._add(self._timers, EncodedItem("", body, resource=("timer", name, key)))

    def _encode(self, queue: str | AnyQueue[T], data: T) -> tuple[str, bytes]:
        if isinstance(queue, str):
            return queue, encode_payload(self._transport.codec, data)
        return queue.name, queue._encode_payload(data)

    def _trace(self, queue: str, partition: str | None, headers: Headers | None) -> Headers | None:
        headers = self._transport.tracer.create(queue, partition, headers)
        self._outgoing.append((queue, partition, headers))
        return headers

    def _write(self: Builder, required: bool, **operation: object) -> Builder:
        self._repeatable = False
        self._kv_writes += kv_resources(operation)
        return self._add(self._kv, encode_object(required=required, **operation))

    def _add(self: Builder, steps: list[T], step: T) -> Builder:
        if not self._open:
            raise invalid("the transaction has ended; start a new one")
        steps.append(step)
        return self

    def _end(self) -> None:
        if self._open and self._origin:
            self._origin.count_transactions(-1)
        self._open = False

    async def _commit(self) -> None:
        if not self._open:
            raise invalid("the transaction has ended; start a new one")
        self._end()
        if self._pushes or self._acks or self._kv or self._timers:
            with self._transport.tracer.send(self._outgoing):
                await self._send()

    async def _send(self) -> None:
        traced = any(item.untraced for item in self._pushes + self._timers)
        writes = resources_of(self._pushes + self._timers) + self._kv_writes
        try:
            async with self._transport.in_order(writes, under_lease=bool(self._acks)), settling(self._acks) as all_acks:
                # The server warns of a delayed push that has the id of an ack.
                acks = all_acks if self._timers else without_implied(all_acks)
                response = await self._transport.request(
                    "POST", "transaction", self._body(acks), repeatable=self._repeatable or bool(self._markers),
                    retry=lease_retry(self._transport, (ack.delivery.lease for ack in acks), commit=True),
                    untraced=(lambda: self._body(acks, untraced=True)) if traced else None)
                self._check(response, acks)
            if self.already_done:
                await settle(self._transport, self._acks)  # the rollback undid them too
        except QueengateError as error:
            error.transaction_ids = self._transaction_ids
            raise

    def _body(self, acks: list[Ack], *, untraced: bool = False) -> bytes:
        def encode(items: list[EncodedItem]) -> bytes:
            return encode_array(item.untraced() if untraced and item.untraced else item.body for item in items)

        # With pushes first, failedIndex means the same under both of the server's result orders.
        operations = [encode_object(type="push", items=encode(self._pushes))] if self._pushes else []
        if acks:  # encoded together, because each call of the encoder has a fixed cost
            listed = encode_value([{"type": "ack", **ack.members(), "consumerGroup": ack.delivery.fields["consumerGroup"]}
                                   for ack in acks])
            operations.append(listed[1:-1])
        return encode_object(operations=encode_array(operations), kv=encode_array(self._kv) if self._kv else None,
                             timers=encode(self._timers) if self._timers else None)

    def _check(self, response: Response, acks: list[Ack]) -> None:
        result = response.body
        reason, index = result.get("reason"), result.get("failedIndex", -1)
        marker_exists = reason == "kv_precondition" and index - len(self._pushes) - len(acks) in self._markers
        # Only an earlier attempt of this call can have stored an id or a marker value that we generated.
        own_marker = marker_exists and result.get("value") == self._marker_value.decode()
        own_push = (reason == "duplicate" and 0 <= index < len(self._pushes)
                    and self._pushes[index].transaction_id in self._generated_ids)
        if result["success"] or own_marker or own_push:
            for entry in result.get("results", ()):
                if entry.get("duplicate"):
                    self.skipped.append(SkippedPush(entry["queueName"], entry["transactionId"]))
                elif entry.get("status") == "duplicate":
                    self.skipped.append(SkippedPush(entry["queue"], entry["txn"]))
            for ack in acks:
                ack.delivery.lease.apply(ack)
        elif marker_exists:
            self.already_done = True
        elif result.get("code") == "invalid_lease":
            if len(leases := {ack.delivery.lease for ack in self._acks}) == 1:
                leases.pop().end(result.get("cancelledOffset"))
            raise response.error(LeaseLostError, result)
        else:
            text = result.get("error") or f"a key-value condition failed: {result.get('kvReason')}"
            raise response.error(TransactionError, {**result, "error": text}, reason)


class AsyncTransaction(TransactionBuilder):
    """Steps that take effect together or not at all. `async with` commits them unless its block raises."""

    async def commit(self) -> None:
        """Sends the steps. Raises TransactionError or LeaseLostError if the server rolls them back."""
        await self._commit()

    async def __aenter__(self) -> "AsyncTransaction":
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *exc_info: object) -> None:
        if kind is None and self._open:
            await self.commit()
        self._end()


class AsyncMessage(BaseMessage[T]):
    """A message delivered to the async client."""

    def __init__(self, delivery: Delivery, decode: Callable[[str], T], transport: Transport) -> None:
        super().__init__(delivery, decode)
        self._transport = transport

    def commit(self) -> AsyncTransaction:
        """Starts a transaction that includes this message's ack. Use it in `async with`."""
        return AsyncTransaction(self._transport, self._delivery)
