"""Signals, forks, freezes and restarts, with real processes."""

from __future__ import annotations

import os
import time
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM

import pytest
from support import Stage, ask, assert_no_stale_work, free_address, until

import tenure

both = pytest.mark.parametrize("kind", ["", "--asyncio"])


@both
def test_sigterm_lets_the_step_end_before_the_next_leads(stage: Stage, kind: str) -> None:
    first = stage.worker(f"{kind} --rude --step-ms 2000 --ttl-ms 120000")
    first.says("work")
    second = stage.worker(kind)
    stage.waits()
    first.send(SIGTERM)
    assert second.says("elected").nanos > first.says("over").nanos
    assert first.says("over").nanos - first.said("work")[-1].nanos >= 2e9
    assert (first.exit_code(), first.other) == (0, "")


CLOSES_IN_A_HANDLER = """
import os, signal, time, tenure
def say(word): print(word, 0, time.time_ns(), flush=True)
def body(leadership):
    say("elected")
    leadership.sleep()
    time.sleep(0.5)
    say("over")
campaign = tenure.campaign(os.environ["ELECTION"], ttl=120)
signal.signal(signal.SIGTERM, lambda *_: (campaign.close(), say("closed"), os._exit(0)))
campaign.start(body)
while True:
    time.sleep(1)
"""


def test_close_in_a_handler_waits_for_a_body_in_another_thread(stage: Stage) -> None:
    process = stage.python("-c", CLOSES_IN_A_HANDLER)
    process.says("elected")
    process.send(SIGTERM)
    assert process.exit_code() == 0
    assert [line.word for line in process.lines] == ["elected", "over", "closed"]


def test_exit_waits_for_a_body_in_the_background(stage: Stage) -> None:
    program = CLOSES_IN_A_HANDLER.replace('campaign.close(), say("closed"), os._exit(0)', "exit()")
    url = stage.url.replace("127.0.0.1", "localhost")
    process = stage.python("-c", program, TENURE_HTTP=url)
    process.says("elected")
    process.send(SIGTERM)
    assert (process.exit_code(), process.other, process.lines[-1].word) == (0, "", "over")


@both
def test_a_child_neither_leads_nor_disturbs(stage: Stage, kind: str) -> None:
    parent = stage.worker(f"{kind} --fork --ttl-ms 30000")
    token = parent.says("work").token
    children = Path(f"/proc/{parent.popen.pid}/task/{parent.popen.pid}/children")
    child = until("the child", lambda: children.read_text().strip())
    until("its end", lambda: ") Z " in Path(f"/proc/{child}/stat").read_text())
    assert parent.says("work", after=time.time_ns()).token == token
    leader = tenure.leader(stage.election, at=stage.url)
    assert leader and leader.token == token
    parent.send(SIGTERM)
    assert (parent.exit_code(), parent.other) == (0, "")
    assert [it.word for it in parent.lines if it.word != "work"] == [
        *("started", "elected", "over", "left")
    ]


FORKS_AND_CONTENDS = """
import os, time, tenure
campaign = tenure.campaign(os.environ["ELECTION"], ttl=120)
def say(word, leadership): print(word, leadership.token, time.time_ns(), flush=True)
def body(leadership):
    say("parent", leadership)
    if os.fork() == 0:
        campaign.lead(lambda own: say("child", own))
        os._exit(0)
    time.sleep(600)
campaign.lead(body)
"""


def test_a_child_contends_itself_and_follows_its_killed_parent(stage: Stage) -> None:
    process = stage.python("-Wignore", "-c", FORKS_AND_CONTENDS)
    token = process.says("parent").token
    stage.waits()
    killed = process.send(SIGKILL)
    child = process.says("child")  # Long before the lease is over.
    assert child.token > token and child.nanos > killed


@both
def test_after_a_freeze_no_step_is_stale(stage: Stage, kind: str) -> None:
    options = f"{kind} --ttl-ms 2000 --hang-ms 2000"
    first = stage.worker(options)
    first.says("work")
    second = stage.worker(options)
    stage.waits()
    first.send(SIGSTOP)
    second.says("work")
    first.says("over", after=first.send(SIGCONT))
    first.says("work", after=second.send(SIGTERM))
    assert_no_stale_work(first, second)


@both
def test_a_busy_interpreter_keeps_its_token(stage: Stage, kind: str) -> None:
    first = stage.worker(f"{kind} --ttl-ms 3000 --busy-ms 4500")
    token = first.says("work").token
    second = stage.worker()
    assert first.says("work", after=first.says("over").nanos).token == token
    assert not second.said("elected")


def test_the_kernel_ends_a_body_that_outlasts_its_lease(stage: Stage) -> None:
    first = stage.worker("--kill --ttl-ms 3000 --hang-ms 3000 --busy-ms 600000")
    first.says("work")
    second = stage.worker()
    assert first.exit_code() == -SIGKILL
    assert_no_stale_work(first, second)


OUTLIVES_ITS_TIMER = """
import os, time, tenure
tenure.campaign(os.environ["ELECTION"], ttl=3, on_overrun="kill").lead(lambda it: it.sleep(3.5))
time.sleep(3.2)
"""


def test_the_kernel_spares_who_is_renewed_or_has_returned(stage: Stage) -> None:
    assert stage.python("-c", OUTLIVES_ITS_TIMER).exit_code() == 0


def test_a_killed_leader_starts_again_under_its_id(stage: Stage) -> None:
    first = stage.worker("--id a --ttl-ms 120000")
    token = first.says("work").token
    first.send(SIGKILL)
    assert stage.worker("--id a").says("work").token > token


def test_it_waits_for_its_node_and_keeps_its_token_over_a_restart(stage: Stage) -> None:
    address = free_address()
    worker = stage.worker("--id a --ttl-ms 20000", TENURE_HTTP=f"{free_address()}, {address}")
    until("a complaint", lambda: "no Tenure port is reachable" in worker.other)
    node = stage.node(f"--http={address}")
    token = worker.says("work").token
    node.close()
    stage.node(f"--http={address}")
    check = f"http://{address}/v1/elections/{stage.election}/candidates/a/check"
    until("the tenure at the new port", lambda: ask(check, {}).get("token") == token)
    assert worker.says("work", after=time.time_ns()).token == token
    assert not worker.said("over")


def test_a_body_is_told_in_time_when_its_node_freezes(stage: Stage) -> None:
    address = free_address()
    node = stage.node(f"--http={address}")

    def body(leadership: tenure.Leadership) -> None:
        node.send(SIGSTOP)
        leadership.sleep()
        left.append(leadership.remaining())
        campaign.close()

    left: list[float] = []
    campaign = tenure.campaign("jobs", at=address, ttl=5)
    campaign.lead(body)
    assert 0 < left[0] <= 1


def test_a_hundred_elections_share_one_thread_and_few_connections(stage: Stage) -> None:
    worker = stage.worker("--asyncio --elections 100 --step-ms 5000 --ttl-ms 20000")
    until("all tenures", lambda: len(worker.said("elected")) == 100)
    process = Path(f"/proc/{worker.popen.pid}")
    assert len(os.listdir(process / "task")) == 2
    assert len(os.listdir(process / "fd")) < 100 + 16
    worker.send(SIGTERM)
    assert (worker.exit_code(), worker.other, len(worker.said("over"))) == (0, "", 100)


STARTS_A_NODE_IN_A_THREAD = """
import threading, time, tenure
nodes = []
thread = threading.Thread(target=lambda: nodes.append(tenure.local("data")))
thread.start()
thread.join()
time.sleep(0.2)
print(nodes[0].url, flush=True)
tenure.campaign("jobs", at=nodes[0]).lead(lambda it: print("led", it.token, 1, flush=True))
time.sleep(600)
"""


def test_a_local_node_ends_with_its_parent_and_not_before(stage: Stage) -> None:
    parent = stage.python("-c", STARTS_A_NODE_IN_A_THREAD, TENURE_JOIN=free_address())
    token = parent.says("led").token
    with pytest.raises(tenure.Error, match="did not start"):
        tenure.local(http=parent.other.strip().removeprefix("http://"))
    parent.send(SIGKILL)

    def is_gone() -> bool:
        try:
            ask(parent.other.strip() + "/v1")
        except OSError:
            return True
        return False

    until("the node's end", is_gone)
    assert stage.python("-c", STARTS_A_NODE_IN_A_THREAD).says("led").token > token


def test_a_missing_program_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TENURE_PROGRAM", "/no/such/tenure")
    with pytest.raises(tenure.Error, match="/no/such/tenure cannot be started"):
        tenure.local()
