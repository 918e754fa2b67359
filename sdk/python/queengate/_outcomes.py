"""Keeps a finished Celery or Django task from running again on the same worker because its ack was lost or late."""

from collections import OrderedDict
from typing import Any

from ._delivery import BaseMessage
from ._errors import Reject

_MAX_TASKS = 10_000
_MAX_ERROR_CHARS = 1000


class Outcomes:
    """The latest rejections and unconfirmed completions. Any thread may use it."""

    def __init__(self) -> None:
        self._errors: OrderedDict[str, str] = OrderedDict()  # by message id; empty for a completion

    def remember(self, message: BaseMessage[Any], rejection: Reject | None = None) -> None:
        self._errors[message.id] = str(rejection)[:_MAX_ERROR_CHARS] if rejection else ""
        if len(self._errors) > _MAX_TASKS:
            self._errors.popitem(last=False)
        lease = message._delivery.lease
        lease.on_close(lambda: lease.acked and self._errors.pop(message.id, ""))

    def repeat(self, message: BaseMessage[Any]) -> bool:
        """Returns True for the redelivery of a completed task, and raises Reject for that of a rejected one."""
        error = self._errors.pop(message.id, None)
        if error is None or message.delivery_attempt == 1:  # a seek starts the attempts again, and must run the task
            return False
        self.remember(message, rejection := Reject(error) if error else None)
        if rejection:
            raise rejection
        return True
