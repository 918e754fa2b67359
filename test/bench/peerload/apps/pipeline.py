"""The Python application of the benchmark group `pipeline`. README.md describes its input and output."""

import asyncio
import itertools
import json
import os
import random
import sys
import time
import traceback
from typing import Any

from queengate import AsyncMessage, AsyncQueengate, Item

STAGES, PARTITIONS, BATCH_SIZE, PRODUCERS = 4, 1000, 100, 8

Event = dict[str, Any]


def new_event(partition: int, seq: int) -> Event:
    return {"partition": partition, "seq": seq, "stage": 0, "type": "order.created",
            "customer": f"cus_{random.getrandbits(52):x}", "amount": random.randrange(100_000) / 100, "currency": "EUR",
            "createdMs": time.time_ns() // 1_000_000}


def id_of(event: Event) -> str:
    return f"{event['partition']}-{event['seq']}"


class Pipeline:
    def __init__(self, config: dict[str, Any]) -> None:
        self.client = AsyncQueengate(config["address"], config["key"])
        self.queues = [self.client.queue(f"{config['queue']}-{stage}") for stage in range(STAGES)]
        self.next_seq = [[0] * PARTITIONS for _ in range(STAGES)]
        self.credits = asyncio.Semaphore(0)
        self.finished = 0

    async def produce(self, first_partition: int) -> None:
        for seq in itertools.count(0, BATCH_SIZE):
            for partition in range(first_partition, PARTITIONS, PRODUCERS):
                await self.credits.acquire()
                events = [new_event(partition, seq + i) for i in range(BATCH_SIZE)]
                await self.queues[0].push_many(Item(e, partition=str(partition), transaction_id=id_of(e)) for e in events)

    def verify(self, stage: int, message: AsyncMessage[Event]) -> Event:
        event = message.data
        expected = self.next_seq[stage][event["partition"]]
        if event["stage"] != stage or event["seq"] != expected or message.offset != expected:
            raise AssertionError(f"stage {stage}: expected {expected}, but got {event} at offset {message.offset}")
        self.next_seq[stage][event["partition"]] += 1
        return event

    async def work(self, stage: int) -> None:
        queue = self.queues[stage]
        while True:
            messages = await queue.pop(wait=30)
            events = [self.verify(stage, message) for message in messages]
            if stage == STAGES - 1:
                self.finished += len(events)
                await queue.ack(*messages)
                continue
            async with self.client.transaction() as tx:
                for message, event in zip(messages, events):
                    event["stage"] += 1
                    tx.push(self.queues[stage + 1], event, partition=message.partition, transaction_id=id_of(event))
                    tx.ack(message)

    async def report(self) -> None:
        while True:
            print(self.finished, 0, flush=True)
            granted = await asyncio.to_thread(sys.stdin.readline)
            if not granted:
                os._exit(0)
            for _ in range(int(granted)):
                self.credits.release()


async def main() -> None:
    config = json.loads(sys.stdin.readline())
    pipeline = Pipeline(config)
    producers = [pipeline.produce(n) for n in range(PRODUCERS)]
    workers = [pipeline.work(n % STAGES) for n in range(STAGES * config["concurrency"])]
    try:
        await asyncio.gather(pipeline.report(), *producers, *workers)
    except Exception:
        traceback.print_exc()
        os._exit(1)  # a thread is reading standard input, and would delay an ordinary exit


asyncio.run(main())
