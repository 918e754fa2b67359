"""A FastAPI application that pushes from both kinds of endpoint, and consumes in the background."""

import asyncio
import os
from contextlib import asynccontextmanager

from fastapi import FastAPI
from fastapi.responses import PlainTextResponse

from queengate import AsyncQueengate, Queengate

qg = AsyncQueengate(os.environ["URL"], os.environ["KEY"])
jobs = qg.queue(os.environ["QUEUE"])
blocking_jobs = Queengate(os.environ["URL"], os.environ["KEY"]).queue(os.environ["QUEUE"])
batcher = jobs.batcher(linger=600)


async def handle(message):
    async with message.commit() as tx:
        tx.push(jobs.name + "-done", message.data)


@asynccontextmanager
async def lifespan(app):
    async with qg:  # closing stops the consumer and flushes the batcher
        consumer = asyncio.create_task(jobs.consume(handle, group="g", start="all"))
        yield
    await consumer


app = FastAPI(lifespan=lifespan, default_response_class=PlainTextResponse)


@app.get("/push/{job}")
def push(job: str):
    return blocking_jobs.push(job).status


@app.get("/async/{job}")
async def push_async(job: str):
    return (await jobs.push(job)).status


@app.get("/batch/{job}")
async def batch(job: str):
    await batcher.add(job)
    return "queued"
