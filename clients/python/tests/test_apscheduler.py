"""APScheduler in the test's process. `check` also runs this with the oldest supported version."""

import asyncio
import ctypes
import queue
import sqlite3
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from apscheduler.events import EVENT_JOB_SUBMITTED
from apscheduler.executors.pool import ProcessPoolExecutor, ThreadPoolExecutor
from apscheduler.schedulers import asyncio as asyncio_scheduler
from apscheduler.schedulers import background
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger
from support import LONG_TTL, TIMEOUT, request_json, until

import tenure
from tenure.apscheduler import (
    AsyncIOScheduler,
    BackgroundScheduler,
    leadership,
    once_per_tick,
    scheduled_time,
)

runs: queue.Queue[tuple[object, int]] = queue.Queue()


def record(name: object = None) -> None:
    runs.put((name, leadership().token))


def work_until_stopped() -> None:
    record("blocker")
    leadership().sleep()


def next_run() -> tuple[object, int]:
    return runs.get(timeout=TIMEOUT)


def now() -> datetime:
    return datetime.now(UTC)


def leader_id() -> str | None:
    leader = tenure.leader("jobs")
    return leader.id if leader else None


class Replicas:
    def __init__(self, store: tenure.testing.Store, database: Path) -> None:
        self.store = store
        self.database = database
        self.created: list[Any] = []

    def create(self, name: str, shared: bool = False, ttl: float = LONG_TTL, **options: Any) -> Any:
        if shared:
            url = f"sqlite:///{self.database}?timeout=0.1"
            options["jobstores"] = {"default": {"type": "sqlalchemy", "url": url}}
        campaign = tenure.campaign("jobs", id=name, ttl=ttl)
        defaults = {"misfire_grace_time": 600}
        scheduler = BackgroundScheduler(campaign, timezone="UTC", job_defaults=defaults, **options)
        self.created.append(scheduler)
        return scheduler

    def start(self, name: str, **options: Any) -> Any:
        scheduler = self.create(name, **options)
        scheduler.start()
        until("a leader", leader_id)
        return scheduler


@pytest.fixture
def replicas(tmp_path: Path) -> Iterator[Replicas]:
    with tenure.testing.Store() as store:
        replicas = Replicas(store, tmp_path / "jobs")
        yield replicas
        for scheduler in replicas.created:
            if scheduler.running:
                scheduler.shutdown()
    while not runs.empty():
        runs.get()


@pytest.mark.parametrize("shared", [True, False], ids=["returned", "drained"])
@pytest.mark.parametrize("how", ["shutdown", "hand_over"])
def test_queued_jobs_run_exactly_once(replicas: Replicas, shared: bool, how: str) -> None:
    first = replicas.start("a", shared=shared, executors={"default": ThreadPoolExecutor(1)})
    replicas.start("b", shared=shared)
    first.add_job(work_until_stopped)
    assert next_run() == ("blocker", 1)
    for number in range(5):
        first.add_job(record, args=[number])
    until("all to be queued", lambda: not first.get_jobs())
    first.shutdown() if how == "shutdown" else replicas.store.hand_over("jobs")
    assert {next_run() for _ in range(5)} == {(number, 2 if shared else 1) for number in range(5)}
    until("the takeover", lambda: leader_id() == "b")
    assert runs.empty()


def test_a_queued_job_returns_to_its_store_after_a_loss(replicas: Replicas) -> None:
    first = replicas.start("a", shared=True, executors={"default": ThreadPoolExecutor(1)})
    first.add_job(work_until_stopped)
    next_run()
    first.add_job(record)
    until("it to be queued", lambda: not first.get_jobs())
    replicas.store.revoke("jobs")
    assert next_run() == (None, 2)


def test_the_leader_runs_a_job_that_a_follower_adds(replicas: Replicas) -> None:
    replicas.start("a", shared=True).add_job(record)
    next_run()
    replicas.start("b", shared=True).add_job(record, "date", run_date=now() + timedelta(seconds=1))
    assert next_run() == (None, 1)


def test_a_failing_store_repeats_no_job_and_its_leader_steps_down(
    replicas: Replicas, caplog: pytest.LogCaptureFixture
) -> None:
    first = replicas.start("a", shared=True, jobstore_retry_interval=0.1)
    replicas.start("b", shared=True, jobstore_retry_interval=0.1)
    with closing(sqlite3.connect(replicas.database, isolation_level=None)) as database:
        first.add_job(record, "date", run_date=now() + timedelta(seconds=1))
        database.execute("begin immediate")
        until("the step down", lambda: "stepping down" in caplog.text)
    assert next_run()[1] > 1
    until("the job's removal", lambda: not first.get_jobs())
    assert runs.empty()


def test_jobs_due_at_the_start_run_only_if_nobody_else_leads(
    replicas: Replicas, caplog: pytest.LogCaptureFixture
) -> None:
    def start(name: str) -> Any:
        scheduler = replicas.create(name)
        scheduler.add_job(record, "interval", hours=6, next_run_time=now(), args=["refresh"])
        scheduler.add_job(record, args=["before"])
        scheduler.start()
        scheduler.add_job(record, args=["after"])
        return scheduler

    first = start("a")
    assert {next_run()[0] for _ in range(3)} == {"refresh", "before", "after"}
    start("b")
    time.sleep(1.5)  # Long enough for it to count as having waited.
    first.shutdown()
    until("three logged skips", lambda: caplog.text.count("skipping the runs") == 3)
    assert runs.empty()


def test_intervals_have_the_same_phase_everywhere(replicas: Replicas) -> None:
    scheduler = replicas.start("a")
    start_date = now().replace(microsecond=0) + timedelta(minutes=7)
    aligned = scheduler.add_job(record, "interval", hours=1)
    explicit = scheduler.add_job(record, "interval", hours=1, start_date=start_date)
    soon = scheduler.add_job(record, "interval", hours=1, next_run_time=now())
    next_run()
    for job in (aligned, soon):
        until("a full hour", lambda: job.next_run_time.timestamp() % 3600 == 0)  # noqa: B023
    assert explicit.next_run_time == start_date


def test_a_successor_does_not_repeat_a_run_with_jitter(replicas: Replicas) -> None:
    first = replicas.start("a")
    tick = now() - timedelta(seconds=10)
    drawn = now() + timedelta(minutes=5)
    fields = {"hour": tick.hour, "minute": tick.minute, "second": tick.second}
    job = replicas.start("b").add_job(record, "cron", jitter=600, next_run_time=drawn, **fields)
    first.shutdown()
    until("tomorrow's run", lambda: job.next_run_time > tick + timedelta(hours=23))


def test_jobs_resume_after_a_stall_while_an_older_one_still_runs(replicas: Replicas) -> None:
    stalled = threading.Event()
    done = threading.Event()

    def stall() -> None:
        ctypes.PyDLL(None).usleep(2_100_000)
        stalled.set()
        done.wait(TIMEOUT * 2)

    scheduler = replicas.start("a", ttl=2)
    scheduler.add_job(stall)
    stalled.wait(TIMEOUT)
    scheduler.add_job(record)
    assert next_run() == (None, 1)
    done.set()


def test_a_paused_scheduler_does_not_contend(replicas: Replicas) -> None:
    paused = replicas.create("a")
    paused.start(paused=True)
    other = replicas.start("b")
    assert leader_id() == "b"
    paused.resume()
    other.pause()
    until("the takeover", lambda: leader_id() == "a")


def test_an_executor_can_be_removed(replicas: Replicas) -> None:
    replicas.start("a", executors={"spare": ThreadPoolExecutor(1)}).remove_executor("spare")


def test_process_pools_are_rejected(replicas: Replicas) -> None:
    executor = ProcessPoolExecutor(1)
    with pytest.raises(tenure.Error, match="use threads"):
        replicas.start("a", executors={"default": executor})
    executor.shutdown()


def test_a_job_that_shuts_its_scheduler_down_does_not_wait_for_itself(replicas: Replicas) -> None:
    def job() -> None:
        with suppress(RuntimeError):  # APScheduler cannot join the current thread.
            scheduler.shutdown()
        record()

    scheduler = replicas.start("a")
    scheduler.add_job(job)
    next_run()
    until("the release", lambda: leader_id() is None)


def test_a_job_that_is_cancelled_before_it_starts_does_not_block_the_release(
    replicas: Replicas, caplog: pytest.LogCaptureFixture
) -> None:
    def cancel_all_tasks(_event: object) -> None:
        for task in asyncio.all_tasks():
            task.cancel()

    async def main() -> None:
        scheduler = AsyncIOScheduler(tenure.campaign("jobs", ttl=LONG_TTL), timezone="UTC")
        scheduler.add_listener(cancel_all_tasks, EVENT_JOB_SUBMITTED)
        scheduler.add_job(asyncio.sleep, args=[0], misfire_grace_time=None)
        scheduler.start()
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await scheduler.aclose()

    asyncio.run(main())
    assert leader_id() is None and 'skipping job "sleep"' in caplog.text


def recorded_job(node: tenure.LocalNode, name: str, result: str) -> Any:
    def find() -> Any:
        job = request_json(f"{node.url}/v1/jobs/{name.replace('/', '%2F')}")
        return any(run["result"] == result for run in job.get("runs", [])) and job

    return until(f"a run of {name} that has {result}", find)


def test_a_leader_records_its_recurring_jobs(node: tenure.LocalNode, election: str) -> None:
    campaign = tenure.campaign(election, at=node, ttl=LONG_TTL)
    scheduler = BackgroundScheduler(campaign, timezone="UTC")
    scheduler.add_job(lambda: 1 // 0, id="once", misfire_grace_time=None)
    scheduler.add_job(lambda: 1 // 0, "interval", seconds=1, id="bad")
    scheduler.add_job(now, "interval", seconds=1)
    scheduler.start()
    recorded_job(node, f"{election}/bad", "failed")
    assert recorded_job(node, f"{election}/now", "succeeded")["expect_every_ms"] >= 60_000
    scheduler.shutdown()
    assert "code" in request_json(f"{node.url}/v1/jobs/{election}%2Fonce")


def test_once_per_tick_in_threads_and_tasks(node: tenure.LocalNode, election: str) -> None:
    ticks: list[tuple[datetime, int]] = []

    def work() -> None:
        ticks.append((scheduled_time(), leadership().token))

    async def async_work() -> None:
        work()

    async def main() -> None:
        threads = background.BackgroundScheduler(timezone="UTC")
        tasks = asyncio_scheduler.AsyncIOScheduler(timezone="UTC")
        trigger = CronTrigger(second="*", timezone="UTC")
        once_per_tick(threads, election, trigger, at=node, id="a")(work)
        once_per_tick(tasks, election, trigger, at=node, id="b")(async_work)
        for change in threads.start, tasks.start, threads.shutdown:
            change()
            count = len(ticks)
            await asyncio.to_thread(until, "a tick", lambda: len(ticks) > count)  # noqa: B023
        tasks.shutdown()

    asyncio.run(main())
    assert len(dict(ticks)) == len(ticks) and not any(tick.microsecond for tick, _ in ticks)
    assert recorded_job(node, election, "succeeded")["expect_every_ms"] >= 61_000


def test_once_per_tick_refuses_what_replicas_compute_differently() -> None:
    scheduler = background.BackgroundScheduler(timezone="UTC")
    jittered = CronTrigger(hour=3, jitter=5, timezone="UTC")
    for trigger in "cron", jittered, IntervalTrigger(hours=1), DateTrigger():
        with pytest.raises(ValueError, match="would not agree"):
            once_per_tick(scheduler, "job", trigger)
    fixed = IntervalTrigger(hours=1, start_date="2020-01-01", timezone="UTC")
    once_per_tick(scheduler, "job", fixed)
    with pytest.raises(ValueError, match="cannot name a job"):
        once_per_tick(scheduler, "my job", fixed)
