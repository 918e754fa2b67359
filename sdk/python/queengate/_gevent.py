"""The blocking client's event loop under gevent, where its thread is a greenlet on the application's own thread."""

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

_loops: dict[object, asyncio.AbstractEventLoop] = {}  # by the greenlet that runs them


def patched() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return bool(monkey and monkey.is_module_patched("threading"))


def halt_after_fork(pid: int) -> None:
    """Blocks forever unless this is the process `pid`. Unlike a thread, a greenlet survives a fork."""
    if os.getpid() != pid:
        threading.Event().wait()


def new_event_loop() -> asyncio.AbstractEventLoop:
    if not patched():
        return asyncio.new_event_loop()
    pid = os.getpid()
    selector: Any = selectors.DefaultSelector()
    select = selector.select

    def select_in_owner(timeout: float | None = None) -> Any:
        events = select(timeout)
        halt_after_fork(pid)  # a child must not read the parent's sockets
        return events

    selector.select = select_in_owner
    return asyncio.SelectorEventLoop(selector)


class _Tracer:
    """Tells asyncio at each greenlet switch whether a loop is running."""

    def __init__(self, previous: Any) -> None:
        self._previous = previous

    def __call__(self, event: str, greenlets: tuple[object, object]) -> None:
        origin, target = greenlets
        if origin in _loops or target in _loops:
            asyncio._set_running_loop(_loops.get(target))
        if self._previous:
            self._previous(event, greenlets)


@contextmanager
def hidden_from_other_greenlets(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """asyncio records a running loop per thread, so Django would take every greenlet for async code and refuse queries."""
    if not patched():
        yield
        return
    greenlet = sys.modules["greenlet"]
    if not isinstance(greenlet.gettrace(), _Tracer):
        greenlet.settrace(_Tracer(greenlet.gettrace()))
    current = greenlet.getcurrent()
    _loops[current] = loop
    try:
        yield
    finally:
        del _loops[current]
