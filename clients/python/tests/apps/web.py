"""FastAPI, with a body that is a task or a thread."""

import asyncio
import os

import common
from fastapi import FastAPI

import tenure.asgi


async def body(leadership: tenure.Leadership) -> None:
    try:
        while common.step(leadership):
            await asyncio.sleep(0.1)
    finally:
        await asyncio.sleep(0.3)
        common.emit("over", leadership.token)


campaign = tenure.campaign(common.ELECTION, **common.OPTIONS)
app = FastAPI(lifespan=tenure.asgi.lifespan(campaign, common.body if os.getenv("THREAD") else body))
