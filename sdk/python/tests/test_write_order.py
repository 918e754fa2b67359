"""The order of writes, without a server."""

import asyncio
import logging
import unittest

from queengate._slots import Slots
from queengate._write_order import OrderedCall, WriteOrder


class WriteOrderTest(unittest.IsolatedAsyncioTestCase):
    async def test_a_cancelled_call_lets_no_other_pass(self) -> None:
        order, finish = WriteOrder(Slots(1), logging.getLogger("queengate")), asyncio.Event()
        started: list[str] = []

        async def write(keys: str) -> None:
            async with order.hold(OrderedCall({(key,) for key in keys}), 600):
                started.append(keys)
                await finish.wait()

        calls = [asyncio.create_task(write(keys)) for keys in ("x", "xx", "xy", "yx", "z")]
        await asyncio.sleep(0)
        calls[1].cancel()
        await asyncio.wait([calls.pop(1)])
        self.assertEqual(started, ["x", "z"])
        finish.set()
        await asyncio.gather(*calls)
        self.assertEqual((started, order._queues), (["x", "z", "xy", "yx"], {}))
