"""The edges of shared requests that sdk/conformance cannot reach."""

import asyncio
import contextvars
import functools
import json
import unittest
from unittest import mock

import aiohttp

from queengate import AsyncQueengate, InvalidRequestError, Item, PermissionDeniedError, RateLimitError, UnavailableError
from queengate._shared_calls import _under_way

from .support import KEY, PATIENCE, URL, unique


class SharingTest(unittest.IsolatedAsyncioTestCase):
    async def connect(self, key=KEY, fault=lambda send, body: send(body), **options):
        """Opens `queue` and `kv`. Requests pass through `fault`, and `sizes` gets the number of items or operations in each."""
        asyncio.get_running_loop().set_debug(False)
        self.enterContext(mock.patch("queengate._shared_acks._SHARE_ABOVE_WORKERS", 1))
        qg = await self.enterAsyncContext(AsyncQueengate(URL, key, **options))
        self.kv = qg.kv(unique())
        self.queue, self.sizes, attempt = qg.queue(unique()), [], qg._transport._attempt

        async def intercept(method, target, body, *rest):
            body = json.loads(body or "{}")
            if target.startswith("push?"):
                self.sizes.append(len(body["items"]))
            elif target in ("kv", "timers"):
                self.sizes.append(len(body["operations"]))
            return await fault(lambda sent: attempt(method, target, json.dumps(sent).encode() if sent else None, *rest), body)

        qg._transport._attempt = intercept

    def push_each(self, payloads):
        return [asyncio.create_task(self.queue.push(payload)) for payload in payloads]

    async def test_requests_are_bounded_and_leave_no_state(self):
        await self.connect()
        await asyncio.gather(*self.push_each([*range(60), "x" * 8192]))
        self.assertEqual(sorted(self.sizes), [1, 1, 9, 50])
        self.assertEqual(_under_way, {})

    async def test_kv_calls_share_requests_and_keep_their_results(self):
        await self.connect()
        keys = [str(n) for n in range(10)]
        await asyncio.gather(*(self.kv.put(key, int(key), ttl=60) for key in keys))
        counted = await asyncio.gather(*(self.kv.incr(key, 10, ttl=60, max=14) for key in keys))
        deleted = await asyncio.gather(*(self.kv.delete(key) for key in ["0", "1", "absent"]))
        entries = await asyncio.gather(*map(self.kv.get, [*keys, "9"]))
        self.assertEqual([result.applied for result in counted + deleted], [True] * 5 + [False] * 5 + [True, True, False])
        self.assertEqual([entry and entry.value for entry in entries], [None, None, 12, 13, 14, 5, 6, 7, 8, 9, 9])
        self.assertEqual((self.sizes, _under_way), ([1, 9, 1, 9, 1, 2, 1, 10], {}))

    async def test_every_increment_of_one_key_counts(self):
        await self.connect()
        results = await asyncio.gather(*(self.kv.incr(key, ttl=60) for key in "abbbb"))
        self.assertEqual(sorted(result.value for result in results), [1, 1, 2, 3, 4])

    async def test_invalid_operation_fails_alone(self):
        await self.connect()
        puts = [self.kv.put(key, 1, ttl=60) for key in ["a", "b", "x" * 2000, "c"]]
        timers = [self.queue.schedule(key, 1, delay=days * 86_400) for key, days in zip("abxc", [1, 1, 1000, 1])]
        results = await asyncio.gather(*puts, *timers, return_exceptions=True)
        self.assertEqual([i for i, result in enumerate(results) if isinstance(result, Exception)], [2, 6])
        self.assertEqual(self.sizes.count(3), 2)
        self.assertEqual([entry.key async for entry in self.kv.list()], list("abc"))
        self.assertEqual([timer.key async for timer in self.queue.timers()], list("abc"))

    async def test_only_harmless_operations_are_repeated_after_a_lost_response(self):
        async def fault(send, body):
            response = await send(body)
            if len(body.get("operations", [])) > 1:
                raise UnavailableError("lost", outcome="unknown")
            return response

        async def outcomes(*calls):
            return [getattr(result, "outcome", "ok") for result in await asyncio.gather(*calls, return_exceptions=True)]

        await self.connect(fault=fault)
        self.assertEqual(await outcomes(*(self.kv.incr(key, ttl=60) for key in "abc")), ["ok", "unknown", "unknown"])
        self.assertEqual([entry.value async for entry in self.kv.list()], [1, 1, 1])
        puts = self.kv.put("a", 2, ttl=60), self.kv.put("b", 2, ttl=60), self.kv.put("new", 2, ttl=60, expect=0)
        self.assertEqual(await outcomes(*puts), ["ok", "ok", "unknown"])
        timers = (self.queue.schedule(key, 1, delay=delay) for key, delay in zip("abc", [3600, 3600, 20]))
        self.assertEqual(await outcomes(*timers), ["ok", "ok", "unknown"])
        self.assertEqual(self.sizes, [1, 2, 1, 2, 1, 1, 2, 1])

    async def test_delete_waits_for_a_cancelled_put_that_is_in_a_shared_request(self):
        sent, release = asyncio.Event(), asyncio.Event()

        async def fault(send, body):
            if len(body["operations"]) > 1:
                sent.set()
                await release.wait()
            return await send(body)

        await self.connect(fault=fault)
        first, cancelled, other = (asyncio.create_task(self.kv.put(key, 1, ttl=60)) for key in "abc")
        await sent.wait()
        cancelled.cancel()
        delete = asyncio.create_task(self.kv.delete("b"))
        await asyncio.gather(first, self.kv.get("a"))
        self.assertEqual(self.sizes, [1, 2, 1])
        release.set()
        await asyncio.gather(other, delete)
        self.assertIsNone(await self.kv.get("b"))

    async def test_stalled_push_holds_no_other_and_a_cancelled_one_is_not_sent(self):
        await self.connect(fault=lambda send, body: asyncio.Future() if "stalled" in str(body) else send(body))
        stalled, cancelled, kept = self.push_each(["stalled", "cancelled", "kept"])
        await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.wait_for(kept, PATIENCE)
        stalled.cancel()
        self.assertEqual([message.data for message in await self.queue.pop(wait=PATIENCE)], ["kept"])

    async def test_key_function_runs_for_each_caller(self):
        caller, seen = contextvars.ContextVar("caller"), []
        await self.connect(lambda: seen.append(caller.get()) or KEY)

        async def push(n):
            caller.set(n)
            await self.queue.push(n)

        await asyncio.gather(*map(push, range(4)))
        self.assertEqual(seen, [0, 1, 2, 3])

    async def test_traced_pushes_go_alone(self):
        traced = functools.partial(aiohttp.ClientSession, trace_configs=[aiohttp.TraceConfig()])
        with mock.patch.object(aiohttp, "ClientSession", traced):
            await self.connect()
            await asyncio.gather(*self.push_each(range(3)))
        self.assertEqual(self.sizes, [1, 1, 1])

    async def test_unknown_outcome_outlasts_a_later_refusal(self):
        async def fault(send, body):
            await asyncio.sleep(0)
            raise UnavailableError("lost", outcome="unknown") if len(body["items"]) > 1 else PermissionDeniedError("full")

        await self.connect(fault=fault)
        errors = await asyncio.gather(*self.push_each(range(3)), return_exceptions=True)
        self.assertEqual([error.outcome for error in errors], ["none", "unknown", "unknown"])

    async def test_rate_limited_pushes_stay_shared(self):
        def fault(send, body):
            if self.sizes == [1, 2]:
                raise RateLimitError("slow down", status=429, retry_after=0.01)
            return send(body)

        await self.connect(fault=fault)
        for _ in range(2):
            await asyncio.gather(*self.push_each(range(3)))
        self.assertEqual(self.sizes, [1, 2, 2, 1, 2])

    async def test_request_is_aborted_when_its_last_caller_leaves(self):
        requests = asyncio.Queue()

        def fault(send, body):
            requests.put_nowait(response := asyncio.Future())
            return response

        await self.connect(fault=fault)
        _, *sharing = self.push_each(range(3))
        alone, shared = await requests.get(), await requests.get()
        for caller in sharing:
            self.assertFalse(shared.cancelled())
            caller.cancel()
            await asyncio.wait([caller])
        self.assertEqual((alone.cancelled(), shared.cancelled()), (False, True))

    async def test_refused_ack_is_logged_once_and_does_not_end_the_consumer(self):
        stop = asyncio.Event()

        def fault(send, body):
            if "acknowledgments" in body and not stop.is_set():
                raise PermissionDeniedError("forbidden", status=403)
            return send(body)

        await self.connect(fault=fault)
        await self.queue.configure(unordered=True)
        await self.queue.push_many(Item(n) for n in range(2))
        with self.assertLogs("queengate") as log:
            await self.queue.consume(lambda message: message.data and stop.set(), lease=3600, stop=stop)
        self.assertEqual((len(log.output), await self.queue.depth()), (1, 1))

    async def test_undecided_ack_is_repeated_and_strands_no_job(self):
        undecided, seen, stop, pair = [], [], asyncio.Event(), asyncio.Event()

        async def fault(send, body):
            if undecided or len(body.get("acknowledgments", [])) < 2:
                return await send(body)
            undecided.append(body["acknowledgments"].pop())
            response = await send(body)
            response.body["result"].append({"success": False, "code": "database_unavailable"})
            return response

        async def handler(message):
            seen.append(message.data)
            if len(seen) == 2:
                asyncio.get_running_loop().call_soon(pair.set)  # both finish in the same turn
            await pair.wait()
            if len(seen) == 4:
                stop.set()

        await self.connect(fault=fault)
        await self.queue.configure(unordered=True)
        await self.queue.push_many(Item(n) for n in range(4))
        with self.assertLogs("queengate"):
            await asyncio.wait_for(self.queue.consume(handler, concurrency=2, lease=3600, stop=stop), PATIENCE)
        self.assertEqual((len(undecided), sorted(seen), await self.queue.depth()), (1, [0, 1, 2, 3], 0))

    async def test_pushes_with_one_id_are_all_stored_without_deduplication(self):
        in_turn = asyncio.Lock()  # the broker also merges equal ids of requests that share a commit

        async def fault(send, body):
            async with in_turn:
                return await send(body)

        await self.connect(fault=fault)
        await self.queue.configure(dedup_window=0)
        results = await asyncio.gather(*(self.queue.push(n, transaction_id="same") for n in range(3)))
        self.assertEqual([result.status for result in results], ["queued"] * 3)

    async def test_shared_push_is_not_repeated_with_retries_off(self):
        async def fault(send, body):
            await asyncio.sleep(0)
            raise UnavailableError("lost", outcome="unknown")

        await self.connect(fault=fault, retry_for=0)
        errors = await asyncio.gather(*(self.queue.push(0, transaction_id=name) for name in "abc"), return_exceptions=True)
        self.assertEqual([(error.outcome, *error.transaction_ids) for error in errors], [("unknown", name) for name in "abc"])
        self.assertEqual(self.sizes, [1, 2])

    async def test_acks_go_alone_after_a_413(self):
        refused, seen, stop, pairs = [], [], asyncio.Event(), [asyncio.Event() for _ in range(3)]

        def fault(send, body):
            if len(body.get("acknowledgments", [])) > 1:
                refused.append(body)
                raise InvalidRequestError("too large", status=413)
            return send(body)

        async def handler(message):
            pair = pairs[len(seen) // 2]
            seen.append(message.data)
            if len(seen) % 2 == 0:
                asyncio.get_running_loop().call_soon(pair.set)  # both finish in the same turn
            await pair.wait()
            if len(seen) == 6:
                stop.set()

        await self.connect(fault=fault)
        await self.queue.configure(unordered=True)
        await self.queue.push_many(Item(n) for n in range(6))
        with mock.patch("queengate._shared_acks.ALONE_SECONDS", 3600):
            await asyncio.wait_for(self.queue.consume(handler, concurrency=2, lease=3600, stop=stop), PATIENCE)
        self.assertEqual((len(refused), await self.queue.depth()), (1, 0))
