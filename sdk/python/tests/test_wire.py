"""Checks what the SDK sends and reads against the server's /openapi.json."""

import json
import re
import unittest
import urllib.request
from datetime import datetime, timedelta, timezone
from unittest import mock
from urllib.parse import parse_qs

from queengate import InvalidRequestError, LockError, NotFoundError, Queengate, TransactionError
from queengate._transport import Transport

from .support import KEY, PATIENCE, URL, unique

TYPES = {dict: {"object"}, list: {"array"}, str: {"string"}, bool: {"boolean"}, int: {"integer", "number"},
         float: {"number"}, type(None): {"null"}}


class Document:
    def __init__(self):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(URL + "/openapi.json") as response:
            self.root = json.load(response)
        self.problems = []

    def operation(self, method, path):
        templates = sorted(self.root["paths"], key=lambda template: template.count("{"))
        return next(self.root["paths"][template][method.lower()] for template in templates
                    if re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", template), "/api/v1/" + path))

    def resolve(self, schema):
        if "$ref" in schema:
            return self.resolve(self.root["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
        parts = [self.resolve(part) for part in schema.get("allOf", [])]
        return {"properties": {k: v for part in parts for k, v in part["properties"].items()}} if parts else schema

    def expect(self, condition, problem):
        if not condition:
            self.problems.append(problem)

    def member(self, schema, name, where):
        known = name in schema.get("properties", [name]) or schema.get("additionalProperties")
        self.expect(known, f"{where} has no member {name}")
        return schema.get("properties", {}).get(name, {})

    def check_sent(self, value, schema, where):
        schema = self.resolve(schema)
        if types := schema.get("type"):
            self.expect(TYPES[type(value)] & set([types] if isinstance(types, str) else types), f"{where} is not {types}")
        self.expect(value in schema.get("enum", [value]), f"{where} cannot be {value}")
        if isinstance(value, dict):
            self.expect(set(schema.get("required", [])) <= set(value), f"{where} lacks a required member")
            for name, member in value.items():
                self.check_sent(member, self.member(schema, name, where), f"{where}.{name}")
        elif isinstance(value, list):
            for element in value:
                self.check_sent(element, schema.get("items", {}), where + "[]")

    def watch_reads(self, value, schema, where):
        """Returns a copy of a response that reports each read of a member that its schema lacks."""
        schema, document = self.resolve(schema), self

        class Watched(dict):
            def __getitem__(self, name):
                document.member(schema, name, where)
                return super().__getitem__(name)

            def get(self, name, default=None):
                document.member(schema, name, where)
                return super().get(name, default)

        if isinstance(value, list):
            return [self.watch_reads(element, schema.get("items", {}), where + "[]") for element in value]
        if isinstance(value, dict):
            return Watched({name: self.watch_reads(member, schema.get("properties", {}).get(name, {}), f"{where}.{name}")
                            for name, member in value.items()})
        return value


class WireTest(unittest.TestCase):
    def setUp(self):
        document, attempt = Document(), Transport._attempt

        async def checked(transport, method, target, body, *rest):
            path, _, query = target.partition("?")
            operation = document.operation(method, path)
            where = operation["operationId"]
            parameters = {parameter.get("name") for parameter in operation.get("parameters", [])}
            document.expect(set(parse_qs(query)) <= parameters, f"{where} does not take all of {query}")
            if body:
                document.check_sent(json.loads(body), operation["requestBody"]["content"]["application/json"]["schema"], where)
            response = await attempt(transport, method, target, body, *rest)
            if response.body:
                schema = operation["responses"][str(response.status)]["content"]["application/json"]["schema"]
                response.body = document.watch_reads(response.body, schema, where)
            return response

        self.addCleanup(lambda: self.assertEqual(document.problems, []))
        self.enterContext(mock.patch.object(Transport, "_attempt", checked))
        self.qg = self.enterContext(Queengate(URL, KEY, spool=False))
        self.queue = self.qg.queue(unique())

    def test_messages(self):
        queue = self.queue
        queue.push({"data": 1}, partition="p", transaction_id="a", headers={"data": "x", "value": "y"})
        queue.push('"data":', partition="p")
        reading = dict(group="g", start=datetime(2020, 1, 1, tzinfo=timezone.utc), partition="p", wait=PATIENCE)

        first, second = queue.pop(**reading)
        self.assertEqual((first.data, first.headers, second.data), ({"data": 1}, {"data": "x", "value": "y"}, '"data":'))
        self.assertEqual(queue.depth(group="g"), 2)
        queue.extend(first, 60)
        queue.release(first)
        queue.nack(queue.pop(**reading)[0], "half an emoji: \ud83d", delay=0)
        first, _ = queue.pop(**reading)
        self.assertEqual(first.delivery_attempt, 3)
        queue.reject(first, "bad")
        queue.ack(*queue.pop(**reading))

        letter, = queue.dead_letters(group="g")
        self.assertEqual((letter.transaction_id, letter.group, letter.error, letter.data), ("a", "g", "bad", {"data": 1}))
        queue.replay(letter.id)
        queue.reject(queue.pop(**reading)[0], "still bad")
        self.assertEqual(queue.purge_dead_letters(group="g"), 1)

    def test_settings(self):
        self.assertRaises(NotFoundError, self.queue.settings)
        changes = dict(
            lease=timedelta(seconds=5), retry_limit=0, max_deliveries=4, retry_backoff=timedelta(milliseconds=1500),
            retry_backoff_max=timedelta(minutes=1), dedup_window=timedelta(hours=2), delivery_delay=timedelta(seconds=1),
            retention=timedelta(hours=3), completed_retention=timedelta(hours=1),
            encryption_enabled=False, namespace="shop", task="bill", unordered=True, max_batch=2, max_leases=3,
            rate_limit="10/s")
        self.assertEqual(vars(self.queue.configure(**changes)), changes)
        self.assertEqual(vars(self.queue.settings()), changes)

    def test_one_argument_enables_completed_retention(self):
        before = self.queue.configure(retry_limit=7)
        self.assertEqual(vars(self.queue.configure(retain_completed=60)),
                         {**vars(before), "completed_retention": timedelta(minutes=1)})
        for wrong in ({"retain_completed": 0}, {"completed_retention": 1}):
            self.assertRaises(InvalidRequestError, self.queue.configure, **{"retain_completed": 1, **wrong})

    def test_timers(self):
        tomorrow = datetime.now(timezone.utc) + timedelta(days=1)
        self.queue.schedule("cart/1", {"é": 1}, at=tomorrow, partition="p", headers={"a": "b"})
        timer = self.queue.timer("cart/1")
        self.assertEqual((timer.partition, timer.data), ("p", {"é": 1}))
        self.assertAlmostEqual(timer.deliver_at, tomorrow, delta=timedelta(seconds=PATIENCE))
        self.assertEqual([timer.key for timer in self.queue.timers("cart")], ["cart/1"])
        self.assertTrue(self.queue.cancel_timer("cart/1"))
        self.assertIsNone(self.queue.timer("cart/1"))

    def test_delayed_jobs(self):
        queue, jobs = self.queue, self.queue.jobs()
        tomorrow = datetime.now(timezone(timedelta(hours=-7))) + timedelta(days=1)
        pushed = queue.push({"é": 1}, at=tomorrow, partition="p", headers={"a": "b"})
        job, = jobs.list("delayed")
        self.assertEqual((job.transaction_id, job.group, job.offset, job.data), (pushed.transaction_id, None, -1, {"é": 1}))
        self.assertAlmostEqual(job.deliver_at, tomorrow, delta=timedelta(seconds=PATIENCE))
        self.assertEqual(jobs.waiting_for(), [])
        self.assertEqual(jobs.cancel(job), "delayed")
        for wrong in ({"at": datetime(2030, 1, 1)}, {"at": "2030-01-01"}, {"delay": -1}, {"delay": float("nan")}):
            self.assertRaises(InvalidRequestError, queue.push, 1, **wrong)
        self.assertEqual(sum(jobs.counts().values()), 0)

    def test_key_value_store(self):
        kv = self.qg.kv(unique())
        written = kv.put("a", None, ttl=None, expect=0)
        self.assertEqual(kv.put("a", 2, ttl=60, expect=0).reason, "exists")
        self.assertEqual(vars(kv.get("a")), dict(key="a", value=None, version=written.version, expires_at=None))
        self.assertEqual(kv.incr("n", 1.5, ttl=600, min=0, max=2).value, 1.5)
        self.assertFalse(kv.incr("n", ttl=600, max=2))
        self.assertTrue(kv.delete("a", expect=written.version))
        self.assertEqual([(entry.key, entry.value) for entry in kv.list()], [("n", 1.5)])

    def test_transactions_and_locks(self):
        qg, queue, name = self.qg, self.queue, unique()
        queue.push(1)
        with qg.lock(name, ttl=600) as lock:
            self.assertRaises(LockError, qg.lock(name, ttl=600, wait=0.05).__enter__)
            stale, token = qg.transaction().guard(lock).push(queue, "never"), lock.token
            lock.renew()
            self.assertGreater(lock.token, token)
            self.assertRaises(TransactionError, stale.commit)
            with qg.transaction() as tx:
                tx.guard(lock).ack(*queue.pop(wait=PATIENCE)).push(queue, 2).once(name, "once", ttl=600)
                tx.put(name, "put", 1, ttl=600, expect=0).incr(name, "incr", ttl=600).delete(name, "absent")
                tx.schedule(queue, "later", 3, delay=600).cancel_timer(queue, "absent")
        self.assertFalse(tx.already_done)
        self.assertEqual([message.data for message in queue.pop(wait=PATIENCE)], [2])
        self.assertEqual([entry.key for entry in qg.kv(name).list()], ["incr", "once", "put"])
