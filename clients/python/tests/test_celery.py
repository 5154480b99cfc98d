"""Celery beat with a broker that fails, and the settings that it takes from the application."""

import logging
import sqlite3
from contextlib import closing
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from celery import Celery, beat, schedules
from support import DJANGO, Harness, free_address, until

import tenure
import tenure.celery

ADD_ONE_OFF_TASK = """
from django.utils.timezone import now
from django_celery_beat.models import ClockedSchedule, PeriodicTask
clocked = ClockedSchedule.objects.create(clocked_time=now())
PeriodicTask.objects.create(name="invoice", task="invoice", one_off=True, clocked=clocked)
"""


def test_a_task_that_the_broker_did_not_take_is_not_recorded(harness: Harness) -> None:
    assert harness.python("-m", "django", "migrate", **DJANGO).exit_code() == 0
    address = free_address()
    env = {"SCHEDULER": "django", "BROKER": f"redis://{address}", "NO_SCHEDULE": "1", **DJANGO}
    process = harness.beat("ticks", "a", "--max-interval=1", "--loglevel=debug", **env)
    until("the failed connection", lambda: "Not contending" in process.output)
    assert tenure.leader(harness.election, at=harness.url) is None

    broker = harness.redis(address)
    until("the first tick", lambda: "Writing entries" in process.output)
    broker.close()
    assert (
        harness.python("-m", "django", "shell", "-c", ADD_ONE_OFF_TASK, **DJANGO).exit_code() == 0
    )
    until("the release", lambda: tenure.leader(harness.election, at=harness.url) is None)
    with closing(sqlite3.connect(harness.folder / "db.sqlite")) as database:
        query = "select total_run_count, enabled from django_celery_beat_periodictask where one_off"
        assert database.execute(query).fetchall() == [(0, 1)]

    harness.redis(address)
    process.wait_for("tick")


@pytest.mark.parametrize("minutes", [10, 60, 24 * 60])
def test_intervals_ignore_the_repeated_hour_of_autumn(minutes: int) -> None:
    now = datetime(2025, 10, 26, 1, 5, tzinfo=UTC).astimezone(ZoneInfo("Europe/Berlin"))
    app = Celery("tasks")
    app.conf.timezone = "Europe/Berlin"
    every = schedules.schedule(timedelta(minutes=minutes), nowfun=lambda: now, app=app)
    entry = beat.ScheduleEntry("job", "job", schedule=every, app=app)
    entry.last_run_at = tenure.celery._last_tick(entry, now.timestamp())
    is_due, delay = entry.is_due()
    assert not is_due and (now.timestamp() + delay) % (minutes * 60) == 0


def test_any_application_name_works(node: tenure.LocalNode) -> None:
    names = ["shop", "my shop", "my_shop", "магазин" * 50]
    infos = [tenure.celery.Scheduler(Celery(name), lazy=True).info for name in names]
    elections = [info.split("-> ")[1].split(",")[0] for info in infos]
    assert elections[0] == "beat-shop" and len(set(elections)) == len(names)
    assert all(tenure.campaign(name, at=node).try_lead(lambda _: None) for name in elections)


def test_an_application_without_a_name_is_warned(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING):
        tenure.celery.Scheduler(Celery())
    assert "set tenure_election" in caplog.text
