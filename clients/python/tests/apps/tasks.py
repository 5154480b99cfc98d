"""Celery, with a task four times a second and one that is due in twelve hours."""

import os
import sys
from datetime import timedelta
from typing import Any

import common
from celery import Celery, beat, schedules, signals

app = Celery("tasks", broker="memory://")
daily = schedules.crontab(minute=0, hour=(app.now().hour + 12) % 24)
app.conf.update(
    timezone="UTC",
    tenure_election=common.ELECTION,
    tenure_options=common.OPTIONS,
    tenure_scheduler=os.getenv("SCHEDULER"),
    beat_schedule={
        "often": {"task": "work", "schedule": 0.25},
        "daily": {"task": "daily", "schedule": daily},
    },
)


def sent(sender: str, **_: Any) -> None:
    common.emit(sender)


signals.before_task_publish.connect(sent)


class Freezing(beat.PersistentScheduler):  # type: ignore[misc]
    def apply_entry(self, *args: Any, **options: Any) -> None:
        common.freeze_if_asked()
        super().apply_entry(*args, **options)


if __name__ == "__main__":  # Writes the file of a beat that last led two days ago.
    scheduler = beat.PersistentScheduler(app, schedule_filename=sys.argv[1])
    scheduler.schedule["daily"].last_run_at -= timedelta(days=2)
    scheduler.close()
