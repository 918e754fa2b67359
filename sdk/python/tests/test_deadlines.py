"""Slots, budgets and lease deadlines. Their limits are minutes long, so these tests move the clock."""

import asyncio
import socket
import unittest
from unittest import mock

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from queengate import AsyncQueengate, RateLimitError, UnavailableError, _retry, _slots
from queengate._retry import ONLY_429, LeaseTerm, Outages, Retry
from queengate._slots import Slots

from .support import URL

OUTAGE = UnavailableError("down", code="database_unavailable", status=503)
NO_RESPONSE = UnavailableError("down", code="connection_failed")
LIMITED = RateLimitError("slow down", status=429)


class DeadlinesTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.now, self.outages = 1000, Outages()
        self.enterContext(mock.patch.multiple(_retry, now=lambda: self.now, sleep=self.advance))
        self.enterContext(mock.patch.multiple(
            _slots, now=lambda: self.now, call_later=lambda _, check: asyncio.get_running_loop().call_soon(check)))

    async def advance(self, seconds):
        self.now += seconds
        for _ in range(3):
            await asyncio.sleep(0)

    async def seconds_until_given_up(self, retry, error):
        began = self.now
        while await retry.wait(error):
            self.outages.record(error)
        return round(self.now - began)

    async def waiters(self, slots, count):
        await slots.acquire(30)
        tasks = [asyncio.create_task(slots.acquire(30)) for _ in range(count)]
        await self.advance(0)
        return tasks

    async def test_cancelled_waiters_pass_their_slot_on(self):
        slots = Slots(1)
        tasks = await self.waiters(slots, 4)
        slots.release(200)
        tasks[0].cancel()  # it has the slot, but has not woken yet
        tasks[1].cancel()
        await self.advance(0)
        self.assertEqual([task.done() for task in tasks], [True, True, True, False])

    async def test_server_errors_do_not_prolong_a_wait(self):
        slots = Slots(1)
        _, last = await self.waiters(slots, 2)
        await self.advance(20)
        slots.release(503)
        await self.advance(10)
        self.assertEqual((last.exception().code, last.exception().outcome), ("connection_failed", "none"))
        self.assertTrue(await Retry(30).wait(last.exception()))

    async def test_wait_behind_slow_requests_ends_after_ten_minutes_without_a_retry(self):
        slots = Slots(1)
        *ahead, last = await self.waiters(slots, 31)
        for _ in ahead:
            self.assertFalse(last.done())
            slots.release(429)
            await self.advance(20)
        self.assertFalse(await Retry(30).wait(last.exception()))

    async def test_rate_limit_budget_starts_at_the_first_429(self):
        retry = Retry(30, retried=ONLY_429, lease=LeaseTerm(3600, self.now + 3600, self.outages))
        await self.advance(500)
        self.assertEqual(await self.seconds_until_given_up(retry, LIMITED), 120)

    async def test_commit_is_retried_until_its_budget_and_its_lease_deadline_have_passed(self):
        for length, error, expected in ((9, NO_RESPONSE, 30), (90, NO_RESPONSE, 90), (9, OUTAGE, 609)):
            with self.subTest(length=length, code=error.code):
                retry = Retry(30, lease=LeaseTerm(length, self.now + length, self.outages))
                self.assertEqual(await self.seconds_until_given_up(retry, error), expected)

    async def test_ack_without_a_response_is_retried_for_ten_minutes_unless_the_consumer_stops(self):
        for stopping, expected in ((lambda: False, 609), (lambda: True, 30)):
            retry = Retry(30, lease=LeaseTerm(9, self.now + 9, self.outages, limited=stopping))
            self.assertEqual(await self.seconds_until_given_up(retry, NO_RESPONSE), expected)


class ConnectionsTest(unittest.IsolatedAsyncioTestCase):
    async def test_refused_connection_prolongs_only_unordered_leases(self):
        def refuse_key():
            raise ConnectionRefusedError

        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            for key, prolongs in (("key", True), (refuse_key, False)):
                async with AsyncQueengate(f"http://127.0.0.1:{unused.getsockname()[1]}", key, retry_for=0) as qg:
                    with self.assertRaises(UnavailableError):
                        await qg._transport.request("POST", "lease/1/extend", b"{}", lease_slot=True)
                    expiry = _retry.now() - 1
                    deadlines = [qg._transport.outages.deadline(300, expiry, unordered) for unordered in (True, False)]
                    self.assertEqual([deadline > expiry for deadline in deadlines], [prolongs, False])

    async def test_timeout_replaces_the_connections_but_lets_other_requests_finish(self):
        polling, finish = asyncio.Event(), asyncio.Event()

        async def respond(request):
            polling.set()
            await finish.wait()
            return web.Response(status=204)

        server = await self.enterAsyncContext(RawTestServer(respond))
        qg = await self.enterAsyncContext(AsyncQueengate(str(server.make_url("")), retry_for=0))
        self.addCleanup(finish.set)
        poll = asyncio.create_task(qg.queue("q").pop(wait=600))
        await polling.wait()
        connections = qg._transport.connections()
        old, qg._transport._timeout = connections._pool, 0.05
        with self.assertRaisesRegex(UnavailableError, "timed out"):
            await qg.queue("q").push(1)
        finish.set()
        self.assertEqual(await poll, [])
        await old.closing
        self.assertEqual((old.session.closed, connections._pool.session.closed, connections._retired), (True, False, set()))

    async def test_key_function_that_hangs_fails_its_call(self):
        async with AsyncQueengate(URL, asyncio.Future, timeout=0.01, retry_for=0) as qg:
            with self.assertRaisesRegex(UnavailableError, "key function") as raised:
                await qg.queue("q").push(1)
        self.assertEqual(raised.exception.outcome, "none")
