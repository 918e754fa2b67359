"""The messages of queengate.testing. TestTestServer in sdk/conformance covers its server."""

import asyncio
import dataclasses
import unittest

from queengate import RAW_JSON, AsyncMessage, InvalidRequestError, Message, Queengate
from queengate._transaction import TransactionBuilder
from queengate.testing import async_test_message, test_message

from .support import KEY, URL, unique


@dataclasses.dataclass
class Order:
    id: int


class TestMessageTest(unittest.TestCase):
    def test_is_a_first_delivery_unless_its_fields_say_otherwise(self):
        first = test_message(Order(7))
        self.assertIsInstance(first, Message)
        self.assertEqual((first.data, first.delivery_attempt, first.job_cancelled), (Order(7), 1, False))
        self.assertEqual((first.committed, first.writes, first.cancelled.is_set()), (False, [], False))
        last = test_message(1, last_attempt=True, job_cancelled=True, headers={"a": "b"})
        self.assertEqual((last.last_attempt, last.job_cancelled, last.headers), (True, True, {"a": "b"}))
        with self.assertRaisesRegex(TypeError, "no field 'attempt'"):
            test_message(1, attempt=2)

    def test_records_every_step_with_payloads_in_their_json_form(self):
        m, other = test_message(Order(7)), test_message(8)
        with Queengate(URL, KEY) as qg, qg.lock(unique(), ttl=60) as lock, m.commit() as tx:
            prices = qg.queue("prices", encode=lambda n: f"{n} EUR")
            tx.once("billed", "a", ttl=1).guard(lock).ack(other)
            tx.push("bills", m.data, partition="ann").push(queue=prices, data=5)
            tx.put("last", "b", m.data, ttl=None).incr("totals", "c", ttl=1, max=9)
            tx.delete("carts", "d").schedule(prices, "e", 6, delay=10).cancel_timer(prices, "f")
        self.assertEqual(m.writes, [
            {"op": "once", "namespace": "billed", "key": "a", "ttl": 1},
            {"op": "guard", "lock": lock},
            {"op": "ack", "message": other},
            {"op": "push", "queue": "bills", "data": {"id": 7}, "partition": "ann"},
            {"op": "push", "queue": "prices", "data": "5 EUR"},
            {"op": "put", "namespace": "last", "key": "b", "value": {"id": 7}, "ttl": None},
            {"op": "incr", "namespace": "totals", "key": "c", "delta": 1, "ttl": 1, "max": 9},
            {"op": "delete", "namespace": "carts", "key": "d"},
            {"op": "schedule", "queue": "prices", "key": "e", "data": "6 EUR", "delay": 10},
            {"op": "cancel_timer", "queue": "prices", "key": "f"},
        ])
        steps = {name for name in vars(TransactionBuilder) if not name.startswith("_")}
        self.assertEqual({write["op"] for write in m.writes}, steps)

    def test_a_failed_or_second_commit_records_nothing(self):
        m = test_message(1)
        with self.assertRaises(InvalidRequestError), m.commit() as tx:
            tx.push("a", 1).push("a", float("nan"))
        self.assertFalse(m.committed)
        m.commit().commit()
        with self.assertRaisesRegex(InvalidRequestError, "already acknowledged"):
            m.commit().push("a", 1).commit()
        self.assertEqual((m.committed, m.writes), (True, []))

    def test_async_message_with_a_codec(self):
        async def bill(m):
            async with m.commit() as tx:
                tx.push("bills", m.data)

        m = async_test_message('{"id": 7}', codec=RAW_JSON)
        self.assertIsInstance(m, AsyncMessage)
        asyncio.run(bill(m))
        self.assertEqual((m.committed, m.writes), (True, [{"op": "push", "queue": "bills", "data": {"id": 7}}]))
