"""Case 24: three replicas of an application with a scheduler plug-in, through four faults."""

import itertools
import re
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from cases_faults import urls
from fixture import Fixture, case
from processes import Process, expect, until

PERIOD = 2
"""Seconds between two ticks."""
LOG_DELAY = 12
"""A skip is logged when its attempt has given up, which can be this many seconds later."""
_LOG_LINE = re.compile(r"^(\S+ \S+) .*(?:skipping|cannot take|Unexpected error)", re.MULTILINE)


class Run(NamedTuple):
    begin: float
    end: float | None
    tick: int
    replica: Process


def runs(replicas: list[Process]) -> list[Run]:
    found = []
    for replica in replicas:
        text = replica.out.read_text()
        ends = dict(re.findall(r"^end (\d+) (\d{13})$", text, re.MULTILINE))
        for fired, at in re.findall(r"^begin (\d+) (\d{13})$", text, re.MULTILINE):
            end = int(ends[fired]) / 1000 if fired in ends else None
            tick = int(int(fired) / 1000 + 0.1) // PERIOD * PERIOD
            found.append(Run(int(at) / 1000, end, tick, replica))
    return sorted(found, key=lambda run: run.begin)


def logged_skips(replicas: list[Process]) -> list[float]:
    stamps = (stamp for replica in replicas for stamp in _LOG_LINE.findall(replica.errors()))
    times = (datetime.strptime(stamp, "%Y/%m/%d %H:%M:%S") for stamp in stamps)
    return [at.replace(tzinfo=UTC).timestamp() for at in times]


def pairs(done: list[Run]) -> list[tuple[Run, Run]]:
    """Of different replicas: a stalled scheduler may label a tick with the next tick's time."""
    return [(a, b) for a, b in itertools.combinations(done, 2) if a.replica is not b.replica]


def check_exclusion(done: list[Run], *, has_slots: bool) -> Iterator[str]:
    for run, other in pairs(done):
        if has_slots and run.tick == other.tick:
            yield f"tick {run.tick} ran twice"
        if run.end and run.end > other.begin and not run.replica.freezes:
            yield f"ticks {run.tick} and {other.tick} overlap"


def three_replicas(
    fixture: Fixture, plugin: str, *, has_slots: bool, standby_has_ticks: bool = True
) -> None:
    nodes = fixture.nodes(3)
    replicas: list[Process] = []

    def start() -> None:
        replicas.append(fixture.replica(plugin, urls(nodes)))

    def next_run() -> Run:
        since = time.time()
        return until(
            "a tick runs", lambda: next((r for r in runs(replicas) if r.begin > since), None)
        )

    def all_started() -> None:
        until("all have started", lambda: all("started" in r.out.read_text() for r in replicas))

    fixture.final_checks.append(lambda: check_exclusion(runs(replicas), has_slots=has_slots))
    for _ in range(3):
        start()
    all_started()
    for fault in Process.terminate, Process.kill:
        victim = next_run().replica
        fault(victim)
        victim.wait_exit()
        start()
        # A replica that is alone logs nothing for a tick that its busy scheduler never fires.
        all_started()
    paused = next_run().replica
    paused.freeze()
    next_run()
    paused.thaw()
    next_run()
    nodes[0].process.kill()  # Every replica prefers this one.
    next_run()
    next_run()

    done = runs(replicas)
    # Without a slot, a new leader whose timer is late can repeat the tick of a killed one.
    for run, other in pairs(done):
        expect(run.tick != other.tick, f"tick {run.tick} ran twice")
    missed = sorted(set(range(done[0].tick, done[-1].tick, PERIOD)) - {run.tick for run in done})
    skips = logged_skips(replicas)
    for tick in missed if standby_has_ticks else []:
        logged = any(tick - 1 <= at <= tick + LOG_DELAY for at in skips)
        expect(logged, f"tick {tick} was missed without a log line")
    fixture.notes.append(f"{len(done)} ticks ran, {len(missed)} missed")


@case(24, "gocron's Elector", only="go")
def gocron_elector(fixture: Fixture) -> None:
    three_replicas(fixture, "gocron-elector", has_slots=False)


@case(24, "gocron's Locker", only="go")
def gocron_locker(fixture: Fixture) -> None:
    three_replicas(fixture, "gocron-locker", has_slots=True)


@case(24, "ShedLock", only="java")
def shedlock(fixture: Fixture) -> None:
    three_replicas(fixture, "shedlock", has_slots=True)


@case(24, "Spring Integration", only="java")
def spring(fixture: Fixture) -> None:
    """A standby's poller is stopped, so it has no tick that it could log."""
    three_replicas(fixture, "spring", has_slots=False, standby_has_ticks=False)
