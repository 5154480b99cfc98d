"""The plug-ins in their real frameworks: two instances, a freeze and SIGTERM."""

import os
import time
from collections.abc import Callable
from signal import SIGCONT, SIGSTOP, SIGTERM

import pytest
from support import DJANGO, Harness, Process, assert_no_stale_work

import tenure


def freeze_and_hand_over(
    harness: Harness, start: Callable[[str], Process], freezes_itself: bool
) -> list[Process]:
    """The first leads and freezes; the second leads and gets SIGTERM; the first leads again."""
    first = start("a")
    first.wait_for("work")
    second = start("b")
    harness.wait_for_queue()
    assert not second.events("work")
    if freezes_itself:
        (harness.folder / "freeze").touch()
        frozen = first.wait_for("freezes").nanos
    else:
        first.send(SIGSTOP)
    second.wait_for("work", after=second.wait_for("work").nanos)
    thawed = first.send(SIGCONT)
    harness.wait_for_queue()
    second.wait_for("work", after=time.time_ns())
    stopped = second.send(SIGTERM)
    again = first.wait_for("work", after=frozen if freezes_itself else thawed)
    assert again.nanos > stopped, "it worked after the thaw"
    assert second.exit_code() in (0, -SIGTERM)  # uvicorn raises the signal again at its end.
    assert again.nanos > max(line.nanos for line in second.lines if line.word != "ran")
    # APScheduler logs each job that is cancelled or not started.
    assert "Traceback" not in second.output or "raised an exception" in second.output
    return [first, second]


@pytest.mark.parametrize("thread", ["", "yes"], ids=["task", "thread"])
def test_fastapi(harness: Harness, thread: str) -> None:
    def start(name: str) -> Process:
        return harness.python("-m", "uvicorn", "web:app", f"--uds={name}.sock", THREAD=thread)

    first, second = freeze_and_hand_over(harness, start, freezes_itself=False)
    assert second.lines[-1].word == "over"
    assert_no_stale_work(first, second)


def test_django(harness: Harness) -> None:
    first, second = freeze_and_hand_over(
        harness, lambda _: harness.python("-m", "django", "bill", **DJANGO), False
    )
    assert second.lines[-1].word == "over" and second.exit_code() == 0
    assert_no_stale_work(first, second)


@pytest.mark.parametrize("kind", ["BackgroundScheduler", "BlockingScheduler", "AsyncIOScheduler"])
def test_apscheduler(harness: Harness, kind: str) -> None:
    first, second = freeze_and_hand_over(
        harness, lambda _: harness.python("-m", "jobs", kind), freezes_itself=True
    )
    first.wait_for("ran", after=time.time_ns())
    seconds = [line.token for line in first.events("ran") + second.events("ran")]
    assert len(seconds) == len(set(seconds)), "a job ran twice"
    assert len(second.events("over")) == len(second.events("work"))
    assert_no_stale_work(first, second)


def test_celery_beat(harness: Harness) -> None:
    assert harness.python("-m", "tasks", "b").exit_code() == 0
    first, second = freeze_and_hand_over(
        harness, lambda name: harness.beat("tasks", name, SCHEDULER="tasks:Freezing"), True
    )
    assert "often is not sent" in first.output
    assert not second.events("daily"), "it sent what was due under other leaders"
    assert second.exit_code() == 0


def test_one_worker_of_a_preloading_gunicorn_leads(harness: Harness) -> None:
    options = "-w 3 --preload -b unix:web.sock -c python:preloaded preloaded:app"
    server = harness.python("-m", "gunicorn", *options.split(), HOME=str(harness.folder))
    leader = server.wait_for("pid")
    harness.wait_for_queue(2)
    assert [line.token for line in server.events("inherits")] == [0, 0, 0]
    os.kill(leader.token, SIGTERM)
    assert server.wait_for("pid", after=leader.nanos).nanos > server.wait_for("over").nanos
    master = tenure.leader(f"{harness.election}-master", at=harness.url)
    assert master and master.id.endswith(f"-{server.popen.pid}")
    assert_no_stale_work(server)
