"""APScheduler with one job each second. Prints `tick SECOND` for each run, and logs the rest."""

import asyncio
import logging
import signal
import sys
import time
from datetime import datetime
from typing import Any

import common
from apscheduler.events import EVENT_JOB_MISSED

import tenure.apscheduler


class TickPrinter(logging.Handler):
    """A job is not told its scheduled time, but the executor logs it just before the call."""

    def emit(self, record: logging.LogRecord) -> None:
        if str(record.msg).startswith("Running job"):
            due = next(arg for arg in record.args or () if isinstance(arg, datetime))
            common.emit("tick", round(due.timestamp() * 1000))


def missed(event: Any) -> None:
    due = event.scheduled_run_time
    print(f"skipping the runs of the job from {due} to {due}: misfire", flush=True)


def start(kind: str, **options: Any) -> Any:
    campaign = tenure.campaign(common.ELECTION, **common.OPTIONS)
    scheduler = getattr(tenure.apscheduler, kind)(campaign, timezone="UTC", **options)
    scheduler.add_listener(missed, EVENT_JOB_MISSED)
    scheduler.start()
    if not scheduler.get_job("tick"):
        scheduler.add_job("time:time", "interval", seconds=1, id="tick")
    return scheduler


async def on_loop() -> None:
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    scheduler = start("AsyncIOScheduler")
    await stop.wait()
    await scheduler.aclose()


logging.getLogger("apscheduler.executors").setLevel(logging.INFO)
logging.getLogger("apscheduler.executors").addHandler(TickPrinter())
if sys.argv[1] == "asyncio":
    asyncio.run(on_loop())
else:
    store = {"type": "sqlalchemy", "url": "sqlite:///db.sqlite"}
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    scheduler = start("BackgroundScheduler", jobstores={"default": store})
    try:
        time.sleep(600)
    finally:
        scheduler.shutdown()
