"""The key-value store and locks."""

import functools
import math
import random
import uuid
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ._clock import now, sleep
from ._codec import encode_array, encode_object, encode_payload
from ._errors import Duration, LockError, seconds
from ._operations import Operation
from ._overwrites import Overwrite, write_newest
from ._transport import Response, Transport
from ._write_order import Extent, Resource, kv_resources


@dataclass(frozen=True)
class Entry:
    """A key and its value. `value` is None if the API key may not read values."""

    key: str
    value: Any
    version: int
    expires_at: datetime | None


@dataclass(frozen=True)
class WriteResult:
    """The result of a write; true if it was applied. Otherwise `value` and `version` are the current ones."""

    applied: bool
    value: Any
    version: int
    reason: str | None

    def __bool__(self) -> bool:
        return self.applied


def expiry(ttl: Duration | None) -> dict[str, object]:
    return {"forever": True} if ttl is None else {"ttlSeconds": math.ceil(seconds(ttl, "ttl"))}


class AsyncKV:
    """One namespace of the key-value store. A `ttl` is rounded up to seconds; None means forever."""

    def __init__(self, transport: Transport, namespace: str) -> None:
        self.namespace = namespace
        self._transport = transport

    async def get(self, key: str) -> Entry | None:
        """Returns the key's entry, or None if it is absent or expired."""
        row = await self._operation(True, op="get", key=key).send(self._transport)
        return self._entry(row) if row["found"] else None

    async def put(self, key: str, value: object, *, ttl: Duration | None, expect: int | None = None) -> WriteResult:
        """Writes a value. With `expect`, only if the key has that version; 0 means absent."""
        return await self._write(expect is None, op="put", key=key, expect=expect, **expiry(ttl),
                                 value=encode_payload(self._transport.codec, value))

    async def delete(self, key: str, *, expect: int | None = None) -> WriteResult:
        """Deletes a key. The result is false if it was absent or had another version than `expect`."""
        return await self._write(False, op="delete", key=key, expect=expect)

    async def incr(self, key: str, delta: float = 1, *, ttl: Duration | None, min: float | None = None,
                   max: float | None = None) -> WriteResult:
        """Adds to a number unless that would pass `min` or `max`. `ttl` applies only to a new key."""
        return await self._write(False, op="incr", key=key, delta=delta, min=min, max=max, **expiry(ttl))

    async def list(self, prefix: str = "") -> AsyncIterator[Entry]:
        """Yields the entries whose keys start with `prefix`, in byte order, fetching pages as needed."""
        after = None
        while True:
            body = encode_object(namespace=self.namespace, prefix=prefix or None, after=after)
            page = (await self._transport.request("POST", "resources/kv/list", body)).body
            for row in page["rows"]:
                yield self._entry(row)
            if not (after := page["nextAfter"]):
                return

    def _operation(self, repeatable: bool, **members: object) -> Operation:
        # Each kind has its own requests, because a limit or a cluster's state may block only some.
        # A request may write a key only once.
        op, members["ns"] = members["op"], self.namespace
        return Operation("kv", target=("kv", self.namespace, op), name=object() if op == "get" else members["key"],
                         body=encode_object(**members), resource=next(iter(kv_resources(members)), None),
                         repeat_until=math.inf if repeatable else 0)

    async def _write(self, repeatable: bool, **operation: Any) -> WriteResult:
        def replaced(newer: Any) -> Any:
            # No `expect` may match this version. Versions only rise, and 0 would mean an absent key.
            own = {**newer, "version": newer["version"] - 1 or 2**53 - 1}
            return {**own, "value": operation["value"].decode()} if "value" in own else own

        write = self._operation(repeatable, **operation)
        if write.resource and operation["op"] == "put" and operation.get("ttlSeconds") != 0:
            put = Overwrite(Extent(len(operation["value"])), functools.partial(write.send, self._transport), replaced)
            result = await write_newest(self._transport, write.resource, "put", put)
        else:
            async with self._transport.in_order([write.resource] if write.resource else []):
                result = await write.send(self._transport)
        return WriteResult(result["applied"], self._value(result), result["version"], result.get("reason"))

    def _value(self, row: Mapping[str, Any]) -> Any:
        return self._transport.codec.loads(row["value"]) if "value" in row else None

    def _entry(self, row: Mapping[str, Any]) -> Entry:
        expires = row["expiresAt"]
        return Entry(row["key"], self._value(row), row["version"], expires and datetime.fromisoformat(expires))


class AsyncLock:
    """A lock that expires after its TTL unless renewed. As a context manager it raises LockError if not acquired."""

    def __init__(self, transport: Transport, name: str, ttl: float, wait: float, permits: int) -> None:
        self.name = name
        self._transport = transport
        self._ttl = math.ceil(ttl)
        self._wait = wait
        self._permits = permits
        self._permit: dict[str, Any] | None = None
        # A release waits for these, because they change the token. They do not wait for each other, since one may hang.
        self._renewals: set[Resource] = set()

    @property
    def token(self) -> int:
        """The fencing token of the held lock. It rises with every acquisition and renewal."""
        return int(self._held()["token"])

    async def acquire(self) -> bool:
        """Takes the lock, trying for as long as its `wait` allows. Returns whether it succeeded."""
        owner = str(uuid.uuid4())  # lets the server recognise a repeated request
        deadline = now() + self._wait
        while True:
            result = (await self._run("acquire", owner=owner, ttlSeconds=self._ttl, limit=self._permits)).body
            if result["acquired"]:
                self._permit = result
                return True
            if (remaining := deadline - now()) <= 0:
                return False
            await sleep(min(random.uniform(0.25, 0.5), remaining))

    async def renew(self) -> None:
        """Restarts the TTL. Raises LockError if the lock has expired."""
        self._renewals.add(renewal := ("renewal", object()))
        try:
            async with self._transport.in_order([renewal]):
                response = await self._run("renew", ttlSeconds=self._ttl, **self._identity())
        finally:
            self._renewals.remove(renewal)
        if not response.body["renewed"]:
            raise self._lost()
        self._permit = response.body

    async def release(self) -> None:
        """Gives the lock up. Raises LockError if it had expired, because another owner may have held it since."""
        async with self._transport.in_order(list(self._renewals)):
            permit = self._permit
            response = await self._run("release", **self._identity())
        if self._permit is permit:
            self._permit = None
        if not response.body["released"] and not response.unsure:
            raise self._lost()

    async def __aenter__(self) -> "AsyncLock":
        if not await self.acquire():
            raise LockError(f"another owner holds the lock {self.name!r}", code="lock_held")
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.release()

    async def _run(self, op: str, **fields: object) -> Response:
        body = encode_object(operations=encode_array([encode_object(op=op, name=self.name, **fields)]))
        response = await self._transport.request("POST", "locks", body, lease_slot=op == "renew")
        response.body = response.body["results"][0]
        return response

    def _held(self) -> dict[str, Any]:
        if not self._permit:
            raise self._lost()
        return self._permit

    def _identity(self) -> dict[str, object]:
        return {name: self._held()[name] for name in ("owner", "slot", "token")}

    def _lost(self) -> LockError:
        return LockError(f"the lock {self.name!r} is not held", code="lock_lost")
