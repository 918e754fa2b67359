"""What a client has on each event loop that uses it: connections, consumers and batchers."""

import asyncio
import functools
import logging
import os
import socket
import ssl
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import aiohttp
from aiohttp.abc import AbstractResolver

from ._clock import time_limit
from ._errors import invalid
from ._slots import GENERAL_SLOTS, LEASE_SLOTS, Slots
from ._threads import HandlerThreads
from ._write_order import WriteOrder


class _Resolver(AbstractResolver):
    """Resolves host names without asyncio's thread pool, which Python shuts down when the main thread ends."""

    def __init__(self, threads: HandlerThreads) -> None:
        self._threads = threads

    async def resolve(self, host: str, port: int = 0, family: int = socket.AF_INET) -> list[Any]:
        def look_up() -> list[Any]:
            found: list[Any] = socket.getaddrinfo(host, port, family, socket.SOCK_STREAM)
            # getnameinfo adds the zone of a link-local address.
            return [dict(hostname=host, host=socket.getnameinfo(address, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)[0],
                         port=port, family=kind, proto=proto, flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV)
                    for kind, _, proto, _, address in found]

        return await self._threads.run_even_at_exit(look_up)

    async def close(self) -> None:
        pass


class _Connector(aiohttp.TCPConnector):
    """Measures the connect timeout in real time. aiohttp uses the event loop's clock, which freezegun changes."""

    def __init__(self, connect_timeout: float, **options: Any) -> None:
        super().__init__(**options)
        self._connect_timeout = connect_timeout

    async def _create_connection(self, *args: Any, **kwargs: Any) -> Any:
        async with time_limit(self._connect_timeout):
            return await super()._create_connection(*args, **kwargs)


class _Pool:
    def __init__(self, threads: HandlerThreads, connect_timeout: float, ssl_context: ssl.SSLContext | None) -> None:
        options: dict[str, Any] = {"ssl": ssl_context} if ssl_context else {}
        self.connector = _Connector(connect_timeout, limit=0, resolver=_Resolver(threads), **options)
        self.session = aiohttp.ClientSession(connector=self.connector, cookie_jar=aiohttp.DummyCookieJar(),
                                             timeout=aiohttp.ClientTimeout(total=None))
        if hasattr(self.session, "_retry_connection"):  # newer releases of aiohttp repeat a DELETE whose response was lost
            setattr(self.session, "_retry_connection", False)
        self.requests = 0
        self.closing: asyncio.Task[None] | None = None


class Connections:
    """It must be created on its loop. `asyncio.run` closes it at its end, if the application has not."""

    def __init__(self, threads: HandlerThreads, connect_timeout: float, ssl_context: ssl.SSLContext | None,
                 log: logging.Logger) -> None:
        self.loop = asyncio.get_running_loop()
        self.general_slots = Slots(GENERAL_SLOTS)
        self.lease_slots = Slots(LEASE_SLOTS)
        self.write_order = WriteOrder(self.general_slots, log)
        # The functions that close the running consumers and the open batchers.
        self.consumers: set[Callable[[], Awaitable[None]]] = set()
        self.batchers: set[Callable[[], Awaitable[None]]] = set()
        self.closed = False
        self._new_pool = functools.partial(_Pool, threads, connect_timeout, ssl_context)
        self._pool = self._new_pool()
        self._retired: set[_Pool] = set()  # until their requests have ended
        self.traced = bool(self._pool.session.trace_configs)  # instrumentation such as OpenTelemetry's adds them
        # asyncio has no hook for the end of a loop, but it finalizes the async generators that have started on it.
        self._finalizer = self._close_with_loop()
        with suppress(StopIteration):
            self._finalizer.asend(None).__await__().send(None)

    @contextmanager
    def session(self) -> Iterator[aiohttp.ClientSession]:
        """Lends the session for one request. A timeout replaces it, because its other connections may be silent too."""
        if self.closed:
            raise invalid("the client is closed")
        pool = self._pool
        pool.requests += 1
        try:
            yield pool.session
        except TimeoutError:
            self.retire(pool.session)
            raise
        finally:
            pool.requests -= 1
            if pool is not self._pool and not pool.requests and not self.closed:
                pool.closing = self.loop.create_task(self._close_retired(pool))

    def retire(self, session: aiohttp.ClientSession) -> None:
        """Gives later requests new connections. The caller must have borrowed `session`."""
        if session is self._pool.session and not self.closed:
            self._retired.add(self._pool)
            self._pool = self._new_pool()

    async def _close_retired(self, pool: _Pool) -> None:
        await pool.session.close()
        self._retired.remove(pool)

    async def close(self) -> None:
        try:
            await asyncio.gather(*(close() for close in self.consumers))  # first, because handlers may use batchers
            results = await asyncio.gather(*(close() for close in self.batchers), return_exceptions=True)
        finally:
            self.closed = True
            for pool in (self._pool, *self._retired):
                await pool.session.close()
        for result in results:
            if isinstance(result, BaseException):
                raise result

    def disown(self) -> None:
        """Leaves the sockets to the parent process: closing them here would also end them there."""
        self.closed = True
        for pool in (self._pool, *self._retired):
            pool.session.detach()
            pool.connector._closed = True

    def drop_inherited_sockets(self) -> None:
        """Gives up a child's copies of the sockets, without freeing the descriptor numbers that their objects still use."""
        with socket.socket() as unconnected:
            for pool in (self._pool, *self._retired):
                idle = (protocol for entries in pool.connector._conns.values() for protocol, _ in entries)
                for protocol in (*pool.connector._acquired, *idle):
                    with suppress(AttributeError, OSError):  # it is still connecting, or closed
                        descriptor = getattr(protocol, "transport").get_extra_info("socket").fileno()
                        os.dup2(unconnected.fileno(), descriptor, inheritable=False)

    async def _close_with_loop(self) -> AsyncGenerator[None, None]:
        pid = os.getpid()
        try:
            yield
        finally:
            # Under gevent several loops share a thread, and with it the hook that registers async generators.
            if os.getpid() == pid and asyncio._get_running_loop() is self.loop and not self.closed:
                await self.close()
