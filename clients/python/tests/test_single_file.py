"""clients/tenure.py, the file that people copy. TENURE_FILE names another version of it."""

from __future__ import annotations

import os
import shutil
from signal import SIGKILL, SIGTERM

import pytest
from support import HERE, Process, Stage, free_address, until

import tenure

BEGINNING = """
import os, signal, sys, threading, time, tenure
def say(word, token=0): os.write(1, f"{word} {token} {time.time_ns()}\\n".encode())
def begin(name, **options):
    return tenure.campaign(os.environ["TENURE_HTTP"], os.environ["ELECTION"], name, **options)
def work(campaign, step):
    for leadership in campaign:
        say("elected", leadership.token)
        while leadership.check():
            time.sleep(step)
        say("over")
"""
LEADS = "with begin('a', ttl_ms=2000) as campaign: work(campaign, 0.1)"


def run(stage: Stage, program: str, **variables: str) -> Process:
    shutil.copy(os.getenv("TENURE_FILE", HERE.parents[1] / "tenure.py"), stage.folder / "tenure.py")
    return stage.python("-Wignore", "-c", BEGINNING + program, **variables)


FORKS = """
with begin("a", ttl_ms=30000) as campaign:
    for leadership in campaign:
        if os.fork() == 0:
            say("believes", int(leadership.check()))
        else:
            say("child", os.wait()[1])
            time.sleep(600)
"""


def test_a_child_neither_leads_nor_releases(stage: Stage) -> None:
    parent = run(stage, FORKS)
    assert parent.says("child").token == 0
    assert parent.says("believes").token == 0
    leader = tenure.leader(stage.election, at=stage.url)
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
def test_close_releases_after_the_body(stage: Stage, where: str) -> None:
    first = run(stage, CLOSES[where])
    first.says("elected")
    second = stage.worker()
    stage.waits()
    first.send(SIGTERM)
    assert second.says("elected").nanos > first.says("over").nanos
    assert (first.exit_code(), first.other) == (0, "")


@pytest.mark.parametrize(
    "program",
    [
        "campaign = begin('a', ttl_ms=120000)\nfor _ in campaign: break\ncampaign.close()",
        "with begin('a', ttl_ms=120000) as campaign: kept = iter(campaign); next(kept)",
        "campaign = begin('a', ttl_ms=2000); kept = iter(campaign); next(kept); campaign.close()",
    ],
    ids=["after the loop", "with an iterator kept", "closed with an iterator kept"],
)
def test_who_has_left_keeps_nobody_out(stage: Stage, program: str) -> None:
    run(stage, program + "\nsay('left'); time.sleep(600)").says("left")
    stage.worker().says("elected")


def test_a_killed_leader_starts_again_under_its_id(stage: Stage) -> None:
    first = run(stage, LEADS.replace("2000", "5000"))
    token = first.says("elected").token
    first.send(SIGKILL)
    second = run(stage, LEADS)
    until("its end or its tenure", lambda: second.lines or second.popen.poll() is not None)
    assert second.lines and second.lines[0].token > token


def test_it_waits_for_its_node(stage: Stage) -> None:
    address = free_address()
    early = run(stage, LEADS, TENURE_HTTP=address)
    assert "trying on" in until("a complaint", lambda: early.other)
    stage.node(f"--http={address}")
    early.says("elected")
