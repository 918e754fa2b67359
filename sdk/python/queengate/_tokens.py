"""Calls the application's key function, and renews a token that the server has refused.

The function may return another token for each caller. It therefore always runs with the caller's context variables, and
calls share a request only if they got the same token.
"""

import asyncio
import inspect
import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from contextvars import Context, ContextVar, Token, copy_context
from dataclasses import dataclass, field
from typing import Any

from ._clock import limit_if_suspended, now, sleep, time_limit
from ._errors import QueengateError, UnavailableError
from ._threads import OffLoop

KeyFunction = Callable[[], str | Awaitable[str]]
AsyncKey = str | KeyFunction
AsyncRefusalHook = Callable[[str], object]

_QUIET_SECONDS = 10  # for which a refused token, and a replacement that has never worked, cause no further call of the hook
_PATIENCE_SECONDS = 30  # for which a consumer's request outlasts 401. A gateway needs up to 10 to learn a new signing key
_PROBE_SECONDS = 3  # how often one of a client's refused requests is sent again
_FIRST_WAIT_SECONDS = 1.0
_REUSE_SECONDS = 0.1


@dataclass(slots=True)
class HeldToken:
    """A result of the key function that was obtained before the request. Within `with`, the first attempt uses it."""

    source: "TokenSource"
    token: str = ""
    failure: Exception | None = None
    callers: Sequence[Context] = ()
    """Those for whom the request is sent, unless it runs in the task of its only caller."""
    used: bool = False
    _previous: "Token[HeldToken | None]" = field(init=False)

    def __enter__(self) -> None:
        self._previous = _held.set(self)

    def __exit__(self, *exc_info: object) -> None:
        _held.reset(self._previous)


_held: ContextVar[HeldToken | None] = ContextVar("queengate_held_token", default=None)


@dataclass
class _Renewal:
    """The replacement of one refused token."""

    began: float
    done: asyncio.Event = field(default_factory=asyncio.Event)
    reported: bool = False


async def _call(function: Callable[..., Any], *args: str) -> Any:
    result = function(*args)
    return await result if inspect.isawaitable(result) else result


class TokenSource:
    def __init__(self, get: KeyFunction, on_refused: AsyncRefusalHook | None, timeout: float) -> None:
        self._get = get
        self._on_refused = on_refused
        self._timeout = timeout
        self._renewals: dict[tuple[asyncio.AbstractEventLoop, str], _Renewal] = {}  # by refused token
        self._untried: dict[str, float] = {}  # when each replacement was obtained, until it has worked
        self._refused_at = -math.inf  # when a consumer's request was last refused
        self._probed_at = -math.inf  # when one was last sent again for all that wait

    def can_identify_caller(self) -> bool:
        """False if the function runs on a pooled thread, as Celery's does, and the caller has no context variables.

        Such callers look alike to it, so one call per request serves them all, and saves a switch of threads for each.
        """
        return not isinstance(self._get, OffLoop) or len(copy_context()) > 0

    async def hold(self) -> HeldToken:
        """Calls the key function ahead of a request. It does not raise, but the result may be a failure."""
        try:
            token: Any = self._get()
            if not isinstance(token, str) and inspect.isawaitable(token):
                token = await limit_if_suspended(token, self._timeout)
        except Exception as error:
            return HeldToken(self, failure=error)
        return HeldToken(self, token)

    def _own_held(self) -> HeldToken | None:
        held = _held.get()
        return held if held and held.source is self else None

    async def current(self) -> str:
        """Returns the token for an attempt. A shared request changes its token only if all its callers get the same new one."""
        held = self._own_held()
        if held and not held.used:
            held.used = True
            if held.failure:
                raise held.failure
            return held.token
        if not (held and held.callers):
            token: str = await _call(self._get)
            if held:
                held.token = token
            return token
        tokens = {await asyncio.create_task(_call(self._get), context=caller) for caller in held.callers}
        if len(tokens) == 1:
            held.token = tokens.pop()
        return held.token

    async def renew(self, refused: str) -> str:
        """Returns the token to use instead of a refused one.

        The first request that asks reports the refusal and calls the key function. The others wait for that, so they find
        the new token in the function's cache.
        """
        self._forget_old()
        key = asyncio.get_running_loop(), refused
        if renewal := self._renewals.get(key):
            await renewal.done.wait()
            if not renewal.reported:
                raise RuntimeError("on_token_refused failed for another request")
            token = await self.current()
        elif refused in self._untried:  # the provider's next token would be refused too
            token = await self.current()
        else:
            renewal = self._renewals[key] = _Renewal(now())
            try:
                await self._report(refused)
                renewal.reported = True
                token = await self.current()
            finally:
                renewal.done.set()
                if not renewal.reported:
                    self._renewals.pop(key, None)
        if token != refused:
            self._untried[token] = now()
        return token

    async def _report(self, refused: str) -> None:
        if self._on_refused:
            held = self._own_held()
            report = _call(self._on_refused, refused)
            await (asyncio.create_task(report, context=held.callers[0]) if held and held.callers else report)

    def _forget_old(self) -> None:
        # It iterates over copies, because the loops of other threads may change these.
        oldest = now() - _QUIET_SECONDS
        for key, renewal in self._renewals.copy().items():
            if renewal.began <= oldest:
                self._renewals.pop(key, None)
        for token, obtained in self._untried.copy().items():
            if obtained <= oldest:
                self._untried.pop(token, None)

    def accepted(self, token: str) -> None:
        """Records that a request with this token has succeeded."""
        self._untried.pop(token, None)

    def note_refusal(self) -> bool:
        """Records a 401 that a consumer's request will wait out, and returns whether it is the first for a while."""
        first = now() - self._refused_at >= _PATIENCE_SECONDS
        self._refused_at = now()
        return first

    def until_retry(self) -> float:
        """Returns how long a refused request must still wait.

        One request probes for all, and the others follow unless it is refused. They cannot wait for its success, because an
        accepted poll may stay open.
        """
        left = self._probed_at + _PROBE_SECONDS - now()
        if left <= 0 and self._refused_at >= self._probed_at:
            self._probed_at = now()
        return left


class RecentToken:
    """Lets a busy consumer's requests reuse a token briefly, because calling a blocking key function switches threads twice."""

    def __init__(self, source: TokenSource) -> None:
        self._source = source
        self._first = HeldToken(source)  # of the request that last called the key function
        self._until = 0.0

    def for_request(self) -> HeldToken:
        if self._first.token and now() < self._until:
            return HeldToken(self._source, self._first.token)
        self._first = HeldToken(self._source, used=True)
        self._until = now() + _REUSE_SECONDS
        return self._first


class Credential:
    """The key or token of one call, across its attempts."""

    def __init__(self, key: str | None, source: TokenSource | None) -> None:
        self._source = source
        self._value = key or ""  # of the last attempt
        self._refusal: QueengateError | None = None  # a 401, until the token has been replaced
        self._renewed = False
        self._give_up_at = math.inf  # set by the first 401 that is waited out

    async def next(self, timeout: float) -> str:
        """Returns the value for an attempt. Raises the last attempt's 401 if the key function has no other token."""
        if not self._source:
            return self._value
        refusal = self._refusal
        try:
            async with time_limit(timeout):
                token = await (self._source.renew(self._value) if refusal else self._source.current())
        except Exception as error:
            raise UnavailableError(f"the key function failed: {error!r}", code="connection_failed") from error
        self._refusal, self._renewed = None, refusal is not None
        if refusal and token == self._value:
            raise refusal
        self._value = token
        return token

    def should_renew(self, error: QueengateError) -> bool:
        """Takes the failure of an attempt, and reports whether the next one should follow at once with a new token."""
        if not self._source or error.status != 401 or self._renewed:
            return False
        self._refusal = error
        return True

    async def wait_out_refusal(self, error: QueengateError, log: logging.Logger) -> bool:
        """Takes the failure of a consumer's request. If that is a 401 that may pass, it waits and returns True."""
        if not self._source or error.status != 401 or str(self._value).startswith("qk_") or now() >= self._give_up_at:
            return False
        self._give_up_at = min(self._give_up_at, now() + _PATIENCE_SECONDS)
        if self._source.note_refusal():
            log.warning("the token was refused; will retry for %d seconds: %s", _PATIENCE_SECONDS, error)
        pause = _FIRST_WAIT_SECONDS
        while pause > 0:
            await sleep(pause)
            pause = min(self._source.until_retry(), self._give_up_at - now())
        return True

    def accepted(self) -> None:
        if self._source:
            self._source.accepted(self._value)
