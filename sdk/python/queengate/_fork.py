"""Lets a client that was used before a fork start afresh in the child."""

import os
import threading
import weakref
from typing import Protocol


class _Resettable(Protocol):
    def _after_fork(self) -> None: ...


_objects: "weakref.WeakSet[_Resettable]" = weakref.WeakSet()
_pid = os.getpid()  # of the process that their state belongs to
_locks: "dict[int, threading.RLock]" = {}  # by process, because a child may inherit a lock that is taken

inherited: list[object] = []
"""Event loops and connections of the parent. Finalizing them in the child would break them in the parent too."""


def reset_after_fork(instance: _Resettable) -> None:
    """Calls `instance._after_fork` in every child process, before that uses the SDK."""
    detect_fork()
    _objects.add(instance)


def detect_fork() -> None:
    """Resets all objects if this is a new process. Every call must pass here, because uWSGI runs no fork hooks."""
    global _pid
    if (pid := os.getpid()) == _pid:
        return
    with _locks.setdefault(pid, threading.RLock()):
        if pid != _pid:
            for instance in list(_objects):
                instance._after_fork()
            _pid = pid


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=detect_fork)
