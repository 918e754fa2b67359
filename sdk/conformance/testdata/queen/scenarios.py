"""Runs one scenario with the queen-mq on PYTHONPATH: scenarios.py NAME QUEUE. URL and KEY come from the environment."""

import asyncio
import logging
import os
import sys
from collections import Counter
from collections.abc import Awaitable, Callable
from importlib.metadata import version
from typing import Any

import httpx
from queen import Queen

Message = dict[str, Any]

MAJOR = int(version("queen-mq").split(".")[0])
QUEUE = sys.argv[2]
OUT = QUEUE + "-out"
GROUP = {"group": "g"}
PATIENCE = 120


def connect(**options: Any) -> Queen:
    return Queen(url=os.environ["URL"], bearer_token=os.environ["KEY"], **options)


def equal(got: Any, want: Any) -> None:
    assert got == want, f"got {got!r}, want {want!r}"


def items(*payloads: Any) -> list[Message]:
    return [{"data": payload} for payload in payloads]


def reader(client: Queen, queue: str = QUEUE) -> Any:
    return client.queue(queue).group("g").subscription_mode("all")


async def pop(builder: Any) -> list[Message]:
    while not (messages := await builder.pop()):
        pass
    return messages


async def refusal(call: Awaitable[Any]) -> str:
    try:
        result = await call
    except Exception as error:
        return str(error)
    raise AssertionError(f"the call succeeded: {result!r}")


async def consume(builder: Any, handler: Callable[[Any], Awaitable[None]], until: Callable[[], Awaitable[bool]]) -> None:
    """Consumes until the condition holds. A consumer that ends earlier is a failure."""
    task = asyncio.ensure_future(builder.consume(handler))
    while not await until():
        if (await asyncio.wait([task], timeout=0.05))[0]:
            raise AssertionError(f"the consumer ended: {task.result()!r}")
    task.cancel()


def pending(count: int) -> Callable[[], Awaitable[bool]]:
    """The condition that the group has this many unfinished messages. The 0.15 SDK cannot read a depth."""
    headers = {"Authorization": "Bearer " + os.environ["KEY"]}
    http = httpx.AsyncClient(base_url=os.environ["URL"], headers=headers, timeout=PATIENCE)

    async def holds() -> bool:
        response = await http.get(f"/api/v1/resources/queues/{QUEUE}/depth?group=g")
        return bool(response.raise_for_status().json()["pending"] == count)

    return holds


async def push(client: Queen) -> None:
    await client.queue(QUEUE).create()
    message = {"data": {"name": "Zoë", "tags": [1, None]}, "transactionId": "first"}
    for status in "queued", "duplicate":
        equal([result["status"] for result in await client.queue(QUEUE).push(message)], [status])
    # 0.15 sends the batches of a buffer concurrently, so it keeps the order only within one batch.
    await client.queue(QUEUE).buffer({"message_count": 2 if MAJOR > 0 else 3}).push(items(1, 2, 3))
    await client.flush_all_buffers()

    messages = await pop(client.queue(QUEUE).batch(10))
    equal([m["data"] for m in messages], [message["data"], 1, 2, 3])
    equal((await client.renew(messages[0]))["success"], True)
    equal((await client.ack(messages))["success"], True)
    equal(await client.queue(QUEUE).wait(False).pop(), [])
    equal((await client.queue(QUEUE).delete())["deleted"], True)


async def consume_in_order(client: Queen) -> None:
    seen: dict[str, list[int]] = {partition: [] for partition in "abc"}
    for partition in seen:
        await client.queue(QUEUE).partition(partition).push(items(*range(10)))

    async def handle(batch: Message | list[Message]) -> None:
        for message in batch if isinstance(batch, list) else [batch]:  # 0.15 pops one message by default
            seen[message["partition"]].append(message["data"])

    await consume(reader(client).concurrency(3), handle, pending(0))
    equal(seen, {partition: list(range(10)) for partition in "abc"})


async def retry(client: Queen) -> None:
    await client.queue(QUEUE).config({"retry_limit": 2}).create()
    await client.queue(QUEUE).push(items("good", "flaky", "broken", "last"))
    seen: list[str] = []

    async def handle(message: Message) -> None:
        seen.append(message["data"])
        if seen[-1] == "broken" or seen == ["good", "flaky"]:
            raise ValueError("no such customer")

    await consume(reader(client).each(), handle, pending(0))
    equal(seen, ["good", "flaky", "flaky", "broken", "broken", "broken", "last"])
    [dead] = (await client.queue(QUEUE).dlq("g").get())["messages"]
    equal(dead["data"], "broken")
    if MAJOR > 0:
        equal(dead["errorMessage"], "no such customer")
    await client.admin.retry_message(dead["partitionId"], dead["transactionId"])
    equal([m["data"] for m in await pop(reader(client))], ["broken"])


async def fail_once(client: Queen, options: dict[str, int]) -> tuple[list[str], list[Message]]:
    """Configures the queue and fails a message. Returns the warnings of configure, and the result of the next pop."""
    configured = await client.queue(QUEUE).config(options).create()
    await client.queue(QUEUE).push(items("job"))
    equal((await client.ack(await pop(reader(client)), False, GROUP))["success"], True)
    return configured.get("warnings", []), await reader(client).wait(False).pop()


async def retry_delay_ignored(client: Queen) -> None:
    [warning], [_] = await fail_once(client, {"retry_delay": 3_600_000})
    assert "retryDelay" in warning and "retryBackoffMs" in warning, warning


async def retry_delay_enforced(client: Queen) -> None:
    equal(await fail_once(client, {"retry_delay": 3_600_000}), ([], []))


async def retry_backoff(client: Queen) -> None:
    equal(await fail_once(client, {"retry_backoff_ms": 3_600_000}), ([], []))


async def unordered(client: Queen) -> None:
    await client.queue(QUEUE).config({"unordered": True}).create()
    await client.queue(QUEUE).config({"retry_backoff_ms": 3_600_000}).create()  # keeps the queue unordered
    jobs = ["held", "broken", *map(str, range(20))]
    await client.queue(QUEUE).push(items(*jobs))
    started: list[str] = []
    release = asyncio.Event()
    others_done, held_done = pending(2), pending(1)

    async def handle(message: Message) -> None:
        started.append(message["data"])
        if message["data"] == "broken":
            raise ValueError("cannot read the image")
        if message["data"] == "held":
            await release.wait()
            equal((await client.renew(message))["success"], True)

    async def finished() -> bool:
        if await others_done():
            release.set()
        return await held_done()

    await consume(reader(client).concurrency(3).each(), handle, finished)
    equal(sorted(started), sorted(jobs))


async def transaction(client: Queen) -> None:
    await client.queue(QUEUE).push(items("order"))
    [message] = await pop(reader(client))

    def forward(payload: str) -> Any:
        return client.transaction().ack(message, "completed", {"consumer_group": "g"}).queue(OUT).push(items(payload)).commit()

    equal((await forward("invoice"))["success"], True)
    await refusal(forward("second invoice"))  # the lease has ended, so the push is rolled back
    equal([m["data"] for m in await pop(reader(client, OUT).batch(10))], ["invoice"])
    assert await pending(0)()


async def unordered_transaction(client: Queen) -> None:
    await client.queue(QUEUE).config({"unordered": True}).create()
    await transaction(client)


async def kv(client: Queen) -> None:
    first = await client.kv.put(QUEUE, "user/1", {"plan": "free"}, ttl_seconds=600)
    assert await client.kv.put(QUEUE, "user/1", {"plan": "pro"}, forever=True, expect=first["version"])
    assert not await client.kv.put(QUEUE, "user/1", {}, forever=True, expect=first["version"])
    equal((await client.kv.get(QUEUE, "user/1"))["value"], {"plan": "pro"})
    equal([await client.kv.once(QUEUE, "user/2", ttl_seconds=600) for _ in range(2)], [True, False])
    equal([row["key"] for row in await client.kv.list_all(QUEUE, "user/", limit=1)], ["user/1", "user/2"])
    equal([bool(await client.kv.incr(QUEUE, "count", max=2, ttl_seconds=600)) for _ in range(3)], [True, True, False])
    assert await client.kv.delete(QUEUE, "user/1")
    assert not await client.kv.get(QUEUE, "user/1")

    for committed in True, False:
        send = client.transaction().once(QUEUE, "sent", ttl_seconds=600).queue(OUT).push(items("mail"))
        equal(bool(await send.commit()), committed)
    equal([m["data"] for m in await pop(reader(client, OUT))], ["mail"])


async def timers(client: Queen) -> None:
    await client.queue(QUEUE).create()
    for key in "moved", "cancelled":
        assert await client.timers.schedule(QUEUE, key, {"timer": key}, delay_ms=3_600_000)
    assert await client.timers.peek(QUEUE, "moved")
    equal([row["timerKey"] for row in await client.timers.list_all(QUEUE, limit=1)], ["cancelled", "moved"])
    assert await client.timers.cancel(QUEUE, "cancelled")
    assert await client.timers.reschedule(QUEUE, "moved", {"timer": "moved"}, delay_ms=1)
    [message] = await pop(reader(client))
    equal(message["data"], {"timer": "moved"})

    follow_up = client.transaction().ack(message, "completed", {"consumer_group": "g"})
    assert await follow_up.timer(QUEUE).key("next").payload({"timer": "next"}).after_ms(1).schedule().commit()
    equal([m["data"] for m in await pop(reader(client))], [{"timer": "next"}])
    equal(await client.timers.list_all(QUEUE), [])


async def locks(client: Queen) -> None:
    lock, rival = client.lock(QUEUE, ttl_seconds=600), client.lock(QUEUE, ttl_seconds=600)
    equal([await lock.acquire(), await rival.acquire(), await lock.renew()], [True, False, True])
    assert await client.transaction().guard(lock).queue(QUEUE).push(items("report")).commit()
    equal([await lock.release(), await rival.acquire()], [True, True])


async def binary_formats(client: Queen) -> None:
    async with connect(binary_push=True, push_compression=True, framed_pop=True) as binary:
        for call in binary.queue(QUEUE).push(items(1)), binary.transaction().queue(QUEUE).push(items(1)).commit():
            error = await refusal(call)
            assert "binary_push" in error, error
        await client.queue(QUEUE).push(items("text"))
        equal([m["data"] for m in await pop(reader(binary))], ["text"])


class Throttled(logging.Handler):
    """Counts the 429s in httpx's request log, by the first part of the route."""

    def __init__(self) -> None:
        super().__init__()
        self.routes: Counter[str] = Counter()
        logging.getLogger("httpx").setLevel(logging.INFO)
        logging.getLogger("httpx").addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        if " 429 " in (line := record.getMessage()):
            self.routes[line.split("/api/v1/")[1].split()[0].split("/")[0]] += 1


async def rate_limit(client: Queen) -> None:
    """Repeats each call until it has been throttled. None fails, and each takes effect once."""
    throttled = Throttled()
    calls: dict[str, Callable[[int], Awaitable[Any]]] = {
        "push": lambda n: client.queue(QUEUE).push(items(n)),
        "transaction": lambda n: client.transaction().queue(QUEUE).push(items(n)).commit(),
        "timers": lambda n: client.timers.schedule(QUEUE, str(n), n, delay_ms=1),
    }
    sent = 0
    for route, call in calls.items():
        while not throttled.routes[route]:
            assert await call(sent)
            sent += 1
    count = 0
    while not throttled.routes["kv"]:
        count += 1
        equal((await client.kv.incr(QUEUE, "count", forever=True))["value"], count)

    seen: list[int] = []

    async def handle(message: Message) -> None:
        seen.append(message["data"])

    async def finished() -> bool:
        return len(seen) >= sent and throttled.routes["pop"] > 0

    await consume(reader(client).timeout_millis(1).each(), handle, finished)
    equal(sorted(seen), list(range(sent)))


async def rate_limit_fails(client: Queen) -> None:
    """The 0.15 SDK does not retry a 429: a push raises, and so does a consumer."""
    async def flood() -> None:
        while True:
            await client.queue(QUEUE).push(items("job"))

    async def handle(message: Message) -> None:
        pass

    throttled = Throttled()
    await refusal(flood())
    await refusal(reader(client).wait(False).consume(handle))
    equal((throttled.routes["push"], throttled.routes["pop"]), (1, 1))


async def rate_limit_delays(client: Queen) -> None:
    """With max_delay_ms, requests above the rate wait at the gateway instead."""
    await asyncio.gather(*(client.queue(QUEUE).push(items(n)) for n in range(5)))
    equal(sorted(m["data"] for m in await pop(reader(client).batch(10))), list(range(5)))


async def main() -> None:
    async with connect() as client, asyncio.timeout(PATIENCE):
        await globals()[sys.argv[1]](client)


asyncio.run(main())
