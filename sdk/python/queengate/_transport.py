"""HTTP requests: their attempts, timeouts and errors."""

import asyncio
import errno
import functools
import json
import logging
import math
import re
import ssl
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import Context
from dataclasses import dataclass
from datetime import datetime, timezone
from email.utils import parsedate_to_datetime
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

import aiohttp
from yarl import URL

from . import _errors as errors
from ._clock import call_later, time_limit
from ._codec import Codec, decode_response
from ._connections import Connections
from ._errors import QueengateError, UnavailableError, invalid
from ._fork import detect_fork, inherited, reset_after_fork
from ._retry import TRANSIENT, LeaseTerm, Notify, Outages, Retried, Retry
from ._shared_request import check_callers
from ._slots import Slots
from ._threads import HandlerThreads
from ._tokens import AsyncKey, AsyncRefusalHook, Credential, HeldToken, TokenSource
from ._tracing import Tracer
from ._version import __version__
from ._write_order import OrderedCall, Resource

E = TypeVar("E", bound=QueengateError)

OnLost = Callable[[str], None]

_MIN_LEASE_TIMEOUT = 2  # of an ack or renewal, however short its lease
_MAX_WARNINGS = 100  # distinct warnings of the server that a client logs
_MAX_WARNING_HEADER = 2048
_WARNINGS_PAGE = "/docs/reference/warnings"  # a gateway that serves it says so in a Link header
_NO_RESPONSE = "no response from the server"
_ABOUT_THE_REQUEST = (413, 414, 429, 431)  # statuses that mean the same when a proxy sends them
_NO_ROUTE_CODES = ("route_blocked", "no_such_route", "http_404", "http_405")
_MESSAGE_BURST = re.compile(r'"(?:key_)?msgs";q=(\d+)')
_ERROR_CLASSES: dict[int, type[QueengateError]] = {
    400: errors.InvalidRequestError, 401: errors.AuthenticationError, 403: errors.PermissionDeniedError,
    404: errors.NotFoundError, 408: UnavailableError, 413: errors.InvalidRequestError,
    414: errors.InvalidRequestError, 429: errors.RateLimitError, 500: UnavailableError,
}


@dataclass
class Response:
    status: int
    body: Any
    request_id: str | None
    unsure: bool = False  # an earlier attempt may have taken effect

    def error(self, kind: type[E], result: Mapping[str, Any], code: str = "internal") -> E:
        """Returns the error for a refusal inside a successful response."""
        code = result.get("code") or code
        unknown = self.unsure or result.get("outcome") == "unknown"
        return kind(result.get("error") or code.replace("_", " "), code=code, status=self.status,
                    outcome="unknown" if unknown else "none", request_id=self.request_id)


def path(*segments: str, **query: object) -> str:
    """Returns a percent-encoded path with its query. Parameters that are None are left out."""
    if any(segment in ("", ".", "..") for segment in segments):
        raise invalid('a name must not be empty, "." or ".."')
    try:
        encoded = urlencode({name: value for name, value in query.items() if value is not None}, quote_via=quote)
        return "/".join(quote(segment, safe="") for segment in segments) + (encoded and "?" + encoded)
    except UnicodeError as error:
        raise invalid(f"a name is not valid Unicode: {error}") from error


def _retry_after(headers: Mapping[str, str]) -> float | None:
    value = headers.get("Retry-After", "")
    if value.isdecimal():
        return float(value)
    with suppress(TypeError, ValueError):
        # The server's clock is the reference, because ours may be wrong.
        now = parsedate_to_datetime(headers["Date"]) if "Date" in headers else datetime.now(timezone.utc)
        return max((parsedate_to_datetime(value) - now).total_seconds(), 0)
    return None


def _refusal(base: str, status: int, headers: Mapping[str, str], content: bytes, url_works: bool) -> QueengateError:
    try:
        body = dict(json.loads(content))
    except (TypeError, ValueError):
        body = {}  # a proxy's error page
    kind = _ERROR_CLASSES.get(min(status, 500), QueengateError)
    if not (isinstance(body.get("error"), str) and isinstance(body.get("code"), str)):
        body = {}
        # A reverse proxy may answer 404 while its backend restarts.
        if url_works and status not in _ABOUT_THE_REQUEST and "X-Queen-Request-Id" not in headers:
            kind = UnavailableError
    limit, docs = body.get("limit"), str(body.get("docs"))
    message = body.get("error") or f"the server responded with HTTP {status}"
    code = body.get("code") or ("rate_limited" if status == 429 else f"http_{status}")
    # A path can be a proxy's prefix, so it is suspected only until a request has succeeded.
    if code in _NO_ROUTE_CODES and not url_works and (prefix := URL(base).path) != "/":
        message += f"; check the url: it has the path {prefix}, but a cluster's address usually has none"
        docs = ""
    reason = body["reason"] if isinstance(body.get("reason"), str) else None
    return kind(
        message, code=code, reason=reason, status=status,
        outcome=body.get("outcome") or ("unknown" if status >= 500 else "none"),
        request_id=body.get("request_id") or headers.get("X-Queen-Request-Id"),
        limit=errors.Limit(*map(limit.get, ("name", "limit", "used", "unit"))) if limit else None,
        retry_after=(body.get("retry_after_ms") or 0) / 1000 or _retry_after(headers),
        docs_url=base + docs if docs.startswith("/docs/") else None)


def _gateway_down(error: QueengateError) -> bool:
    """Whether the gateway's host or proxy has said that it is not running. A TCP balancer does so by closing the connection.

    A timeout or a failed DNS lookup does not count, because this client may be the one that is cut off.
    """
    if not str(error).startswith(_NO_RESPONSE):
        return error.code in ("http_502", "http_503", "http_504") and not error.request_id
    cause = getattr(error.__cause__, "os_error", error.__cause__)
    return (isinstance(cause, (ConnectionError, aiohttp.ServerDisconnectedError))
            or getattr(cause, "errno", None) in (errno.ECONNREFUSED, errno.ECONNRESET, errno.EPIPE))


def _check_attempt(unsure: bool, last_start: float) -> None:
    if not unsure:
        check_callers()
    elif time.time() >= last_start:
        raise UnavailableError("a response was lost, and it is too late to repeat the request safely", code="connection_failed")


@contextmanager
def _new_pop_id(on_lost: OnLost) -> Iterator[str]:
    pop_id = str(uuid.uuid4())
    try:
        yield pop_id
    except QueengateError as error:
        if error.outcome == "unknown" or error.code == "degraded":
            on_lost(pop_id)
        raise
    except asyncio.CancelledError:
        on_lost(pop_id)
        raise


class Transport:
    """A client's connections and settings. Each event loop that uses it gets connections of its own."""

    def __init__(self, url: str, key: AsyncKey | None, *, timeout: float, retry_for: float, spool: bool | None,
                 codec: Codec, logger: logging.Logger | None, ssl_context: ssl.SSLContext | None, tracing: bool,
                 cluster: str | None, on_token_refused: AsyncRefusalHook | None) -> None:
        base = URL(url)
        if base.scheme not in ("http", "https") or not base.host or base.user or base.query or base.fragment:
            raise invalid("url must be the cluster's address, such as https://queue.example.com")
        if cluster and not (isinstance(cluster, str) and cluster.isascii() and cluster.isprintable()):
            raise invalid("cluster must be a slug or an id")
        self.push_target = "push?spool=false&spoolUnordered=true" if spool is None else f"push?spool={str(bool(spool)).lower()}"
        self.codec = codec
        self.log = logger or logging.getLogger("queengate")
        self.message_burst: int | None = None  # of the plan, once a response has named it
        self.alone_until = 0.0  # calls share no request before this time
        self.outages = Outages()
        self.on_retry: Notify | None = None  # replaces the log line of a call that is retried
        self.tokens = TokenSource(key, on_token_refused, timeout) if callable(key) else None
        self.tracer = Tracer(base, self.log, tracing)
        self.threads = HandlerThreads()
        self._base = str(base).rstrip("/")
        self._key = None if callable(key) else key
        self._cluster = cluster
        self._timeout = timeout
        self._retry_for = retry_for
        self._ssl_context = ssl_context
        self._connections: dict[asyncio.AbstractEventLoop, Connections] = {}
        self._url_works = False
        self._warnings: set[str] = set()
        self.closed = False
        reset_after_fork(self)

    def _after_fork(self) -> None:
        for connections in self._connections.values():
            connections.disown()
            inherited.append(connections)
        self._connections = {}

    def connections(self) -> Connections:
        """Returns the connections of the running loop."""
        detect_fork()
        loop = asyncio.get_running_loop()
        if loop not in self._connections:
            if self.closed:
                raise invalid("the client is closed")
            for other in list(self._connections):
                if other.is_closed():
                    self._connections.pop(other, None)
            self._connections[loop] = Connections(self.threads, self._timeout / 3, self._ssl_context, self.log)
        return self._connections[loop]

    def retry(self, retried: Retried = TRANSIENT, notify: Notify | None = None, lease: LeaseTerm | None = None) -> Retry:
        return Retry(self._retry_for, notify or self.on_retry or self._log_retry, retried, lease)

    def _log_retry(self, error: QueengateError) -> None:
        self.log.info("request failed; will retry: %s", error)

    def in_order(self, writes: Sequence[Resource], *, under_lease: bool = False) -> AbstractAsyncContextManager[None]:
        """Starts its block once the client's earlier calls that write the same resources have ended.

        In an outage, the wait lasts about as long as the call's own attempts would have, and then raises.
        """
        return self.take_turn(OrderedCall(set(writes)), under_lease) if writes else nullcontext()

    def take_turn(self, call: OrderedCall, under_lease: bool = False) -> AbstractAsyncContextManager[None]:
        """Like `in_order`, for a call that may share its turn."""
        return self.connections().write_order.hold(call, math.inf if under_lease else self._timeout + self._retry_for)

    def depends_on_caller(self, connections: Connections) -> bool:
        """Whether each caller needs its own request. Instrumentation of aiohttp does, unless the messages carry the trace."""
        return connections.traced and not self.tracer.is_active()

    def on_behalf_of(self, callers: Sequence[Context | None], token: str | None) -> AbstractContextManager[None]:
        """Makes the requests of its block use the token that the key function has given each of these callers."""
        if not self.tokens:
            return nullcontext()
        return HeldToken(self.tokens, token or "", callers=[caller for caller in callers if caller is not None])

    async def request(self, method: str, target: str, body: bytes | None = None, *, repeatable: bool = True,
                      wait: float = 0, lease_slot: bool = False, retry: Retry | None = None,
                      untraced: Callable[[], bytes] | None = None, repeat_until: float = 0,
                      on_overdue: Callable[[], None] | None = None, on_lost: OnLost | None = None) -> Response:
        """Sends a request until it succeeds or `retry` gives up.

        `wait` is the length of a poll, and `lease_slot` marks an ack or a renewal. `untraced` returns the body without the
        added trace headers. That is sent if `body` is refused as too large. A request that is not `repeatable` is still
        repeated after an unknown outcome if the attempt would time out before `repeat_until`. That is a time of the wall
        clock, because the monotonic one stops while a machine is suspended.

        `on_overdue` is for a request whose response may carry or renew leases. Where an ack would time out, this one calls it,
        gives up its slot and goes on until the client's timeout.

        `on_lost` is for a consumer's pop. It gets the id of each attempt that may have leased messages without delivering them.
        """
        retry, connections = retry or self.retry(), self.connections()
        slots = connections.lease_slots if lease_slot else connections.general_slots
        timeout = self._timeout + wait
        if lease_slot and retry.lease:
            timeout = min(timeout, max(retry.lease.length / 3, _MIN_LEASE_TIMEOUT))
        last_start = math.inf if repeatable else repeat_until - timeout
        credential = Credential(self._key, self.tokens)
        while True:
            try:
                with _new_pop_id(on_lost) if on_lost else nullcontext() as pop_id:
                    if wait:
                        response = await self._attempt(method, target, body, timeout, credential, pop_id)
                    else:
                        check = functools.partial(_check_attempt, retry.unsure, last_start)
                        response = await self._attempt_in_slot(slots, method, target, body, timeout, credential, pop_id,
                                                               check, on_overdue)
            except QueengateError as error:
                if credential.should_renew(error):
                    continue
                if (on_lost or retry.lease) and await credential.wait_out_refusal(error, self.log):
                    continue
                if lease_slot or retry.lease:
                    self.outages.record(error, _gateway_down(error))
                if error.status == 413 and untraced:
                    body, untraced = untraced(), None
                elif not await retry.wait(error, time.time() < last_start):
                    raise
            else:
                credential.accepted()
                response.unsure = retry.unsure
                return response

    async def close(self) -> None:
        detect_fork()
        self.closed = True
        closing: list[Awaitable[None]] = []
        for loop, connections in list(self._connections.items()):
            if loop is asyncio.get_running_loop():
                closing.append(connections.close())
            elif loop.is_running():
                closing.append(asyncio.wrap_future(asyncio.run_coroutine_threadsafe(connections.close(), loop)))
        await asyncio.gather(*closing)

    def _headers(self, key: str) -> dict[str, str]:
        headers = {"User-Agent": f"queengate-python/{__version__}", "Content-Type": "application/json"}
        if self._cluster:
            headers["X-Queen-Act-Cluster"] = self._cluster
        if key:
            if not (isinstance(key, str) and key.isascii() and key.isprintable()):
                raise invalid("key must be printable ASCII; check it for a trailing newline")
            headers["Authorization"] = "Bearer " + key
        return headers

    def _log_new_warnings(self, header: str, links: str) -> None:
        try:
            texts = json.loads(f"[{header[:_MAX_WARNING_HEADER]}]")
        except (ValueError, RecursionError):
            return
        see = f" (see {self._base}{_WARNINGS_PAGE})" if f"<{_WARNINGS_PAGE}>" in links else ""
        for text in texts:
            printable = isinstance(text, str) and text.isascii() and text.isprintable()
            if printable and text not in self._warnings and len(self._warnings) < _MAX_WARNINGS:
                self._warnings.add(text)
                self.log.warning("server warning: %s%s", text, see)

    async def _attempt_in_slot(self, slots: Slots, method: str, target: str, body: bytes | None, timeout: float,
                               credential: Credential, pop_id: str | None, check: Callable[[], None],
                               on_overdue: Callable[[], None] | None) -> Response:
        await slots.acquire(timeout)
        status, has_slot = 0, True
        try:
            check()
            if on_overdue and timeout < self._timeout:
                connections, notify = self.connections(), on_overdue

                def overdue() -> None:
                    nonlocal has_slot
                    has_slot = False
                    connections.retire(session)
                    slots.release()
                    notify()

                with connections.session() as session:
                    timer = call_later(timeout, overdue)
                    try:
                        response = await self._attempt(method, target, body, self._timeout, credential, pop_id, check)
                    finally:
                        timer.cancel()
            else:
                response = await self._attempt(method, target, body, timeout, credential, pop_id, check)
            status = response.status
            return response
        except QueengateError as error:
            status = error.status
            raise
        finally:
            if has_slot:
                slots.release(status)

    async def _attempt(self, method: str, target: str, body: bytes | None, timeout: float, credential: Credential,
                       pop_id: str | None, check: Callable[[], None] = lambda: None) -> Response:
        """`check` raises if the request must no longer be sent. It is repeated here, because a token can take long."""
        headers = self._headers(await credential.next(timeout))
        check()
        if pop_id:
            headers["X-Pop-Id"] = pop_id
        url = URL(f"{self._base}/api/v1/{target}", encoded=True)
        try:
            with self.connections().session() as session:
                async with time_limit(timeout):
                    async with session.request(method, url, data=body, headers=headers, allow_redirects=False) as response:
                        content = await response.read()
        except (aiohttp.ClientError, OSError) as error:  # TimeoutError is an OSError
            # Only the connect timeout is left to aiohttp, so its timeout error means that nothing was sent.
            unsent = isinstance(error, (aiohttp.ClientConnectorError, aiohttp.ServerTimeoutError))
            raise UnavailableError(f"{_NO_RESPONSE}: {str(error) or 'timed out'}",
                                   code="connection_failed", outcome="none" if unsent else "unknown") from error
        if warnings := response.headers.get("X-Queen-Warning"):
            self._log_new_warnings(warnings, ",".join(response.headers.getall("Link", ())))
        if burst := _MESSAGE_BURST.search(response.headers.get("RateLimit-Policy", "")):
            self.message_burst = int(burst[1])
        if response.status >= 300:
            raise _refusal(self._base, response.status, response.headers, content, self._url_works)
        result = Response(response.status, None, response.headers.get("X-Queen-Request-Id"))
        if "X-Queen-Degraded" in response.headers:
            reason = response.headers.get("X-Queen-Degraded-Reason", "the cell is unavailable")
            raise result.error(UnavailableError, {"error": f"the server cannot serve pops at the moment: {reason}"}, "degraded")
        try:
            result.body = None if response.status == 204 else decode_response(content)
        except ValueError as error:
            problem = {"error": "the response is not JSON; check the url", "outcome": "unknown"}
            raise result.error(UnavailableError, problem, "connection_failed") from error
        self._url_works = True
        return result
