"""What is particular to the asyncio client. sdk/conformance covers the behaviour that all SDKs share."""

import asyncio
import gc
import inspect
import os
import time
import unittest
from contextlib import suppress
from unittest import mock

import aiohttp

from queengate import RAW_JSON, AsyncQueengate, InvalidRequestError, Item, LeaseLostError, _consumer, _handler

from .support import KEY, PATIENCE, URL, unique


def open_sockets():
    count = 0
    for descriptor in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):
            count += os.readlink(f"/proc/self/fd/{descriptor}").startswith("socket:")
    return count


class EventLoopsTest(unittest.TestCase):
    def test_client_and_batcher_outlive_their_loops(self):
        qg = AsyncQueengate(URL, KEY)
        queue = qg.queue(unique())
        batcher = queue.batcher(linger=600)
        for n in range(0, 6, 2):
            asyncio.run(queue.push(n))
            asyncio.run(batcher.add(n + 1))  # the end of the loop flushes it
        self.assertEqual([message.data for message in asyncio.run(queue.pop(wait=PATIENCE))], list(range(6)))
        self.assertEqual([connections.closed for connections in qg._transport._connections.values()], [True])
        asyncio.run(qg.close())
        with self.assertRaisesRegex(InvalidRequestError, "closed"):
            asyncio.run(queue.push(6))


class AsyncTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.qg = await self.enterAsyncContext(AsyncQueengate(URL, KEY))
        self.queue = self.qg.queue(unique())

    @unittest.skipUnless(os.path.isdir("/proc/self/fd"), "counts sockets in /proc")
    async def test_cancelled_polls_leak_no_connections(self):
        waiting, start = asyncio.Semaphore(0), aiohttp.ClientResponse.start

        def announce(response, connection):
            waiting.release()
            return start(response, connection)

        gc.collect()
        gc.disable()  # a finalizer must not be what closes them
        self.addCleanup(gc.enable)
        before = open_sockets()
        # The releases of the aborted polls would leave idle connections in the pool, which this count cannot tell from leaks.
        with mock.patch.object(aiohttp.ClientResponse, "start", announce), mock.patch("queengate._lost_pops.LostPops.add"):
            for _ in range(6):
                polls = [asyncio.create_task(self.queue.pop(wait=PATIENCE)) for _ in range(10)]
                polls += [asyncio.create_task(self.queue.consume(self.fail)) for _ in range(10)]
                for _ in polls:
                    await waiting.acquire()
                self.assertEqual(open_sockets(), before + len(polls))
                for poll in polls:
                    poll.cancel()
                await asyncio.wait(polls)
                await self.qg.kv("idle").get("key")  # a round trip, during which the event loop closes the sockets
                self.assertEqual(open_sockets(), before + 1)
        self.assertEqual((await self.queue.push(1)).status, "queued")

    async def test_cancelling_consume_settles_its_messages(self):
        await self.queue.push_many(Item(n) for n in range(3))
        stuck = asyncio.Event()

        async def handler(message):
            if message.data == 1:
                stuck.set()
                await asyncio.Future()

        consumer = asyncio.create_task(self.queue.consume(handler, lease=600))
        await stuck.wait()
        with self.assertLogs("queengate"), self.assertRaises(asyncio.CancelledError):
            consumer.cancel()
            await consumer
        self.assertEqual([message.data for message in await self.queue.pop(wait=PATIENCE)], [1, 2])

    async def test_default_shutdown_ends_before_kubernetes_kills(self):
        default = inspect.signature(self.queue.consume).parameters["stop_timeout"].default
        self.assertLessEqual(default + _consumer._FINAL_ACK_SECONDS, 25)

    async def test_hanging_handler_is_logged_but_not_cancelled(self):
        await self.queue.push(1)
        stop = asyncio.Event()

        async def handler(message):
            stop.set()
            while len(log.output) < 2:
                await asyncio.sleep(0.01)

        with mock.patch.object(_handler, "_SLOW_HANDLER_SECONDS", 0.02), self.assertLogs("queengate") as log:
            await self.queue.consume(handler, stop=stop)
        self.assertIn("handler is still running", log.output[1])
        self.assertEqual(await self.queue.depth(), 0)

    async def test_nack_leaves_the_delay_to_the_queue(self):
        await self.queue.configure(retry_backoff=3600)
        await self.queue.push(1)
        [message] = await self.queue.pop(wait=PATIENCE)
        with mock.patch.object(self.qg._transport, "_attempt", wraps=self.qg._transport._attempt) as attempt:
            await self.queue.nack(message, "down")
        self.assertNotIn(b"delayMs", attempt.call_args.args[2])

    async def test_failed_job_of_a_running_batch_cannot_be_completed(self):
        await self.queue.configure(unordered=True, max_batch=2)
        await self.queue.push_many(Item(n) for n in range(2))
        stop, seen = asyncio.Event(), []

        async def handler(message):
            seen.append(message)
            if message.data == 0:
                raise ValueError("down")
            stop.set()
            with self.assertRaises(LeaseLostError):
                await self.queue.ack(seen[0])

        with self.assertLogs("queengate") as log:
            await self.queue.consume(handler, stop=stop)
        self.assertEqual((len(log.output), await self.queue.depth()), (1, 1))

    async def test_partitions_run_side_by_side(self):
        await self.queue.push_many(Item(n, partition=f"p{n % 3}") for n in range(6))
        barrier, stop, seen = asyncio.Barrier(3), asyncio.Event(), []

        async def handler(message):
            await barrier.wait()
            seen.append(message.data)
            if len(seen) == 6:
                stop.set()

        await self.queue.consume(handler, concurrency=3, stop=stop)
        self.assertEqual((sorted(seen[:3]), await self.queue.depth()), ([0, 1, 2], 0))

    async def test_blocking_handlers_let_renewals_finish(self):
        await self.queue.push_many(Item(n, partition=f"p{n % 10}") for n in range(30))
        stop, seen, overtaken = asyncio.Event(), [], []
        attempt = self.qg._transport._attempt

        async def count_handlers(method, target, *rest):
            before = len(seen)
            response = await attempt(method, target, *rest)
            if target.endswith("/extend"):
                overtaken.append(len(seen) - before)
            return response

        async def handler(message):
            seen.append(message.data)
            time.sleep(0.3)
            if len(seen) == 30:
                stop.set()

        with mock.patch.object(self.qg._transport, "_attempt", count_handlers), self.assertNoLogs("queengate"):
            await self.queue.consume(handler, concurrency=10, lease=15, stop=stop)
        self.assertEqual(sorted(seen), list(range(30)))
        self.assertLess(max(overtaken), 10)

    async def test_handlers_start_beside_a_task_that_blocks_every_turn(self):
        await self.queue.push_many(Item(n) for n in range(3))
        stop = asyncio.Event()

        async def block():
            while not stop.is_set():
                time.sleep(0.12)
                await asyncio.sleep(0)

        async def handler(message):
            if message.data == 0:
                tasks.create_task(block())
            elif message.data == 2:
                stop.set()

        async with asyncio.timeout(PATIENCE), asyncio.TaskGroup() as tasks:
            await self.queue.consume(handler, lease=600, stop=stop)
        self.assertEqual(await self.queue.depth(), 0)

    async def test_lease_lost_to_a_blocked_loop_is_explained(self):
        await self.queue.push(1)
        stop = asyncio.Event()

        async def handler(message):
            time.sleep(2.5)
            stop.set()

        with self.assertLogs("queengate") as log:
            await self.queue.consume(handler, lease=1, stop=stop)
        self.assertRegex("".join(log.output), "the event loop was blocked for .* raise lease")

    async def test_unsent_transaction_fails_its_message(self):
        await self.queue.push(1)
        stop = asyncio.Event()

        async def handler(message):
            message.commit().push("invoices", message.data)
            stop.set()

        with self.assertLogs("queengate") as log:
            await self.queue.consume(handler, stop=stop)
        self.assertIn("never sent", log.output[0])
        self.assertEqual(await self.queue.depth(), 1)

    async def test_ack_cannot_skip_a_message(self):
        await self.queue.push_many([Item(1), Item(2)])
        first, second = await self.queue.pop(wait=PATIENCE)
        for settle in (self.queue.ack(second), self.queue.reject(second, "no"), second.commit().commit()):
            with self.assertRaisesRegex(InvalidRequestError, "would skip it"):
                await settle
        await self.queue.ack(second, first)
        self.assertEqual(await self.queue.depth(), 0)

    async def test_transaction_hands_on_a_batch(self):
        await self.queue.push_many(Item(n) for n in range(7))
        messages = await self.queue.pop(wait=PATIENCE)
        output = self.qg.queue(unique())

        async def hand_on(batch, marker):
            async with self.qg.transaction() as tx:
                tx.once(output.name, marker, ttl=600)
                for message in batch:
                    tx.push(output, message.data).ack(message)
            return tx.already_done

        with self.assertRaisesRegex(InvalidRequestError, "would skip it"):
            await hand_on(messages[0:3:2], "gap")
        self.assertFalse(await hand_on(messages[:3], "first"))
        self.assertTrue(await hand_on(messages[3:5], "first"))
        self.assertEqual((await self.queue.depth(), await self.queue.runnable()), (2, 1))
        self.assertFalse(await hand_on(messages[:4:-1], "reversed"))
        self.assertEqual(await self.queue.depth(), 0)
        self.assertEqual([message.data for message in await output.pop(wait=PATIENCE)], [0, 1, 2, 6, 5])

    async def test_payload_that_python_cannot_parse_fails_alone(self):
        async with AsyncQueengate(URL, KEY, codec=RAW_JSON) as raw:
            queue = raw.queue(self.queue.name)
            await queue.push_many([Item("9" * 5000), Item(' {"a" : 1.10}')])
            with self.assertRaisesRegex(InvalidRequestError, "invalid_argument"):
                await queue.push('1,"partition":"other"')
        huge, plain = await self.queue.pop(wait=PATIENCE)
        self.assertRaises(ValueError, lambda: huge.data)
        self.assertEqual(plain.data, {"a": 1.1})

    async def test_full_batcher_makes_add_wait(self):
        release = asyncio.Event()

        async def key():
            await release.wait()
            return KEY

        async with AsyncQueengate(URL, key) as qg:
            batcher = qg.queue(self.queue.name).batcher(max_buffered=2)
            adds = [asyncio.create_task(batcher.add(n)) for n in range(5)]
            await self.qg.kv("idle").get("key")
            self.assertEqual([add.done() for add in adds], [True, True, False, False, False])
            release.set()
            futures = await asyncio.gather(*adds)
        self.assertEqual([future.result().offset for future in futures], [0, 1, 2, 3, 4])
