"""Creates and checks the queues of the Celery and Django integrations."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from ._delivery import BaseMessage
from ._errors import NotFoundError, PermissionDeniedError, UnavailableError
from ._queue import AsyncQueue
from ._retry import ONLY_429
from ._settings import inactive_periods
from ._transport import path

_RETAIN_COMPLETED = 3600


class TaskQueues:
    """Remembers which queues a client has checked. An existing queue is never changed, because its settings are its owner's."""

    def __init__(self, max_deliveries: int | None = None) -> None:
        self._max_deliveries = max_deliveries
        self._checked: set[str] = set()
        self._reported: set[str] = set()

    async def ensure(self, queue: AsyncQueue[Any]) -> None:
        """Creates an unordered queue if it is missing. Call it before each push and before consuming."""
        await self.ensure_with(queue, "unordered", lambda: queue.configure(
            unordered=True, retain_completed=_RETAIN_COMPLETED, max_deliveries=self._max_deliveries), _must_be_unordered)

    async def ensure_with(self, queue: AsyncQueue[Any], option: str, create: Callable[[], Awaitable[object]],
                          advice: Callable[[str], str]) -> None:
        """Calls `create` if the queue is missing. Logs `advice` if that is refused, or if the queue lacks `option`."""
        if queue.name in self._checked:
            return
        transport, target = queue._transport, path("resources", "queues", queue.name, limit=1)
        # An outage must not hold up a push, which the server can buffer. The next call checks again.
        with suppress(UnavailableError):
            try:
                response = await transport.request("GET", target, retry=transport.retry(ONLY_429))
                options = response.body["options"]
                if not options.get(option) or option in inactive_periods(options):
                    self._report(queue, advice(queue.name))
            except NotFoundError:
                try:
                    await create()
                except PermissionDeniedError as error:
                    self._report(queue, f"{advice(queue.name)} (cannot configure it: {error.message})")
            except PermissionDeniedError:
                pass  # the key may not read settings; workers still have check_delivery
            self._checked.add(queue.name)

    def check_delivery(self, queue: AsyncQueue[Any], message: BaseMessage[Any]) -> None:
        """Logs once that a message came from an ordered queue. This works with any key."""
        if not message._delivery.fields.get("unordered"):
            self._report(queue, _must_be_unordered(queue.name))

    def _report(self, queue: AsyncQueue[Any], text: str) -> None:
        if queue.name not in self._reported:
            self._reported.add(queue.name)
            queue._transport.log.warning("%s", text)


def _must_be_unordered(name: str) -> str:
    return (f"queue {name!r} must be unordered, or it runs one task at a time; with an admin key, run: "
            f"queenctl queues configure {name} --unordered --completed-retention 1h")
