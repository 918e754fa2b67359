"""Controls the fault proxy of task_faults_test.go from the tests of Celery and Django."""

import json
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen


def _call(action: str, **query: str) -> bytes:
    with urlopen(f"{os.environ['FAULT_URL']}/{action}?{urlencode(query)}", timeout=120) as response:
        return bytes(response.read())


@contextmanager
def fault(kind: str, pattern: str, method: str = "POST") -> Iterator[Callable[[], object]]:
    """Disturbs requests whose URI and body match a pattern. Yields a function that waits until that has happened.

    These kinds affect the first such request:
      lost     It takes effect, and gets no response.
      late     It gets no response, and reaches the server at the end of the block.
      429      It is refused.
      newer    Like lost, and its repeat waits for the end of the block.

    These affect all of them:
      mute     Like lost.
      limited  Like 429.
      slow     Their responses are 100 ms late.
      cut      They get no response, and never reach the server.
      hold     They wait for the end of the block.
    """
    _call("begin", kind=kind, pattern=pattern, method=method)
    try:
        yield lambda: _call("await")
    finally:
        _call("end")


def requests(path: str) -> list[Any]:
    """Returns the bodies of the requests so far whose path starts with /api/v1 and `path`."""
    return [json.loads(line) for line in _call("requests", path=path).splitlines()]
