"""Messages for the unit test of a handler. Their transactions are real ones that record their steps and send nothing."""

import functools
import inspect
import json
from collections.abc import Callable
from datetime import datetime, timezone
from typing import Any, TypedDict, TypeVar, Unpack

from .._blocking import Message, Queengate, Transaction
from .._codec import JSON, Codec, encode_payload
from .._delivery import BaseMessage
from .._errors import invalid
from .._lease import Delivery, Lease
from .._push import new_id
from .._transaction import AsyncMessage, AsyncTransaction, TransactionBuilder

T = TypeVar("T")


class Fields(TypedDict, total=False):
    id: str
    transaction_id: str
    queue: str
    partition: str
    offset: int
    headers: dict[str, str]
    created_at: datetime
    delivery_attempt: int
    failures: int
    last_attempt: bool
    job_cancelled: bool


class _RecordingMessage(BaseMessage[T]):
    __test__ = False  # pytest would collect it by its name

    committed: bool = False
    """Whether the handler has committed a transaction of this message."""
    writes: list[dict[str, Any]]
    """What that commit would write, in order: each step's name as "op", and its arguments. Payloads are in their JSON form."""

    def _set(self, data: T, fields: Fields) -> None:
        if unknown := fields.keys() - Fields.__annotations__.keys():
            raise TypeError(f"a message has no field {min(unknown)!r}")
        vars(self).update(fields, data=data, writes=[])

    @property
    def job_cancelled(self) -> bool:
        return bool(vars(self).get("job_cancelled"))


def _recorded(step: Callable[..., Any]) -> Any:
    @functools.wraps(step)
    def record(self: "_Recorder", *args: Any, **kwargs: Any) -> "_Recorder":
        step(self, *args, **kwargs)
        call = inspect.signature(step).bind(self, *args, **kwargs)
        write = {"op": step.__name__, **call.arguments}
        del write["self"]
        if "data" in write:
            write["data"] = json.loads(self._encode(write["queue"], write["data"])[1])
        if "value" in write:
            write["value"] = json.loads(encode_payload(self._transport.codec, write["value"]))
        if "queue" in write and not isinstance(write["queue"], str):
            write["queue"] = write["queue"].name
        if step is TransactionBuilder.incr:
            write.setdefault("delta", call.signature.parameters["delta"].default)
        self._writes.append(write)
        return self

    return record


class _Recorder(TransactionBuilder):
    _message: _RecordingMessage[Any]
    _writes: list[dict[str, Any]]

    push = _recorded(TransactionBuilder.push)
    schedule = _recorded(TransactionBuilder.schedule)
    cancel_timer = _recorded(TransactionBuilder.cancel_timer)
    once = _recorded(TransactionBuilder.once)
    put = _recorded(TransactionBuilder.put)
    incr = _recorded(TransactionBuilder.incr)
    delete = _recorded(TransactionBuilder.delete)
    guard = _recorded(TransactionBuilder.guard)
    ack = _recorded(TransactionBuilder.ack)

    async def _send(self) -> None:
        if self._message.committed:
            raise invalid("the message is already acknowledged")
        self._message.committed = True
        self._message.writes += self._writes


class _Transaction(_Recorder, Transaction):
    pass


class _AsyncTransaction(_Recorder, AsyncTransaction):
    pass


class TestMessage(_RecordingMessage[T], Message[T]):
    """A message of the blocking client, whose `commit` only records."""

    def commit(self) -> Transaction:
        transaction = _Transaction(self._runtime, self._delivery)
        transaction._message, transaction._writes = self, []
        return transaction


class AsyncTestMessage(_RecordingMessage[T], AsyncMessage[T]):
    """A message of the async client, whose `commit` only records."""

    def commit(self) -> AsyncTransaction:
        transaction = _AsyncTransaction(self._transport, self._delivery)
        transaction._message, transaction._writes = self, []
        return transaction


def _first_delivery() -> Delivery:
    fields = {"id": new_id(), "transactionId": new_id(), "queue": "test", "partition": "Default", "offset": 0,
              "createdAt": datetime.now(timezone.utc).isoformat(), "deliveryAttempt": 1}
    return Delivery(Lease([fields], 0, None), 0)


def _unused_client(codec: Codec) -> Queengate:
    return Queengate("http://test.invalid", codec=codec, tracing=False)


def test_message(data: T, *, codec: Codec = JSON, **fields: Unpack[Fields]) -> TestMessage[T]:
    """Returns a message for the unit test of a handler: a first delivery, unless `fields` say otherwise.

    Its `commit` needs no server, and only records. Conditions such as `once` and `expect` are not evaluated.
    Pass `codec` if your client has one.
    """
    message: TestMessage[T] = TestMessage(_first_delivery(), json.loads, _unused_client(codec)._runtime)
    message._set(data, fields)
    return message


def async_test_message(data: T, *, codec: Codec = JSON, **fields: Unpack[Fields]) -> AsyncTestMessage[T]:
    """Like `test_message`, for a handler of the async client."""
    message: AsyncTestMessage[T] = AsyncTestMessage(_first_delivery(), json.loads, _unused_client(codec)._async._transport)
    message._set(data, fields)
    return message


vars(test_message)["__test__"] = False  # pytest would collect it by its name
