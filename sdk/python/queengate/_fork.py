"""Lets a client that was used before a fork start afresh in the child."""

import os
import weakref
from typing import Protocol


class _Resettable(Protocol):
    def _after_fork(self) -> None: ...


_objects: "weakref.WeakSet[_Resettable]" = weakref.WeakSet()

inherited: list[object] = []
"""Event loops and connections of the parent. Finalizing them in the child would break them in the parent too."""


def reset_after_fork(instance: _Resettable) -> None:
    """Calls `instance._after_fork` in every child process, while that has only one thread."""
    _objects.add(instance)


def _reset_all() -> None:
    for instance in list(_objects):
        instance._after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_all)
