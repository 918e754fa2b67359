"""Recurring schedules."""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from ._codec import encode_object, encode_payload
from ._errors import QueengateError
from ._transport import Transport, path


@dataclass(frozen=True)
class ScheduleResult:
    """The latest attempt to push a tick. `code` and `error` say why it was not pushed."""

    tick: datetime
    status: Literal["pushed", "retrying", "skipped"]
    code: str | None
    error: str | None


@dataclass(frozen=True)
class Schedule:
    """A recurring schedule. `next_times` is empty while it is paused. Only `get` sets `data`, if the key may read it."""

    name: str
    queue: str
    partition: str
    cron: str
    timezone: str
    paused: bool
    next_times: tuple[datetime, ...]
    last_result: ScheduleResult | None
    data: Any = None


class AsyncSchedules:
    """Schedules push a message at each tick of a cron expression. Changing them needs the scope `admin`."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def put(self, name: str, data: object, *, queue: str, cron: str, timezone: str = "UTC",
                  partition: str | None = None, paused: bool | None = None) -> Schedule:
        """Creates or replaces a schedule. Repeating it neither skips nor repeats a tick, so call it at every start.

        `cron` has five fields, and `timezone` is an IANA name. Without `paused`, an existing schedule keeps its state.
        """
        body = encode_object(queue=queue, partition=partition, cron=cron, timezone=timezone, paused=paused,
                             payload=encode_payload(self._transport.codec, data))
        async with self._transport.in_order([("schedule", name)]):
            return await self._request("PUT", path("schedules", name), body)

    async def get(self, name: str) -> Schedule | None:
        """Returns a schedule with its payload, or None."""
        try:
            return await self._request("GET", path("schedules", name))
        except QueengateError as error:
            if error.code == "not_found":
                return None
            raise

    async def list(self) -> AsyncIterator[Schedule]:
        """Yields the schedules in the order of their names, fetching pages as needed."""
        after = None
        while True:
            page = (await self._transport.request("GET", path("schedules", after=after))).body
            for row in page["schedules"]:
                yield self._schedule(row)
            if (after := page["nextAfter"]) is None:
                return

    async def pause(self, name: str) -> Schedule:
        """Stops the ticks until `resume`."""
        async with self._transport.in_order([("schedule", name)]):
            return await self._request("POST", path("schedules", name, "pause"))

    async def resume(self, name: str) -> Schedule:
        """Continues a paused schedule with its next tick."""
        async with self._transport.in_order([("schedule", name)]):
            return await self._request("POST", path("schedules", name, "resume"))

    async def run(self, name: str) -> str:
        """Pushes the schedule's message now, even if it is paused, and returns its transaction id.

        The plan limits that like any push. It is not retried after an unknown outcome.
        """
        async with self._transport.in_order([("schedule", name)]):
            response = await self._transport.request("POST", path("schedules", name, "run"), repeatable=False)
        return str(response.body["transactionId"])

    async def delete(self, name: str) -> bool:
        """Deletes a schedule. Returns False if it did not exist."""
        async with self._transport.in_order([("schedule", name)]):
            return bool((await self._transport.request("DELETE", path("schedules", name), repeatable=False)).body["deleted"])

    async def _request(self, method: str, target: str, body: bytes | None = None) -> Schedule:
        return self._schedule((await self._transport.request(method, target, body)).body)

    def _schedule(self, row: Mapping[str, Any]) -> Schedule:
        last = row["lastResult"]
        result = last and ScheduleResult(datetime.fromisoformat(last["tick"]), last["status"],
                                         last.get("code"), last.get("error"))
        return Schedule(row["name"], row["queue"], row["partition"], row["cron"], row["timezone"], row["paused"],
                        tuple(map(datetime.fromisoformat, row["nextTimes"])), result,
                        self._transport.codec.loads(row["data"]) if "data" in row else None)
