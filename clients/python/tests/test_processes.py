"""Signals, forks, freezes and restarts, with real processes."""

import os
import time
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM

import pytest
from support import Harness, assert_no_stale_work, free_address, request_json, until

import tenure

both = pytest.mark.parametrize("kind", ["", "--asyncio"])


@both
def test_sigterm_lets_the_step_end_before_the_next_leads(harness: Harness, kind: str) -> None:
    first = harness.worker(f"{kind} --rude --step-ms 2000 --ttl-ms 120000")
    first.wait_for("work")
    second = harness.worker(kind)
    harness.wait_for_queue()
    first.send(SIGTERM)
    assert second.wait_for("elected").nanos > first.wait_for("over").nanos
    assert first.wait_for("over").nanos - first.events("work")[-1].nanos >= 2e9
    assert (first.exit_code(), first.output) == (0, "")


CLOSES_IN_A_HANDLER = """
import os, signal, time, tenure
def emit(word): print(word, 0, time.time_ns(), flush=True)
def body(leadership):
    emit("elected")
    leadership.sleep()
    time.sleep(0.5)
    emit("over")
campaign = tenure.campaign(os.environ["ELECTION"], ttl=120)
signal.signal(signal.SIGTERM, lambda *_: (campaign.close(), emit("closed"), os._exit(0)))
campaign.start(body)
while True:
    time.sleep(1)
"""


def test_close_in_a_handler_waits_for_a_body_in_another_thread(harness: Harness) -> None:
    process = harness.python("-c", CLOSES_IN_A_HANDLER)
    process.wait_for("elected")
    process.send(SIGTERM)
    assert process.exit_code() == 0
    assert [line.word for line in process.lines] == ["elected", "over", "closed"]


def test_exit_waits_for_a_body_in_the_background(harness: Harness) -> None:
    program = CLOSES_IN_A_HANDLER.replace('campaign.close(), emit("closed"), os._exit(0)', "exit()")
    url = harness.url.replace("127.0.0.1", "localhost")
    process = harness.python("-c", program, TENURE_HTTP=url)
    process.wait_for("elected")
    process.send(SIGTERM)
    assert (process.exit_code(), process.output, process.lines[-1].word) == (0, "", "over")


@both
def test_forked_child_does_not_lead_or_affect_its_parent(harness: Harness, kind: str) -> None:
    parent = harness.worker(f"{kind} --fork --ttl-ms 30000")
    token = parent.wait_for("work").token
    children = Path(f"/proc/{parent.popen.pid}/task/{parent.popen.pid}/children")
    child = until("the child", lambda: children.read_text().strip())
    until("its end", lambda: ") Z " in Path(f"/proc/{child}/stat").read_text())
    assert parent.wait_for("work", after=time.time_ns()).token == token
    leader = tenure.leader(harness.election, at=harness.url)
    assert leader and leader.token == token
    parent.send(SIGTERM)
    assert (parent.exit_code(), parent.output) == (0, "")
    assert [line.word for line in parent.lines if line.word != "work"] == [
        *("started", "elected", "over", "left")
    ]


FORKS_AND_CONTENDS = """
import os, time, tenure
campaign = tenure.campaign(os.environ["ELECTION"], ttl=120)
def emit(word, leadership): print(word, leadership.token, time.time_ns(), flush=True)
def body(leadership):
    emit("parent", leadership)
    if os.fork() == 0:
        campaign.lead(lambda own: emit("child", own))
        os._exit(0)
    time.sleep(600)
campaign.lead(body)
"""


def test_a_child_contends_itself_and_follows_its_killed_parent(harness: Harness) -> None:
    process = harness.python("-Wignore", "-c", FORKS_AND_CONTENDS)
    token = process.wait_for("parent").token
    harness.wait_for_queue()
    killed = process.send(SIGKILL)
    child = process.wait_for("child")  # Long before the lease is over.
    assert child.token > token and child.nanos > killed


@both
def test_after_a_freeze_no_step_is_stale(harness: Harness, kind: str) -> None:
    options = f"{kind} --ttl-ms 2000 --hang-ms 2000"
    first = harness.worker(options)
    first.wait_for("work")
    second = harness.worker(options)
    harness.wait_for_queue()
    first.send(SIGSTOP)
    second.wait_for("work")
    first.wait_for("over", after=first.send(SIGCONT))
    first.wait_for("work", after=second.send(SIGTERM))
    assert_no_stale_work(first, second)


@both
def test_a_busy_interpreter_keeps_its_token(harness: Harness, kind: str) -> None:
    first = harness.worker(f"{kind} --ttl-ms 3000 --busy-ms 4500")
    token = first.wait_for("work").token
    second = harness.worker()
    assert first.wait_for("work", after=first.wait_for("over").nanos).token == token
    assert not second.events("elected")


def test_the_kernel_ends_a_body_that_outlasts_its_lease(harness: Harness) -> None:
    first = harness.worker("--kill --ttl-ms 3000 --hang-ms 3000 --busy-ms 600000")
    first.wait_for("work")
    second = harness.worker()
    assert first.exit_code() == -SIGKILL
    assert_no_stale_work(first, second)


OUTLIVES_ITS_TIMER = """
import os, time, tenure
campaign = tenure.campaign(os.environ["ELECTION"], ttl=3, on_overrun="kill")
campaign.lead(lambda leadership: leadership.sleep(3.5))
time.sleep(3.2)
"""


def test_kill_timer_is_reset_by_renewals_and_by_return(harness: Harness) -> None:
    assert harness.python("-c", OUTLIVES_ITS_TIMER).exit_code() == 0


def test_a_killed_leader_starts_again_under_its_id(harness: Harness) -> None:
    first = harness.worker("--id a --ttl-ms 120000")
    token = first.wait_for("work").token
    first.send(SIGKILL)
    assert harness.worker("--id a").wait_for("work").token > token


def test_candidate_waits_for_its_node_and_keeps_its_token_over_a_restart(harness: Harness) -> None:
    address = free_address()
    worker = harness.worker("--id a --ttl-ms 20000", TENURE_HTTP=f"{free_address()}, {address}")
    until("a complaint", lambda: "no Tenure port is reachable" in worker.output)
    node = harness.node(f"--http={address}")
    token = worker.wait_for("work").token
    node.close()
    harness.node(f"--http={address}")
    check = f"http://{address}/v1/elections/{harness.election}/candidates/a/check"
    until("the tenure at the new port", lambda: request_json(check, {}).get("token") == token)
    assert worker.wait_for("work", after=time.time_ns()).token == token
    assert not worker.events("over")


def test_body_stops_before_lease_expiry_when_its_node_freezes(harness: Harness) -> None:
    address = free_address()
    node = harness.node(f"--http={address}")

    def body(leadership: tenure.Leadership) -> None:
        node.send(SIGSTOP)
        leadership.sleep()
        left.append(leadership.remaining())
        campaign.close()

    left: list[float] = []
    campaign = tenure.campaign("jobs", at=address, ttl=5)
    campaign.lead(body)
    assert 0 < left[0] <= 1


def test_a_hundred_elections_share_one_thread_and_few_connections(harness: Harness) -> None:
    worker = harness.worker("--asyncio --elections 100 --step-ms 5000 --ttl-ms 20000")
    until("all tenures", lambda: len(worker.events("elected")) == 100)
    process = Path(f"/proc/{worker.popen.pid}")
    assert len(os.listdir(process / "task")) == 2
    assert len(os.listdir(process / "fd")) < 100 + 16
    worker.send(SIGTERM)
    assert (worker.exit_code(), len(worker.events("over"))) == (0, 100)
    # On a busy machine, the last of a hundred releases time out and are retried.
    assert [line for line in worker.output.splitlines() if "did not respond" not in line] == []


STARTS_A_NODE_IN_A_THREAD = """
import threading, time, tenure
nodes = []
thread = threading.Thread(target=lambda: nodes.append(tenure.local("data")))
thread.start()
thread.join()
time.sleep(0.2)
print(nodes[0].url, flush=True)
campaign = tenure.campaign("jobs", at=nodes[0])
campaign.lead(lambda leadership: print("led", leadership.token, 1, flush=True))
time.sleep(600)
"""


def test_a_local_node_ends_with_its_parent_and_not_before(harness: Harness) -> None:
    parent = harness.python("-c", STARTS_A_NODE_IN_A_THREAD, TENURE_JOIN=free_address())
    token = parent.wait_for("led").token
    with pytest.raises(tenure.Error, match="did not start"):
        tenure.local(http=parent.output.strip().removeprefix("http://"))
    parent.send(SIGKILL)

    def is_gone() -> bool:
        try:
            request_json(parent.output.strip() + "/v1")
        except OSError:
            return True
        return False

    until("the node's end", is_gone)
    assert harness.python("-c", STARTS_A_NODE_IN_A_THREAD).wait_for("led").token > token


def test_a_missing_program_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TENURE_PROGRAM", "/no/such/tenure")
    with pytest.raises(tenure.Error, match="/no/such/tenure cannot be started"):
        tenure.local()


def test_a_forked_child_inherits_no_place_in_the_queue(harness: Harness) -> None:
    source = """if True:
        import os, common, tenure
        campaign = tenure.campaign(common.ELECTION, ttl=30)
        with campaign.leadership():
            if os.fork() == 0:
                with campaign.leadership() as leadership:
                    common.emit("child", leadership.token)
                os._exit(0)
        os.wait()
    """
    process = harness.python("-c", source)
    assert process.exit_code() == 0 and process.events("child")
    assert "already holds" not in process.output
