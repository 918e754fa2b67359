"""Measures one path of the Python SDK. README.md describes its input and output."""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable

from queengate import AsyncQueengate, Item

CALLS = 1500  # within the bursts of the key-value store
CONSUMED_BYTES = 30 << 20

config = json.loads(sys.stdin.readline())


async def call_concurrently(call: Callable[[str], Awaitable[object]]) -> tuple[int, float]:
    keys = iter(range(CALLS))

    async def caller() -> None:
        for key in keys:
            await call(str(key))

    began = time.process_time()
    await asyncio.gather(*(caller() for _ in range(config["size"])))
    return CALLS, time.process_time() - began


async def consume(qg: AsyncQueengate) -> tuple[int, float]:
    queue, stop, handled = qg.queue(config["queue"]), asyncio.Event(), 0
    count = CONSUMED_BYTES // len(json.dumps(config["payloads"]))
    await queue.push_many(Item(config["payloads"]) for _ in range(count))

    async def handle(message: object) -> None:
        nonlocal handled
        handled += 1
        if handled == count:
            stop.set()

    began = time.process_time()
    await queue.consume(handle, stop=stop)  # it decodes each payload before it calls the handler
    return count, time.process_time() - began


def parse() -> tuple[int, float]:
    text = json.dumps(config["payloads"])
    count = CONSUMED_BYTES // len(text)
    began = time.process_time()
    for _ in range(count):
        json.loads(text)
    return count, time.process_time() - began


async def measure() -> tuple[int, float]:
    """Returns the number of calls or messages, and their CPU seconds."""
    async with AsyncQueengate(config["address"], config["key"]) as qg:
        queue, kv, payload = qg.queue(config["queue"]), qg.kv(config["queue"]), config["payloads"][0]
        await queue.configure()
        match config["mode"]:
            case "push":
                return await call_concurrently(lambda key: queue.push(payload))
            case "delayed":
                return await call_concurrently(lambda key: queue.push(payload, delay=3600))
            case "timer":
                return await call_concurrently(lambda key: queue.schedule(key, payload, delay=3600))
            case "put":
                return await call_concurrently(lambda key: kv.put(key, payload, ttl=3600))
            case "get":
                return await call_concurrently(kv.get)
            case "consume":
                return await consume(qg)
            case "parse":
                return parse()
    raise ValueError(f"unknown mode {config['mode']!r}")


count, seconds = asyncio.run(measure())
print(count, 1000 * seconds / count, flush=True)
