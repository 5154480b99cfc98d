"""Each plug-in with three replicas: polite restart, kill -9, a pause, and a killed node."""

import contextlib
import re
import sqlite3
import time
from collections.abc import Callable
from datetime import datetime
from itertools import pairwise
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM

import pytest
from support import DJANGO, Harness, Line, Process, assert_no_stale_work, free_address, until

SKIPPED = re.compile(r"skipping the runs of .* from (\S+ \S+) to (\S+ \S+):")
SKIPPED_ONE = re.compile(r"skipping job .* due at ((\S+ \S+)):")
# APScheduler's own line, if the previous tick still runs. Its time lacks the fraction of a second.
STILL_RUNNING = re.compile(r"next run at: (\S+ \S+) UTC.* skipped: maximum number of running")


def inject_faults(harness: Harness, start: Callable[[int], Process], word: str) -> list[Process]:
    """Each fault hits the replica that has just worked. Returns all processes that ran."""
    address = free_address()
    harness.url = f"http://{address}"
    node = harness.node(f"--http={address}")
    replicas = [start(0)]

    def next_worker() -> Process:
        now = time.time_ns()
        worked = until(
            word,
            lambda: [r for r in replicas if any(line.nanos > now for line in r.events(word))],
        )
        # Between two ticks: a crash between sending and recording repeats a task in plain beat too.
        time.sleep(0.3)
        return worked[0]

    next_worker()
    replicas += [start(1), start(2)]
    for signal in (SIGTERM, SIGKILL):
        harness.wait_for_queue(2)
        leader = next_worker()
        leader.send(signal)
        assert leader.exit_code() in (0, -signal)
        replicas.append(start(len(replicas)))
    harness.wait_for_queue(2)
    paused = next_worker()
    paused.send(SIGSTOP)
    assert next_worker() is not paused
    paused.send(SIGCONT)
    next_worker()
    node.close()
    time.sleep(3)  # One lease.
    harness.node(f"--http={address}")
    next_worker()
    next_worker()
    return replicas


def assert_each_tick_ran_once_or_is_logged(replicas: list[Process], send_time: float = 0) -> None:
    """A tick's time may be taken up to `send_time` after the scheduler decided what to skip."""
    lines: list[Line] = [line for replica in replicas for line in replica.events("tick")]
    ticks = sorted(line.token / 1000 for line in lines)
    log = "".join(replica.output for replica in replicas)
    skipped = [
        [datetime.fromisoformat(text).timestamp() for text in span]
        for span in SKIPPED.findall(log) + SKIPPED_ONE.findall(log)
    ]
    for text in STILL_RUNNING.findall(log):
        second = datetime.fromisoformat(f"{text}+00:00").timestamp()
        skipped.append([second, second + 1])
    missed: list[float] = []
    for earlier, later in pairwise(ticks):
        assert later - earlier > 0.5, f"the tick at {later} ran twice"
        periods = int(later - earlier - send_time + 0.01)
        missed += [earlier + offset for offset in range(1, periods)]
    longest_gap = max(later - earlier for earlier, later in pairwise(ticks))
    assert longest_gap > 1.99, "the faults cost no tick, so this test shows nothing"
    for tick in missed:
        assert any(first - 0.01 <= tick <= last + 0.01 for first, last in skipped), tick


def use_write_ahead_log(harness: Harness) -> None:
    """Or a replica that is paused in a query would lock the others out."""
    with contextlib.closing(sqlite3.connect(harness.folder / "db.sqlite")) as database:
        database.execute("pragma journal_mode=wal")


@pytest.mark.parametrize("kind", ["asyncio", "shared"])
def test_apscheduler(harness: Harness, kind: str) -> None:
    use_write_ahead_log(harness)
    replicas = inject_faults(harness, lambda _: harness.python("-m", "replica", kind), "tick")
    assert_each_tick_ran_once_or_is_logged(replicas)


@pytest.mark.parametrize("scheduler", ["ticks:File", "django", "redbeat.RedBeatScheduler"])
def test_celery_beat(harness: Harness, scheduler: str) -> None:
    env = {"SCHEDULER": scheduler}
    if scheduler == "django":
        env.update(DJANGO)
        use_write_ahead_log(harness)
        assert harness.python("-m", "django", "migrate", **DJANGO).exit_code() == 0
    elif "redbeat" in scheduler:
        address = free_address()
        harness.redis(address)
        env["BROKER"] = f"redis://{address}"
    replicas = inject_faults(harness, lambda n: harness.beat("ticks", f"beat{n}", **env), "tick")
    # `ticks:File` prints the time at which a task was due, the others the time after it was sent.
    assert_each_tick_ran_once_or_is_logged(replicas, 0 if scheduler == "ticks:File" else 0.25)


@pytest.mark.parametrize("command", ["uvicorn web:app --uds={}.sock", "django bill"])
def test_a_continuous_body(harness: Harness, command: str) -> None:
    def start(number: int) -> Process:
        return harness.python("-m", *command.format(number).split(), **DJANGO)

    assert_no_stale_work(*inject_faults(harness, start, "work"))
