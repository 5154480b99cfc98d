"""clients/tenure.py, the file that people copy. TENURE_FILE names another version of it."""

import os
import shutil
from signal import SIGKILL, SIGTERM

import pytest
from support import HERE, Harness, Process, free_address, until

import tenure

PRELUDE = """
import os, signal, sys, threading, time, tenure
def emit(word, token=0): os.write(1, f"{word} {token} {time.time_ns()}\\n".encode())
def begin(name, **options):
    return tenure.campaign(os.environ["TENURE_HTTP"], os.environ["ELECTION"], name, **options)
def work(campaign, step):
    for leadership in campaign:
        emit("elected", leadership.token)
        while leadership.check():
            time.sleep(step)
        emit("over")
"""
LEADS = "with begin('a', ttl_ms=2000) as campaign: work(campaign, 0.1)"


def run(harness: Harness, program: str, **variables: str) -> Process:
    shutil.copy(
        os.getenv("TENURE_FILE", HERE.parents[1] / "tenure.py"), harness.folder / "tenure.py"
    )
    return harness.python("-Wignore", "-c", PRELUDE + program, **variables)


FORKS = """
with begin("a", ttl_ms=30000) as campaign:
    for leadership in campaign:
        if os.fork() == 0:
            emit("believes", int(leadership.check()))
        else:
            emit("child", os.wait()[1])
            time.sleep(600)
"""


def test_a_child_neither_leads_nor_releases(harness: Harness) -> None:
    parent = run(harness, FORKS)
    assert parent.wait_for("child").token == 0
    assert parent.wait_for("believes").token == 0
    leader = tenure.leader(harness.election, at=harness.url)
    assert leader and leader.id == "a"


CLOSES = {
    "in a handler": """
with begin("a", ttl_ms=120000) as campaign:
    signal.signal(signal.SIGTERM, lambda *_: campaign.close())
    work(campaign, 3)
""",
    "in another thread": """
campaign = begin("a", ttl_ms=120000)
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with campaign:
    threading.Thread(target=work, args=(campaign, 3)).start()
    time.sleep(600)
""",
}


@pytest.mark.parametrize("where", CLOSES)
def test_close_releases_after_the_body(harness: Harness, where: str) -> None:
    first = run(harness, CLOSES[where])
    first.wait_for("elected")
    second = harness.worker()
    harness.wait_for_queue()
    first.send(SIGTERM)
    assert second.wait_for("elected").nanos > first.wait_for("over").nanos
    assert (first.exit_code(), first.output) == (0, "")


@pytest.mark.parametrize(
    "program",
    [
        "campaign = begin('a', ttl_ms=120000)\nfor _ in campaign: break\ncampaign.close()",
        "with begin('a', ttl_ms=120000) as campaign: kept = iter(campaign); next(kept)",
        "campaign = begin('a', ttl_ms=2000); kept = iter(campaign); next(kept); campaign.close()",
    ],
    ids=["after the loop", "with an iterator kept", "closed with an iterator kept"],
)
def test_closed_campaign_does_not_block_others(harness: Harness, program: str) -> None:
    run(harness, program + "\nemit('left'); time.sleep(600)").wait_for("left")
    harness.worker().wait_for("elected")


def test_a_killed_leader_starts_again_under_its_id(harness: Harness) -> None:
    first = run(harness, LEADS.replace("2000", "5000"))
    token = first.wait_for("elected").token
    first.send(SIGKILL)
    second = run(harness, LEADS)
    until("its end or its tenure", lambda: second.lines or second.popen.poll() is not None)
    assert second.lines and second.lines[0].token > token


def test_candidate_waits_for_its_node(harness: Harness) -> None:
    address = free_address()
    early = run(harness, LEADS, TENURE_HTTP=address)
    assert "retrying" in until("a complaint", lambda: early.output)
    harness.node(f"--http={address}")
    early.wait_for("elected")
