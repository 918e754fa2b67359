"""Stores the records of tasks in the key-value store."""

import json
import re
import time
from contextlib import suppress
from datetime import datetime

from .._blocking import Queengate
from .._codec import JSON, encode_payload
from .._errors import QueengateError
from .._kv import expiry
from ._record import Record

NAMESPACE = "django-tasks"
_ID = re.compile(r"[0-9a-f-]{36}")

# An unfinished task's record must outlast a backlog. It must also expire, because nothing deletes that of a cancelled job.
_UNFINISHED_TTL = 7 * 24 * 3600
_MAX_TTL = 2**31 - 1  # the server's limit


class Results:
    """With a `ttl` of 0, it stores nothing and sends no requests."""

    def __init__(self, client: Queengate, ttl: float) -> None:
        self._kv = client.kv(NAMESPACE)
        self._ttl = ttl

    def load(self, task_id: str) -> tuple[Record | None, int | None]:
        """Returns a record and the version that its next write should expect."""
        if not (self._ttl and _ID.fullmatch(task_id)):
            return None, None
        entry = self._kv.get(task_id)
        return (Record.from_json(entry.value), entry.version) if entry else (None, 0)

    def save(self, record: Record, *, expect: int | None = None) -> int | None:
        """Returns the entry's new version, or None if it has another one than `expect` and was left alone."""
        if not self._ttl:
            return 0
        value = encode_payload(JSON, record.entry())
        # Unlike KV.put, this repeats a conditional write. A record has timestamps, so an equal one is from the first attempt.
        result = self._kv._run(self._kv._async._write, True, op="put", key=record.id, value=value, expect=expect,
                               **expiry(min(self._ttl_of(record), _MAX_TTL)))
        return result.version if result.applied or result.value == json.loads(value) else None

    def discard(self, task_id: str) -> None:
        if self._ttl:
            with suppress(QueengateError):  # the entry expires anyway
                self._kv.delete(task_id)

    def check_access(self) -> None:
        """Raises what a write would raise."""
        if self._ttl:
            self._kv.put("access-check", True, ttl=1)

    def _ttl_of(self, record: Record) -> float:
        if record.finished_at:
            return self._ttl
        delay = datetime.fromisoformat(record.run_after).timestamp() - time.time() if record.run_after else 0
        return max(delay, 0) + max(self._ttl, _UNFINISHED_TTL)
