"""Celery with one task each second. Prints `tick MILLISECONDS` for each that is sent."""

import os
import time
from typing import Any

import common
from celery import Celery, beat, signals

app = Celery("billing app", broker=os.getenv("BROKER", "memory://"))
app.conf.update(
    timezone="UTC",
    tenure_options=common.OPTIONS,
    tenure_election=common.ELECTION,
    beat_scheduler=os.environ["SCHEDULER"],
    beat_schedule={} if os.getenv("NO_SCHEDULE") else {"tick": {"task": "tick", "schedule": 1}},
    redbeat_redis_url=os.getenv("BROKER"),
)
reserved: list[Any] = []


class File(beat.PersistentScheduler):  # type: ignore[misc]
    """Celery's own scheduler, which also notes the tick that a task is sent for."""

    def reserve(self, entry: Any) -> Any:
        reserved[:] = [super().reserve(entry)]
        return reserved[0]


def sent(**_: Any) -> None:
    tick = reserved[0].last_run_at.timestamp() if reserved else time.time()
    common.emit("tick", round(tick * 1000))


signals.after_task_publish.connect(sent)
