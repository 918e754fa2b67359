"""Waits for results without using up the plan's rate of key-value reads."""

import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator

from celery.exceptions import TimeoutError

from .._clock import now

_MISSES_PER_SECOND = 50  # half of what the smallest built-in plan may read
_MIN_WINDOW, _MAX_WINDOW = 10, 100
_CALLBACK_SHARE = 0.05  # of the time; for a chain, Celery's on_interval reads each unfinished parent in a request of its own
_MIN_PAUSE = 0.001


def first_pause(last_wait: float) -> float:
    """Returns the first pause for a single result. It is short only after a short wait, so slow tasks cost no further reads."""
    return min(max(last_wait / 4, _MIN_PAUSE), 1 / _MISSES_PER_SECOND)


def windows(task_ids: Iterable[str], is_ready: Callable[[str], bool], timeout: float | None, interval: float,
            on_interval: Callable[[], object] | None, callback_reads: int = 0,
            pause_per_miss: float = 1 / _MISSES_PER_SECOND) -> Iterator[list[str]]:
    """Yields the ids to read next, until all are ready. Pauses start short, and grow to `interval` while nothing finishes.

    `callback_reads` is the number of results that `on_interval` reads. Celery has just read them itself.
    """
    pending = deque(task_ids)
    deadline = now() + (math.inf if timeout is None else timeout)
    callback_pause = callback_reads / _MISSES_PER_SECOND
    size, backoff, callback_due = _MIN_WINDOW, 0.0, now() + callback_pause
    while pending:
        window = [pending.popleft() for _ in range(min(size, len(pending)))]
        yield window
        if not (missed := [task_id for task_id in window if not is_ready(task_id)]):
            size, backoff = min(2 * size, _MAX_WINDOW), 0
            continue
        pending.extend(missed)
        if on_interval and (began := now()) >= callback_due:
            on_interval()
            callback_due = began + max((now() - began) / _CALLBACK_SHARE, callback_pause)
        if (left := deadline - now()) <= 0:
            raise TimeoutError("The operation timed out.")
        pause = max(len(missed) * pause_per_miss, backoff if missed == window else 0)
        time.sleep(min(pause, left))
        size, backoff = _MIN_WINDOW, min(1.5 * pause, interval)
