"""A plain asyncio application on Queengate, for the modes push and work. README.md describes its input and output."""

import asyncio
import json
import os
import random
import sys
import threading

from queengate import AsyncQueengate

config = json.loads(sys.stdin.readline())
count = 0


def report() -> None:
    while True:
        print(count, 0, flush=True)
        if not sys.stdin.readline():
            os._exit(0)


async def token() -> str:
    return str(config["token"])


async def handle(_message: object) -> None:
    global count
    count += 1


async def main() -> None:
    credential = {"key": token, "cluster": config["cluster"]} if config["token"] else {"key": config["key"]}
    jobs = AsyncQueengate(config["address"], **credential).queue(config["queue"])

    async def push_forever() -> None:
        global count
        while True:
            await jobs.push(random.choice(config["payloads"]))
            count += 1

    if config["mode"] == "work":
        await jobs.consume(handle, concurrency=config["concurrency"])
    else:
        await asyncio.gather(*(push_forever() for _ in range(config["concurrency"])))


threading.Thread(target=report, daemon=True).start()
asyncio.run(main())
