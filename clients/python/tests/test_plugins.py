"""The plug-ins in their real frameworks: two instances, a freeze and SIGTERM."""

from __future__ import annotations

import os
import time
from signal import SIGCONT, SIGSTOP, SIGTERM
from typing import Callable

import pytest
from support import DJANGO, Process, Stage, assert_no_stale_work

import tenure


def play(stage: Stage, start: Callable[[str], Process], freezes_itself: bool) -> list[Process]:
    """The first leads and freezes; the second leads and gets SIGTERM; the first leads again."""
    first = start("a")
    first.says("work")
    second = start("b")
    stage.waits()
    assert not second.said("work")
    if freezes_itself:
        (stage.folder / "freeze").touch()
        frozen = first.says("freezes").nanos
    else:
        first.send(SIGSTOP)
    second.says("work", after=second.says("work").nanos)
    thawed = first.send(SIGCONT)
    stage.waits()
    second.says("work", after=time.time_ns())
    stopped = second.send(SIGTERM)
    again = first.says("work", after=frozen if freezes_itself else thawed)
    assert again.nanos > stopped, "it worked after the thaw"
    assert second.exit_code() in (0, -SIGTERM)  # uvicorn raises the signal again at its end.
    assert again.nanos > max(it.nanos for it in second.lines if it.word != "ran")
    # APScheduler logs each job that is cancelled or not started.
    assert "Traceback" not in second.other or "raised an exception" in second.other
    return [first, second]


@pytest.mark.parametrize("thread", ["", "yes"], ids=["task", "thread"])
def test_fastapi(stage: Stage, thread: str) -> None:
    def start(name: str) -> Process:
        return stage.python("-m", "uvicorn", "web:app", f"--uds={name}.sock", THREAD=thread)

    first, second = play(stage, start, freezes_itself=False)
    assert second.lines[-1].word == "over"
    assert_no_stale_work(first, second)


def test_django(stage: Stage) -> None:
    first, second = play(stage, lambda _: stage.python("-m", "django", "bill", **DJANGO), False)
    assert second.lines[-1].word == "over" and second.exit_code() == 0
    assert_no_stale_work(first, second)


@pytest.mark.parametrize("kind", ["BackgroundScheduler", "BlockingScheduler", "AsyncIOScheduler"])
def test_apscheduler(stage: Stage, kind: str) -> None:
    first, second = play(stage, lambda _: stage.python("-m", "jobs", kind), freezes_itself=True)
    first.says("ran", after=time.time_ns())
    seconds = [line.token for line in first.said("ran") + second.said("ran")]
    assert len(seconds) == len(set(seconds)), "a job ran twice"
    assert len(second.said("over")) == len(second.said("work"))
    assert_no_stale_work(first, second)


def test_celery_beat(stage: Stage) -> None:
    assert stage.python("-m", "tasks", "b").exit_code() == 0
    first, second = play(
        stage, lambda name: stage.beat("tasks", name, SCHEDULER="tasks:Freezing"), True
    )
    assert "often is not sent" in first.other
    assert not second.said("daily"), "it sent what was due under other leaders"
    assert second.exit_code() == 0


def test_one_worker_of_a_preloading_gunicorn_leads(stage: Stage) -> None:
    options = "-w 3 --preload -b unix:web.sock -c python:preloaded preloaded:app"
    server = stage.python("-m", "gunicorn", *options.split(), HOME=str(stage.folder))
    leader = server.says("pid")
    stage.waits(2)
    assert [line.token for line in server.said("inherits")] == [0, 0, 0]
    os.kill(leader.token, SIGTERM)
    assert server.says("pid", after=leader.nanos).nanos > server.says("over").nanos
    master = tenure.leader(f"{stage.election}-master", at=stage.url)
    assert master and master.id.endswith(f"-{server.popen.pid}")
    assert_no_stale_work(server)
