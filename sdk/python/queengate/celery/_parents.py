"""Before and while it waits for a result, Celery checks whether a parent has failed. A chord's parents are all its members."""

import functools
from typing import Any

from celery.result import AsyncResult, ResultSet


def count_unread(result: Any) -> int:
    """Returns how many results one such check reads."""
    members = (member for parent in result._parents() for member in getattr(parent, "results", [parent]))
    return sum(getattr(member, "_cache", None) is None for member in members)


def batch_failure_checks(backend_class: type) -> None:
    """Lets the check of a group read its members together. Without this hook, each takes a request."""
    check_each = ResultSet.maybe_throw

    @functools.wraps(check_each)
    def maybe_throw(self: Any, callback: Any = None, propagate: bool = True) -> None:
        unread = [member for member in self.results if isinstance(member, AsyncResult) and member._cache is None]
        if callback or not unread or not isinstance(unread[0].backend, backend_class):
            check_each(self, callback, propagate)
            return
        unfinished = _read_together([member for member in unread if member.backend is unread[0].backend])
        for member in self.results:
            if id(member) not in unfinished:
                member.maybe_throw(propagate=propagate)

    ResultSet.maybe_throw = maybe_throw


def _read_together(members: list[Any]) -> set[int]:
    """Gives the finished members their results, and returns the object ids of the others."""
    backend = members[0].backend
    backend._ensure_not_eager()
    for member, value in zip(members, backend.mget(backend.get_key_for_task(member.id) for member in members)):
        if value is not None:
            member._maybe_set_cache(backend.decode_result(value))
    return {id(member) for member in members if member._cache is None}
