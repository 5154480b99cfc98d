"""APScheduler, with jobs each second that may be as late as they like."""

import asyncio
import signal
import sys
import time
from typing import Any

import common
from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.executors.pool import ThreadPoolExecutor

import tenure.apscheduler


def first() -> None:
    """While this runs, `second` has been submitted and waits in the executor."""
    time.sleep(0.1)
    common.freeze_if_asked()


def second() -> None:
    token = tenure.apscheduler.leadership().token
    common.emit("work", token)
    time.sleep(0.3)
    common.emit("over", token)


async def first_async() -> None:
    common.freeze_if_asked()


async def second_async() -> None:
    token = tenure.apscheduler.leadership().token
    common.emit("work", token)
    try:
        await asyncio.sleep(0.3)
    finally:
        await asyncio.sleep(0.1)
        common.emit("over", token)


def executed(event: Any) -> None:
    if event.job_id == "2":
        common.emit("ran", int(event.scheduled_run_time.timestamp()))


def scheduler_with(*jobs: object, **options: Any) -> Any:
    campaign = tenure.campaign(common.ELECTION, **common.OPTIONS)
    late = {"misfire_grace_time": None, "coalesce": False}
    scheduler = getattr(tenure.apscheduler, sys.argv[1])(campaign, job_defaults=late, **options)
    scheduler.add_listener(executed, EVENT_JOB_EXECUTED)
    for number, job in enumerate(jobs, 1):
        scheduler.add_job(job, "cron", second="*", id=str(number))
    return scheduler


async def on_loop() -> None:
    scheduler, stop = scheduler_with(first_async, second_async), asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    scheduler.start()
    await stop.wait()
    await scheduler.aclose()


if sys.argv[1] == "AsyncIOScheduler":
    asyncio.run(on_loop())
else:
    scheduler = scheduler_with(first, second, executors={"default": ThreadPoolExecutor(1)})
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        scheduler.start()
        time.sleep(600)
    finally:
        scheduler.shutdown()
