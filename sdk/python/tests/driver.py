"""The driver of the conformance suite: `driver.py blocking` or `driver.py async`.

sdk/conformance/README.md defines its protocol. Both clients share one implementation of the commands: `Blocking` makes
the blocking client's calls awaitable by running each on a thread.
"""

import asyncio
import concurrent.futures
import inspect
import itertools
import json
import logging
import os
import sys
import threading
import time
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import queengate  # noqa: E402

if "--trace" in sys.argv:
    import recorder  # from sdk/conformance/testdata/opentelemetry

BAD_PAYLOADS = {"nan": {"n": float("nan")}, "surrogate": "\ud83d", "missing": ...}

output_lock = threading.Lock()
deliveries = itertools.count(1)
replies = {}  # futures of waiting handlers, by delivery
stops = {}  # events, by the id of the consume command
named_clients = {}  # each with the messages that it has popped last, and its lock


def write(**line):
    with output_lock:
        print(json.dumps(line), flush=True)


def error_fields(error):
    if not isinstance(error, queengate.QueengateError):
        return {"message": repr(error)}
    fields = {"message": str(error), "code": error.code, "status": error.status, "outcome": error.outcome,
              "limit": error.limit and error.limit.name, "requestId": error.request_id, "docsUrl": error.docs_url,
              "transactionIds": list(error.transaction_ids)}
    if isinstance(error, queengate.PushError):
        fields["results"] = [result_fields(result) for result in error.results]
    return fields


def result_fields(result):
    return {"transactionId": result.transaction_id, "status": result.status, "messageId": result.message_id,
            "offset": result.offset, "error": result.error and error_fields(result.error)}


def message_fields(message):
    return {"transactionId": message.transaction_id, "partition": message.partition, "data": message.data,
            "headers": message.headers, "deliveryAttempt": message.delivery_attempt,
            "failures": message.failures, "lastAttempt": message.last_attempt}


def options(source, **names):
    """Returns the keyword arguments that `source` has a value for. Milliseconds become seconds."""
    return {name: source[field] / 1000 if field.endswith("Ms") else source[field]
            for name, field in names.items() if source.get(field) is not None}


def next_key(keys):
    if key := keys.pop(0) if len(keys) > 1 else keys[0]:
        return key
    raise OSError("the provider is down")


def item_arguments(item):
    data = BAD_PAYLOADS[item["bad"]] if item.get("bad") else item.get("data")
    return {"data": data, "at": item.get("at") and datetime.fromisoformat(item["at"]),
            **options(item, partition="partition", transaction_id="transactionId", headers="headers", delay="delayMs",
                      dedup_until="dedupUntil", replace="replace")}


def cancel_text(message):
    return "job" if message.job_cancelled else ""


def schedule_fields(schedule):
    return schedule and {"paused": schedule.paused, "next": [time.isoformat() for time in schedule.next_times],
                         "data": schedule.data}


def timer_arguments(source):
    delay = None if source["item"].get("at") else source.get("delayMs", 0) / 1000
    return {"key": source["key"], "delay": delay, **item_arguments(source["item"])}


def ttl(source):
    return source["ttlMs"] / 1000


def add_steps(tx, steps):
    for step in steps:
        match step["op"]:
            case "push":
                tx.push(step["queue"], **item_arguments(step["item"]))
            case "once":
                tx.once(step["ns"], step["key"], ttl=ttl(step))
            case "schedule":
                tx.schedule(step["queue"], **timer_arguments(step))
            case "kvPut":
                tx.put(step["ns"], step["key"], step["value"], ttl=ttl(step))
    return tx


def parse_number(value):
    if not isinstance(value, (int, float)):
        raise TypeError("not a number")
    return value


def raise_reply(reply):
    match reply["action"]:
        case "throw" | "crash":
            raise RuntimeError(reply.get("text", ""))
        case "block":
            time.sleep(reply["delayMs"] / 1000)
        case "reject":
            raise queengate.Reject(reply.get("text", ""))
        case "later" | "hold":
            raise queengate.Later(reply.get("delayMs", 0) / 1000, hold_partition=reply["action"] == "hold")


class Command(logging.Handler):
    """One command with its own client. It is also the handler of that client's log."""

    def __init__(self, fields):
        super().__init__(logging.WARNING)
        self.fields = fields
        self.loop = asyncio.get_running_loop()
        self.stop = stops[fields["id"]] = self.Event()
        self.counts = {"pushed": 0, "consumed": 0, "errors": 0, "firstError": ""}

    def emit(self, record):
        self.event("log", text=record.getMessage())

    def event(self, name, **fields):
        write(id=self.fields["id"], event=name, **fields)

    def connect(self):
        settings = self.fields["client"]
        keys = settings.get("keys")
        key = (lambda: next_key(keys)) if keys else settings.get("key")
        logger = logging.Logger("queengate")
        logger.addHandler(self)
        codec = {"codec": queengate.RAW_JSON} if self.fields.get("raw") else {}
        return self.Client(settings["url"], key, logger=logger, **codec,
                           **options(settings, timeout="timeoutMs", retry_for="retryMs", spool="spool", tracing="tracing",
                                     cluster="cluster"))

    async def respond(self):
        if self.fields.get("ordered"):
            stops[self.fields["id"]] = SimpleNamespace(set=asyncio.current_task().cancel)
        if "trace" in self.fields:
            recorder.enter(self.fields["trace"])
        try:
            name = self.fields["client"].get("name")
            self.state = named_clients.get(name) or SimpleNamespace(client=self.connect())
            if name:
                named_clients[name] = self.state
            client = self.client = self.state.client
            try:
                result = await self.execute(client)
            finally:
                if not name:
                    await self.call(client.close)
        except Exception as error:
            write(id=self.fields["id"], error=error_fields(error))
        except asyncio.CancelledError:
            write(id=self.fields["id"], error={"message": "cancelled", "code": "aborted", "outcome": "unknown"})
        else:
            write(id=self.fields["id"], result=result)
        del stops[self.fields["id"]]

    async def execute(self, client):
        c, call = self.fields, self.call
        queue = client.queue(c.get("queue"), decode=parse_number if c.get("numbers") else None)
        kv = client.kv(c.get("ns"))
        reading = options(c, group="group", start="from", batch="batch", partition="partition")
        match c["op"]:
            case "push":
                if c.get("ordered") and len(c["items"]) == 1:
                    return [result_fields(await call(queue.push, **item_arguments(c["items"][0])))]
                items = [queengate.Item(**item_arguments(item)) for item in c["items"]]
                return [result_fields(result) for result in await call(queue.push_many, items)]
            case "pushEach":
                return [{"error": error_fields(result)} if isinstance(result, Exception) else result_fields(result)
                        for result in await self.push_each(c)]
            case "batch":
                return await self.batch(await call(queue.batcher, linger=60))
            case "pop":
                messages = await call(queue.pop, **reading, **options(c, wait="waitMs", lease="leaseMs"))
                self.state.popped = messages[c.get("use", 0):]
                if c.get("ack"):
                    await call(queue.ack, *messages)
                return [message_fields(message) for message in messages]
            case "ack":
                return await call(queue.ack, self.state.popped[0])
            case "fail":
                return await call(queue.nack, self.state.popped[0], "down", **options(c, delay="delayMs"))
            case "extend":
                return await call(queue.extend, self.state.popped[0], ttl(c))
            case "commit":
                return await call(add_steps(self.state.popped[0].commit(), c["steps"]).commit)
            case "acquire":
                self.state.lock = client.lock(c["name"], ttl=ttl(c))
                return await call(self.state.lock.acquire)
            case "renew" | "release":
                await call(getattr(self.state.lock, c["op"]))
                return True
            case "clear":
                return await call(queue.clear)
            case "consume":
                return await call(queue.consume, self.handle_message, stop=self.stop, **reading, **options(
                    c, concurrency="concurrency", lease="leaseMs", backoff="backoffMs", timeout="timeoutMs",
                    stop_timeout="stopTimeoutMs", include_stack="includeStack"))
            case "transaction":
                tx = add_steps(client.transaction(), c["steps"])
                await call(tx.commit)
                return {"alreadyDone": tx.already_done,
                        "skipped": [{"queue": push.queue, "transactionId": push.transaction_id} for push in tx.skipped]}
            case "configure":
                changes = options(c["options"], retry_limit="retryLimit", max_deliveries="maxDeliveries",
                                  unordered="unordered", max_batch="maxBatch", max_leases="maxLeases", rate_limit="rateLimit",
                                  retention="retentionSeconds", completed_retention="completedRetentionSeconds")
                settings = await call(queue.configure, **changes)
                return {"retryLimit": settings.retry_limit, "maxDeliveries": settings.max_deliveries,
                        "rateLimit": settings.rate_limit}
            case "schedule":
                return await call(queue.schedule, **timer_arguments(c))
            case "timer":
                timer = await call(queue.timer, c["key"])
                return timer and {"data": timer.data}
            case "timers":
                return [timer.key for timer in await self.collect(queue.timers(c.get("prefix", "")))]
            case "cancelTimer":
                return await call(queue.cancel_timer, c["key"])
            case "pause" | "resume":
                return await call(getattr(queue, c["op"]), group=c["group"])
            case "jobs":
                return [{"transactionId": job.transaction_id, "data": job.data, "attempts": job.attempts,
                         "lastError": job.last_error, "delayed": job.retry_at is not None,
                         "deliverAt": job.deliver_at and job.deliver_at.isoformat(), "timerKey": job.timer_key}
                        for job in await self.collect(queue.jobs().list(c["state"], group=c["group"]))]
            case "jobCounts":
                return await call(queue.jobs().counts, group=c["group"])
            case "waitingFor":
                return [{**vars(wait), "until": wait.until and wait.until.isoformat()}
                        for wait in await call(queue.jobs().waiting_for, group=c["group"])]
            case "retryJob" | "cancelJob":
                return await call(getattr(queue.jobs(), c["op"].removesuffix("Job")),
                                  **options(c, job="key", timer_key="timerKey", group="group"))
            case "retryAllJobs":
                return await call(queue.jobs().retry_all, group=c["group"])
            case "cancelFirstJob":
                listed = await self.collect(queue.jobs().list(c["state"], group=c["group"]))
                return await call(queue.jobs().cancel, listed[0])
            case "putSchedule":
                return schedule_fields(await call(client.schedules().put, c["name"], c["item"]["data"], queue=c["queue"],
                                                  cron=c["cron"], timezone=c["timezone"]))
            case "getSchedule" | "pauseSchedule" | "resumeSchedule":
                return schedule_fields(await call(getattr(client.schedules(), c["op"].removesuffix("Schedule")), c["name"]))
            case "runSchedule":
                return await call(client.schedules().run, c["name"])
            case "deleteSchedule":
                return await call(client.schedules().delete, c["name"])
            case "listSchedules":
                return [schedule.name for schedule in await self.collect(client.schedules().list())]
            case "kvPut":
                result = await call(kv.put, c["key"], c["value"], ttl=ttl(c), expect=c.get("expect"))
                return {"applied": result.applied, "version": result.version, "value": result.value}
            case "kvGet":
                entry = await call(kv.get, c["key"])
                return entry and {"value": entry.value, "version": entry.version}
            case "kvIncr":
                return (await call(kv.incr, c["key"], c["delta"], ttl=ttl(c))).value
            case "kvDelete":
                return (await call(kv.delete, c["key"])).applied
            case "kvList":
                return [entry.key for entry in await self.collect(kv.list(c.get("prefix", "")))]
            case "lock":
                first, second = (client.lock(c["name"], ttl=ttl(c)) for _ in range(2))
                result = {"first": await call(first.acquire), "second": await call(second.acquire)}
                await call(first.renew)
                await call(first.release)
                return {**result, "again": await call(second.acquire)}
            case "deadLetters":
                return [{"id": letter.id, "transactionId": letter.transaction_id, "data": letter.data,
                         "error": letter.error} for letter in await self.collect(queue.dead_letters())]
            case "replay":
                return await call(queue.replay, c["deadLetter"])
            case "purge":
                return await call(queue.purge_dead_letters)
            case "spans":
                return recorder.spans()
            case "drain":
                return await self.drain(queue, reading)
            case "load":
                return await self.load(queue)
        raise ValueError(f"unknown op {c['op']}")

    async def push_each(self, source):
        """Returns the result or the exception of each push."""
        results = [None] * len(source["items"])
        callers = min(source["concurrency"], len(results))
        await self.run_callers(self.client.queue(source["queue"]), callers, enumerate(source["items"]), results)
        return results

    async def push_in_handler(self, reply):
        for result in await self.push_each(reply):
            if isinstance(result, Exception):
                raise result

    async def batch(self, batcher):
        added, close_error = [], None
        for item in self.fields["items"]:
            try:
                added.append(await self.call(batcher.add, **item_arguments(item)))
            except queengate.QueengateError as error:
                added.append(error)
        try:
            await self.call(batcher.close)
        except queengate.QueengateError as error:
            close_error = error_fields(error)
        results = []
        for entry in added:
            error = entry if isinstance(entry, Exception) else entry.exception()
            results.append({"error": error_fields(error)} if error else result_fields(entry.result()))
        return {"results": results, "closeError": close_error}

    async def drain(self, queue, reading):
        count, handled, memory = self.fields["count"], itertools.count(1), {}

        def handle(message):
            if name := {count // 5: "early", count: "late"}.get(next(handled)):
                memory[name] = Path("/proc/self/statm").read_text()
            if "late" in memory:
                self.stop.set()

        await self.call(queue.consume, handle, stop=self.stop, **reading)
        return memory

    async def load(self, queue):
        c = self.fields
        batcher = await self.call(queue.batcher, **options(c, max_buffered="buffer"))
        consumed = itertools.count()  # atomic, unlike += on several threads
        work = asyncio.gather(
            self.call(self.produce, batcher),
            self.call(queue.consume, lambda _: next(consumed), start="all", stop=self.stop,
                      **options(c, group="group", concurrency="concurrency", batch="batch")),
            return_exceptions=True)
        await asyncio.sleep(c["durationMs"] / 1000)
        at_end = {"pushed": self.counts["pushed"], "consumed": next(consumed)}
        self.stop.set()
        for error in filter(None, await work):
            self.count_error(error)
        return {**self.counts, **at_end}

    def load_items(self):
        data = "x" * self.fields.get("payloadBytes", 0)
        for partition in itertools.cycle(range(self.fields.get("partitions", 1))):
            if self.stop.is_set():
                return
            yield {"data": data, "partition": f"p{partition}"}

    def count_push(self, future):
        if future.exception():
            self.count_error(future.exception())
        else:
            self.counts["pushed"] += 1

    def count_error(self, error):
        self.counts["errors"] += 1
        self.counts["firstError"] = self.counts["firstError"] or str(error)

    def announce(self, message):
        delivery = next(deliveries)
        reply = replies[delivery] = concurrent.futures.Future()
        self.event("message", delivery=delivery, message=message_fields(message))
        if (quick := self.fields.get("quick")) and message.transaction_id.startswith(quick):
            replies.pop(delivery).set_result({"action": "return"})
        return delivery, reply


class Async(Command):
    Client = queengate.AsyncQueengate
    Event = asyncio.Event

    async def call(self, function, *args, **kwargs):
        result = function(*args, **kwargs)
        return await result if inspect.iscoroutine(result) else result

    async def collect(self, iterator):
        return [value async for value in iterator]

    async def run_callers(self, queue, callers, pending, results):
        async def caller():
            for i, item in pending:
                try:
                    async with asyncio.timeout(options(item, delay="cancelAfterMs").get("delay")):
                        results[i] = await queue.push(**item_arguments(item))
                except Exception as error:
                    results[i] = error

        await asyncio.gather(*(caller() for _ in range(callers)))

    async def produce(self, batcher):
        async with batcher:
            for item in self.load_items():
                (await batcher.add(**item)).add_done_callback(self.count_push)

    async def handle_message(self, message):
        delivery, pending = self.announce(message)
        waiting = asyncio.wrap_future(pending)
        try:
            reply = await asyncio.shield(waiting)
        except asyncio.CancelledError:
            self.event("cancelled", delivery=delivery, text=cancel_text(message))
            if not self.fields.get("stubborn"):
                raise
            reply = await waiting
        raise_reply(reply)
        if reply["action"] == "generator":
            return (each async for each in asyncio.StreamReader())
        if reply["action"] == "pushEach":
            await self.push_in_handler(reply)
        if reply["action"] == "commit":
            try:
                async with message.commit() as tx:
                    add_steps(tx, reply["steps"])
            except queengate.QueengateError as error:
                self.event("committed", delivery=delivery, error=error_fields(error), text=cancel_text(message))
                raise
            self.event("committed", delivery=delivery, alreadyDone=tx.already_done)


class Blocking(Command):
    Client = queengate.Queengate
    Event = threading.Event

    async def call(self, function, *args, **kwargs):
        return await asyncio.to_thread(function, *args, **kwargs)

    async def collect(self, iterator):
        return await self.call(list, iterator)

    async def run_callers(self, queue, callers, pending, results):
        started = threading.Barrier(callers)  # threads start slowly on a busy machine

        def caller():
            started.wait()
            for i, item in pending:
                try:
                    results[i] = queue.push(**item_arguments(item))
                except Exception as error:
                    results[i] = error

        await asyncio.gather(*(self.call(caller) for _ in range(callers)))

    def produce(self, batcher):
        with batcher:
            for item in self.load_items():
                batcher.add(**item).add_done_callback(self.count_push)

    def handle_message(self, message):
        delivery, pending = self.announce(message)
        while not pending.done() and not message.cancelled.is_set():
            with suppress(TimeoutError):
                pending.result(0.05)
        if message.cancelled.is_set():
            self.event("cancelled", delivery=delivery, text=cancel_text(message))
            if not self.fields.get("stubborn"):
                raise RuntimeError("cancelled")
        reply = pending.result()
        raise_reply(reply)
        if reply["action"] == "generator":
            return (each for each in ())
        if reply["action"] == "pushEach":
            asyncio.run_coroutine_threadsafe(self.push_in_handler(reply), self.loop).result()
        if reply["action"] == "commit":
            try:
                with message.commit() as tx:
                    add_steps(tx, reply["steps"])
            except queengate.QueengateError as error:
                self.event("committed", delivery=delivery, error=error_fields(error), text=cancel_text(message))
                raise
            self.event("committed", delivery=delivery, alreadyDone=tx.already_done)


async def main(kind):
    asyncio.get_running_loop().set_default_executor(concurrent.futures.ThreadPoolExecutor(10_000))
    running = set()
    # Lines that arrive together are handled in one turn of the loop, so that their handlers finish together.
    commands = asyncio.StreamReader(limit=1 << 30)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    while line := await commands.readline():
        fields = json.loads(line)
        if fields["op"] == "reply":
            if reply := replies.pop(fields["delivery"], None):
                reply.set_result(fields)
        elif fields["op"] == "stop":
            if stop := stops.get(fields["id"]):
                stop.set()
        else:
            # Threads start in no certain order, and cannot be cancelled.
            task = asyncio.create_task((Async if fields.get("ordered") else kind)(fields).respond())
            running.add(task)
            task.add_done_callback(running.discard)
    os._exit(0)  # without waiting for commands that still run


if __name__ == "__main__":
    asyncio.run(main({"blocking": Blocking, "async": Async}[sys.argv[1]]))
