"""Key functions, against a server that accepts every token but "expired"."""

import asyncio
import contextlib
import contextvars
import itertools
import threading
import unittest
from unittest import mock

from aiohttp import test_utils, web

from queengate import AsyncQueengate, AuthenticationError, Item, Queengate, UnavailableError
from queengate._tokens import Credential, RecentToken, TokenSource

UNIQUE = {"transaction_id": "a", "dedup_until": "started"}


class Provider:
    """A key function with a cache, and without a lock around its fetch."""

    def __init__(self, failures=0):
        self.cached, self.fetches, self.failures = "expired", 0, failures

    async def token(self):
        if not self.cached:
            if self.failures:
                self.failures -= 1
                raise OSError("the provider is down")
            self.fetches += 1
            await asyncio.sleep(0)
            self.cached = f"token-{self.fetches}"
        return self.cached

    def forget(self, _token):
        self.cached = ""


class TokenTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.requests, self.refuses = [], lambda token: token == "expired"
        app = web.Application()
        app.router.add_post("/api/v1/push", self.push)
        self.url = str((await self.enterAsyncContext(test_utils.TestServer(app))).make_url(""))

    async def push(self, request):
        token, items = request.headers["Authorization"].removeprefix("Bearer "), (await request.json())["items"]
        self.requests.append((token, [item["payload"] for item in items]))
        if self.refuses(token):
            return web.json_response({"error": "no", "code": "unauthorized", "reason": "expired"}, status=401)
        results = [{"status": "queued", "transaction_id": item["transactionId"], "message_id": "m"} for item in items]
        return web.json_response(results, status=201)

    async def connect(self, provider, **options):
        client = AsyncQueengate(self.url, provider.token, on_token_refused=provider.forget, **options)
        return await self.enterAsyncContext(client)

    async def test_shared_pushes_are_repeated_in_order_with_a_new_token(self):
        qg = await self.connect(provider := Provider(), retry_for=0)
        await asyncio.gather(*map(qg.queue("q").push, range(20)))
        self.assertIn(("token-1", list(range(1, 20))), self.requests)  # the first push goes alone
        self.assertEqual(provider.fetches, 1)

    async def test_one_token_is_fetched_for_all_refused_requests(self):
        qg = await self.connect(provider := Provider())
        await asyncio.gather(*(qg.queue(f"q{n}").push(n) for n in range(20)))
        self.assertEqual(provider.fetches, 1)

    async def test_tokens_that_never_work_are_not_fetched_again(self):
        qg = await self.connect(provider := Provider())
        self.refuses = lambda _: True
        for n in range(10):
            with self.assertRaisesRegex(AuthenticationError, "reason: expired") as raised:
                await qg.queue("q").push(n)
        self.assertEqual((raised.exception.reason, provider.fetches, len(self.requests)), ("expired", 1, 11))

    async def test_token_that_has_worked_is_renewed_at_once(self):
        qg = await self.connect(provider := Provider())
        self.refuses = lambda _: len(self.requests) % 2
        for n in range(3):
            await qg.queue("q").push(n)
        self.assertEqual(provider.fetches, 3)

    async def test_renewal_is_retried_while_the_provider_is_down(self):
        qg = await self.connect(Provider(failures=2))
        await qg.queue("q").push(1)
        self.assertEqual(self.requests, [("expired", [1]), ("token-1", [1])])

    async def test_writes_to_one_id_keep_their_order_across_a_renewal(self):
        qg = await self.connect(Provider())
        self.refuses = lambda token: token == "expired" and len(self.requests) > 1
        await asyncio.gather(*(qg.queue("q").push(n, **UNIQUE) for n in range(4)))
        self.assertEqual(self.requests, [("expired", [0]), ("expired", [1, 2, 3]), ("token-1", [1, 2, 3])])

    async def test_blocking_callers_without_a_context_do_not_share_with_those_that_have_one(self):
        user = contextvars.ContextVar("user", default="service")
        qg = Queengate(self.url, user.get)

        def push(name):
            if name != "service":
                user.set(name)
            for _ in range(20):
                qg.queue("q").push(name)

        await asyncio.gather(*(asyncio.to_thread(contextvars.Context().run, push, name) for name in ["service", "ann"] * 3))
        await asyncio.to_thread(qg.close)
        self.assertEqual({(token, payload) for token, payloads in self.requests for payload in payloads},
                         {("service", "service"), ("ann", "ann")})

    async def test_blocking_callers_keep_their_thread_local_identity_across_a_renewal(self):
        local, state = threading.local(), {"expired": True}
        qg = Queengate(self.url, lambda: "expired" if state["expired"] else getattr(local, "user", "service"),
                       on_token_refused=lambda _: state.update(expired=False))

        def push(name):
            local.user = name
            for _ in range(5):
                qg.queue("q").push(name)
                qg.queue("q").push(name, **UNIQUE)
                qg.queue("q").push_many([Item(name)])

        await asyncio.gather(*(asyncio.to_thread(push, name) for name in ["ann", "bob"] * 3))
        await asyncio.to_thread(qg.close)
        sent = [(token, payload) for token, payloads in self.requests if token != "expired" for payload in payloads]
        self.assertEqual(sorted(sent), [("ann", "ann")] * 45 + [("bob", "bob")] * 45)

    async def test_interrupted_caller_does_not_hold_up_a_shared_request(self):
        """The interrupt comes while the caller runs the hook for that request, as one of gevent's timeouts might."""
        interrupted, callers, stored = threading.Event(), threading.Barrier(8), []

        def on_token_refused(_token):
            if not interrupted.is_set():
                interrupted.set()
                raise KeyboardInterrupt

        def push():
            callers.wait()
            with contextlib.suppress(KeyboardInterrupt):
                while not interrupted.is_set():
                    qg.queue("q").push(1)
                stored.append(1)

        self.refuses = lambda token: token == "first" and len(self.requests[-1][1]) > 1
        qg = Queengate(self.url, lambda: "second" if interrupted.is_set() else "first", on_token_refused=on_token_refused,
                       timeout=3600, retry_for=0)
        threads = [threading.Thread(target=push, daemon=True) for _ in range(callers.parties)]
        for thread in threads:
            thread.start()
        try:
            await asyncio.to_thread(lambda: all(thread.join(30) or not thread.is_alive() for thread in threads))
            self.assertEqual(len(stored), len(threads) - 1)
        finally:
            await asyncio.to_thread(qg.close)

    async def test_blocking_push_retries_a_key_function_that_failed(self):
        results = iter([OSError("the provider is down"), StopIteration(), "token"])

        def key():
            if isinstance(result := next(results), Exception):
                raise result
            return result

        qg = Queengate(self.url, key)
        await asyncio.to_thread(qg.queue("q").push, 1)
        await asyncio.to_thread(qg.close)
        self.assertEqual(self.requests, [("token", [1])])

    async def test_key_function_that_waits_can_fail_and_be_cancelled(self):
        waiting, cancelled = asyncio.Event(), asyncio.Event()

        async def key():
            await asyncio.sleep(0)
            if not waiting.is_set():
                waiting.set()
                try:
                    await asyncio.Future()
                finally:
                    cancelled.set()
            raise OSError("the provider is down")

        qg = await self.enterAsyncContext(AsyncQueengate(self.url, key, retry_for=0))
        push = asyncio.create_task(qg.queue("q").push(1))
        await waiting.wait()
        push.cancel()
        await cancelled.wait()
        with self.assertRaisesRegex(UnavailableError, "the provider is down"):
            await qg.queue("q").push(2)

    async def test_no_message_is_sent_with_another_callers_token(self):
        for blocking, (options, first) in itertools.product((False, True), (({}, ""), ({}, "expired"), (UNIQUE, ""))):
            with self.subTest(blocking=blocking, options=options, first=first):
                await self.check_callers(blocking, options, first)

    async def check_callers(self, blocking, options, first):
        """All callers get the token `first`, if it is set, until it is refused."""
        user, common, self.requests = contextvars.ContextVar("user"), {"token": first}, []
        qg = (Queengate if blocking else AsyncQueengate)(
            self.url, lambda: common["token"] or user.get(), on_token_refused=lambda _: common.update(token=""))

        def call(method, *args, **kwargs):
            return asyncio.to_thread(method, *args, **kwargs) if blocking else method(*args, **kwargs)

        async def push(name):
            user.set(name)
            await call(qg.queue("q").push, name, **options)

        users = ["ann", "ann", "ann", "bob", "bob", "ann", "eve"]
        await asyncio.gather(*map(push, users))
        await call(qg.close)
        sent = [(token, payload) for token, payloads in self.requests if token != "expired" for payload in payloads]
        self.assertEqual(sorted(sent), sorted(zip(users, users)))
        self.assertTrue(blocking or any(len(payloads) > 1 for _, payloads in self.requests))


class RecentTokenTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        numbers = itertools.count(1)
        self.source = TokenSource(lambda: f"token-{next(numbers)}", None, 5)
        self.clock = self.enterContext(mock.patch("queengate._tokens.now", return_value=1000.0))

    async def request(self, recent, refused=()):
        """Returns the token that the server accepts."""
        credential = Credential(None, self.source)
        with recent.for_request():
            while (token := await credential.next(5)) in refused:
                self.assertTrue(credential.should_renew(AuthenticationError("no", code="unauthorized", status=401)))
        return token

    async def test_it_is_reused_only_briefly_and_by_one_consumer(self):
        recent, other = RecentToken(self.source), RecentToken(self.source)
        self.assertEqual([await self.request(user) for user in (recent, other, recent)], ["token-1", "token-2", "token-1"])
        self.clock.return_value += 0.2
        self.assertEqual(await self.request(recent), "token-3")

    async def test_it_is_replaced_if_it_expires_meanwhile(self):
        recent = RecentToken(self.source)
        await self.request(recent)
        self.assertEqual(await self.request(recent, refused=["token-1"]), "token-2")
