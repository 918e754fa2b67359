"""One operation for a route that takes a list of them, and applies all or none: a timer or a key-value call."""

import time
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Self

from ._codec import encode_array, encode_object
from ._errors import QueengateError
from ._retry import Retry
from ._shared_calls import SharedCall, send_shared
from ._transport import Transport
from ._write_order import Resource


@dataclass
class Operation(SharedCall[Any]):
    """Its result is its element of the response's `results`."""

    route: str
    target: Hashable
    name: Hashable
    body: bytes
    resource: Resource | None
    repeat_until: float
    """As in Transport.request: infinite if a repeat is always harmless, and 0 if it never is."""
    untraced: Callable[[], bytes] | None = None

    async def send(self, transport: Transport) -> Any:
        return await send_shared(transport, self)

    async def send_alone(self, transport: Transport, retry: Retry | None = None) -> Any:
        response = await transport.request("POST", self.route, _request_body([self]), retry=retry, repeatable=False,
                                           repeat_until=self.repeat_until, untraced=self.untraced)
        return response.body["results"][0]

    @classmethod
    async def send_together(cls, transport: Transport, calls: list[Self], retry: Retry) -> Sequence[Any]:
        try:
            response = await transport.request("POST", calls[0].route, _request_body(calls), retry=retry, repeatable=False)
        except QueengateError as error:
            return [error] * len(calls)
        return list(response.body["results"])

    def may_repeat(self) -> bool:
        return time.time() < self.repeat_until


def _request_body(operations: Sequence[Operation]) -> bytes:
    return encode_object(operations=encode_array(operation.body for operation in operations))
