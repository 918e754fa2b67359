"""Results in the key-value store. A value above its limit is split into parts, which one request writes atomically."""

import base64
import json
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from kombu.exceptions import EncodeError

from .._kv import expiry
from ._client import Client

Operation = dict[str, Any]
Value = str | bytes

NAMESPACE = "celery-results"

_MAX_BYTES = 1 << 20
_PART_SIZE = 60_000  # a value of the store has up to 64 KiB
_MAX_OPERATIONS = 100  # in one request; within the burst of every built-in plan


def put(key: str, value: Value, ttl: float | None, **condition: object) -> list[Operation]:
    """Returns the operations that write a value. Its head is the text itself, or has `base64` and the number of `more` parts."""
    if isinstance(value, str) and len(json.dumps(value)) <= _PART_SIZE:
        return [dict(op="put", key=key, value=value, **expiry(ttl), **condition)]
    data = value.encode() if isinstance(value, str) else value
    if len(data) > _MAX_BYTES:
        raise EncodeError(f"the result has {len(data)} bytes, but Queengate stores at most {_MAX_BYTES}; "
                          "store it elsewhere and return its address")
    text = base64.b64encode(data).decode()
    parts = [text[start:start + _PART_SIZE] for start in range(_PART_SIZE, len(text), _PART_SIZE)]
    head = {"base64": text[:_PART_SIZE], "more": len(parts)}
    return [dict(op="put", key=key, value=head, **expiry(ttl), **condition),
            *(dict(op="put", key=name, value=part, **expiry(ttl)) for name, part in zip(part_keys(key, head), parts))]


def encode_operations(operations: Sequence[Operation]) -> bytes:
    return json.dumps({"operations": [{"ns": NAMESPACE, **operation} for operation in operations]}).encode()


def part_keys(key: str, head: object) -> list[str]:
    return [f"part/{key}/{number}" for number in range(head["more"] if isinstance(head, dict) else 0)]


class Store:
    """Its requests are repeated after a lost response, so each must be safe to repeat."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def apply(self, *operations: Operation) -> list[Any]:
        """Returns a result for each operation, or none if a required condition has failed."""
        response = self._client.run(self._client.transport.request, "POST", "kv", encode_operations(operations))
        return [] if response.body.get("reason") == "kv_precondition" else list(response.body["results"])

    def read(self, key: str) -> tuple[Any, int]:
        """Returns a key's head and version, or None and 0."""
        [row] = self.apply(dict(op="get", key=key))
        return (json.loads(row["value"]), row["version"]) if row["found"] else (None, 0)

    def heads(self, keys: Sequence[str]) -> dict[str, Any]:
        found: dict[str, Any] = {}
        while keys:
            [page] = self.apply(dict(op="getMany", keys=keys[:_MAX_OPERATIONS]))
            found.update(values(page))
            truncated = [key for key in keys[:_MAX_OPERATIONS] if key not in found and key not in page["missing"]]
            keys = [*truncated, *keys[_MAX_OPERATIONS:]]
        return found

    def scan(self, prefix: str) -> Iterator[tuple[str, Any]]:
        """Yields the keys with a prefix, and their heads."""
        position: Operation = {}
        while True:
            [page] = self.apply(dict(op="getPrefix", prefix=prefix, **position))
            yield from values(page).items()
            if not page.get("nextAfter"):
                return
            position = {"after": page["nextAfter"]}

    def join(self, key: str, head: Any) -> Value | None:
        """Returns the whole value of a head."""
        if head is None or isinstance(head, str):
            return head
        names = part_keys(key, head)
        found = self.heads([key, *names]) if names else {key: head}
        if found.get(key) != head:  # it has been overwritten meanwhile
            return self.join(key, found.get(key))
        if len(found) <= len(names):
            return None
        return base64.b64decode(head["base64"] + "".join(found[name] for name in names))

    def write(self, key: str, value: Value, ttl: float | None, keep: Callable[[Value], bool] = lambda _: False) -> None:
        """Writes a value, unless `keep` accepts the current one. A new key takes one request."""
        head, version = None, 0
        while True:
            writes = put(key, value, ttl, expect=version, required=True)
            unused = part_keys(key, head)[len(writes) - 1:]
            if self.apply(*writes, *(dict(op="delete", key=name) for name in unused)):
                return
            head, version = self.read(key)
            if (current := self.join(key, head)) and keep(current):
                return

    def delete(self, keys: Sequence[str]) -> None:
        for start in range(0, len(keys), _MAX_OPERATIONS):
            rows = self.apply(*(dict(op="delete", key=key) for key in keys[start:start + _MAX_OPERATIONS]))
            self.delete([name for row in rows if row["applied"] for name in part_keys(row["key"], json.loads(row["value"]))])


def values(page: Any) -> dict[str, Any]:
    """Returns the heads in the result of getMany or getPrefix."""
    return {row["key"]: json.loads(row["value"]) for row in page["rows"]}
