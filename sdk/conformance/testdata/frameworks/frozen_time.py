"""An application's tests that use both clients while freezegun has stopped the clock."""

import asyncio
import inspect
import os
import socket
import threading
import unittest
import uuid
from unittest import mock

from freezegun import freeze_time

with freeze_time("2020-01-01"):  # the SDK must not keep the clock that it finds at import
    from queengate import AsyncQueengate, Queengate, UnavailableError


async def result(value):
    return await value if inspect.isawaitable(value) else value


class BlockingTest(unittest.IsolatedAsyncioTestCase):
    Client, Event = Queengate, threading.Event

    def connect(self, url=os.environ["URL"], **options):
        client = self.Client(url, os.environ["KEY"], **options)
        self.addAsyncCleanup(self.close, client)
        return client

    async def close(self, client):
        await result(client.close())

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.clock = self.enterContext(freeze_time("2020-01-01"))
        self.qg = self.connect()
        self.queue = self.qg.queue(uuid.uuid4().hex)

    async def test_jobs_run_and_keep_their_leases_when_the_clock_jumps(self):
        stop, seen = self.Event(), []

        def handler(message):
            self.clock.tick(3600)
            seen.append(message.data)
            if len(seen) == 20:
                stop.set()

        await result(self.queue.configure(unordered=True))
        await asyncio.gather(*(result(self.queue.push(n)) for n in range(20)))
        with self.assertNoLogs("queengate", "WARNING"):
            await result(self.queue.consume(handler, concurrency=8, timeout=600, stop=stop))
        self.assertEqual((sorted(seen), await result(self.queue.depth())), (list(range(20)), 0))

    async def test_a_jump_of_the_clock_does_not_time_out_a_new_connection(self):
        def look_up(*args, real=socket.getaddrinfo):
            self.clock.tick(3600)
            return real(*args)

        with mock.patch("socket.getaddrinfo", side_effect=look_up) as lookups:
            await result(self.connect(retry_for=0).queue(self.queue.name).push(1))
        lookups.assert_called_once()

    async def test_batcher_sends_after_its_linger(self):
        added = await result(self.queue.batcher().add(1))
        self.assertEqual((await asyncio.wrap_future(added)).status, "queued")

    async def test_wait_for_a_lock_ends(self):
        locks = [self.qg.lock(self.queue.name, ttl=600, wait=0.3) for _ in range(2)]
        self.assertEqual([await result(lock.acquire()) for lock in locks], [True, False])

    async def test_timeouts_and_retries_end(self):
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        qg = self.connect(f"http://127.0.0.1:{silent.getsockname()[1]}", timeout=0.1, retry_for=0.5)
        with self.assertRaises(UnavailableError):
            await result(qg.queue("q").push(1))

    async def test_a_push_that_cannot_connect_in_time_is_known_to_be_unsent(self):
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))  # the TLS handshake never ends
        qg = self.connect(f"https://127.0.0.1:{silent.getsockname()[1]}", timeout=6, retry_for=0)
        with self.assertRaises(UnavailableError) as raised:
            await result(qg.queue("q").push(1))
        self.assertEqual(raised.exception.outcome, "none")


class AsyncTest(BlockingTest):
    Client, Event = AsyncQueengate, asyncio.Event
