"""Counts the finished members of a chord. Each counts once, however often it is delivered."""

from typing import NamedTuple

from .._kv import expiry
from ._store import Operation, Store, Value, put, values

_FINISHED = ""  # replaces the finisher's id
_REMEMBER_FINISHED = 3600


class Counters(NamedTuple):
    finished: int
    size: int | None  # None until the last member is sent, and after the body is called


class Chord:
    def __init__(self, store: Store, prefix: str, ttl: float | None) -> None:
        self._store = store
        self._prefix = prefix + "/"
        self._ttl = ttl

    def set_size(self, size: int) -> None:
        """Celery calls it before it sends the last member."""
        self._store.apply(dict(op="put", key=self._key("size"), value=size, **expiry(self._ttl)),
                          dict(op="delete", key=self._key("finisher")))  # of an earlier run with the same id

    def add_member(self, task_id: str) -> None:
        self._store.apply(*put(self._key(f"added/{task_id}"), "", self._ttl, expect=0, required=True), self._count(-1))

    def save_header(self, header: Value) -> None:
        self._store.write(self._key("header"), header, self._ttl)

    def header(self) -> Value | None:
        return self._store.join(self._key("header"), self._store.read(self._key("header")).head)

    def try_record(self, task_id: str, result: Value, *other_writes: Operation) -> Counters | None:
        """Stores a member's result and counts it. Writes nothing if it was counted before, or if any condition fails."""
        member = put(self._key(f"member/{task_id}"), result, self._ttl, expect=0, required=True)
        results = self._store.apply(*other_writes, *member, self._count(1), self._read_counters())
        return self._counters(results[-1]) if results else None

    def record(self, task_id: str, result: Value) -> Counters:
        """Stores a member's result and counts it, unless that was done before."""
        return self.try_record(task_id, result) or self._counters(self._store.apply(self._read_counters())[-1])

    def claim_body(self, task_id: str, counters: Counters) -> bool:
        """Returns whether this recorded member must call the body.

        If its worker dies before `finish`, its next delivery gets True again.
        """
        if counters.size is None or counters.finished < counters.size:
            return False
        finisher = self._key("finisher")
        claimed = self._store.apply(*put(finisher, task_id, self._ttl, expect=0, required=True))
        return bool(claimed or self._store.read(finisher).head == task_id)

    def results(self) -> list[Value | None]:
        return [self._store.join(key, head) for key, head in self._store.scan(self._key("member/"))]

    def finish(self) -> None:
        finisher = self._key("finisher")
        self._store.apply(*put(finisher, _FINISHED, _REMEMBER_FINISHED), dict(op="delete", key=self._key("size")))
        self._store.delete([key for key, _ in self._store.scan(self._prefix) if key != finisher])

    def _read_counters(self) -> Operation:
        return dict(op="getMany", keys=[self._key("count"), self._key("size")])

    def _counters(self, page: object) -> Counters:
        found = values(page)
        return Counters(found.get(self._key("count"), 0), found.get(self._key("size")))

    def _count(self, change: int) -> dict[str, object]:
        return dict(op="incr", key=self._key("count"), delta=change, **expiry(self._ttl))

    def _key(self, name: str) -> str:
        return self._prefix + name
