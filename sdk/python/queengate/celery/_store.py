"""Results in the key-value store. A value above its limit is split into parts, which one request writes atomically."""

import base64
import json
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from kombu.exceptions import EncodeError

from .._kv import expiry
from ._client import Client

Operation = dict[str, Any]
Value = str | bytes

NAMESPACE = "celery-results"

_MAX_BYTES = 1 << 20
_PART_SIZE = 60_000  # a value of the store has up to 64 KiB
_MAX_OPERATIONS = 100  # in one request; within the burst of every built-in plan
_MAX_VERSIONS = 10_000  # that a store remembers


class Entry(NamedTuple):
    head: Any = None
    version: int = 0
    written_at: float = 0  # by the server's clock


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


def _deletes(keys: Sequence[str]) -> list[Operation]:
    return [dict(op="delete", key=key) for key in keys]


class Store:
    """Its requests are repeated after a lost response, so each must be safe to repeat."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._versions: OrderedDict[str, Entry] = OrderedDict()  # of interim values; a head has only `more`

    def apply(self, *operations: Operation) -> list[Any]:
        """Returns a result for each operation, or none if a required condition has failed."""
        response = self._client.run(self._client.transport.request, "POST", "kv", encode_operations(operations))
        return [] if response.body.get("reason") == "kv_precondition" else list(response.body["results"])

    def read(self, key: str) -> Entry:
        [row] = self.apply(dict(op="get", key=key))
        if not row["found"]:
            return Entry()
        return Entry(json.loads(row["value"]), row["version"], datetime.fromisoformat(row["updatedAt"]).timestamp())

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

    def write(self, key: str, value: Value, ttl: float | None, keep: Callable[[Value], bool] = lambda _: False,
              interim: bool = False) -> None:
        """Writes a value, unless `keep` accepts the current one. That takes one request for a new key or after an interim value.

        An `interim` value also yields to one that was written during the call: a delayed RETRY must not hide the retry's FAILURE.
        """
        began, entry = time.time(), self._versions.pop(key, Entry())
        while True:
            writes = put(key, value, ttl, expect=entry.version, required=True)
            if results := self.apply(*writes, *_deletes(part_keys(key, entry.head)[len(writes) - 1:])):
                break
            entry = self.read(key)
            if interim and began < entry.written_at < time.time() or (current := self.join(key, entry.head)) and keep(current):
                return
        if interim:
            self._versions[key] = Entry({"more": len(writes) - 1}, results[0]["version"])
            if len(self._versions) > _MAX_VERSIONS:
                self._versions.popitem(last=False)

    def has_interim(self, key: str) -> bool:
        """Whether this store's last write to the key was an interim value."""
        return key in self._versions

    def forget(self, key: str) -> None:
        """Deletes the current value. A repeated or late request leaves a newer one alone."""
        if (entry := self.read(key)).version:
            self.apply(dict(op="delete", key=key, expect=entry.version, required=True), *_deletes(part_keys(key, entry.head)))

    def delete(self, keys: Sequence[str]) -> None:
        for start in range(0, len(keys), _MAX_OPERATIONS):
            rows = self.apply(*_deletes(keys[start:start + _MAX_OPERATIONS]))
            self.delete([name for row in rows if row["applied"] for name in part_keys(row["key"], json.loads(row["value"]))])


def values(page: Any) -> dict[str, Any]:
    """Returns the heads in the result of getMany or getPrefix."""
    return {row["key"]: json.loads(row["value"]) for row in page["rows"]}
