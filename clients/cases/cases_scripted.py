"""Case 16: a port that is late, broken, older or newer."""

from __future__ import annotations

import threading
import time

from processes import PATIENCE, expect, pause, until
from scripted import TOKEN, Request, Scripted, in_turn
from stage import LONG, SHORT, STEADY, Stage, case


@case(16, "503, half a line, an endless line, unknown fields")
def broken_answers(stage: Stage) -> None:
    port, swallowed, whole = Scripted(stage, STEADY), threading.Event(), threading.Event()

    def half_a_line(put: Request) -> None:
        put.begin()
        put.chunk(b'{"event":"elected","token":%d' % TOKEN)

    def endless_line(put: Request) -> None:
        put.begin()
        for _ in range(1024):
            put.chunk(b"x" * 65536)
        swallowed.set()

    def at_last(put: Request) -> None:
        whole.set()
        put.elect()

    port.on_can = in_turn(lambda r: r.refuse(503, "full"), port.on_can)
    port.on_check = lambda r: r.grant(0.9 * STEADY) if whole.is_set() else r.deny()
    port.on_put = in_turn(
        lambda r: r.send(503, b"<h1>Service Unavailable</h1>", "text/html"),
        lambda r: r.refuse(503, "no_quorum"),
        lambda r: r.refuse(409, "duplicate"),
        half_a_line,
        endless_line,
        at_last,
    )
    a = stage.worker("a", port.url, "--steps", 2, ttl=STEADY)
    token = a.says("work").token
    expect(token == TOKEN, f"the token {TOKEN} has become {token}")
    expect(not swallowed.is_set(), "a has read a line of 64 MiB")
    a.leaves()
    expect({"token": str(TOKEN)} in port.queries("DELETE"), "a has not released its token")
    expect("pid" in port.queries("PUT")[-1], "a took a 503 of `GET /v1` for an older port")


@case(16, "only a check in time, with the same token, gives time")
def no_time(stage: Stage) -> None:
    port, done = Scripted(stage, STEADY), threading.Event()
    granted = b'{"leads":true,"token":%d,"valid_ms":7000}' % TOKEN

    def late(check: Request) -> None:
        # Counted from its arrival, this would leave more than the stop time.
        time.sleep(STEADY * 0.18)
        check.grant(STEADY * 0.26)

    def last(check: Request) -> None:
        done.set()
        check.deny()

    answers = in_turn(
        lambda r: r.deny(),
        lambda r: r.grant(7, token=TOKEN - 1),
        lambda r: r.grant(0),
        late,
        lambda r: r.send(503, granted, "application/json"),
        lambda r: r.send(200, granted[:-2], "application/json", missing=2),
        last,
    )
    port.on_check = lambda r: answers(r) if port.has_elected else r.deny()
    a = stage.worker("a", port.url, ttl=STEADY)
    until("a has had every answer", lambda: done.is_set() or a.code() is not None)
    pause(0.5)
    a.never("elected", "no check has given it time")
    port.on_check = lambda r: r.grant(0.9 * STEADY)
    a.says("work")


@case(16, "stale lines and a stale answer after a freeze")
def stale(stage: Stage) -> None:
    port, asked, frozen = Scripted(stage, SHORT), threading.Event(), threading.Event()
    a = stage.worker("a", port.url, "--rude", "--step-ms", 20, ttl=SHORT)
    a.says("work")

    def held_back(check: Request) -> None:
        asked.set()
        frozen.wait(PATIENCE)
        check.grant(0.9 * SHORT)

    # No later check says that the tenure is over: only the worker's own clock does.
    port.on_check = in_turn(held_back, lambda _: time.sleep(SHORT))
    until("a checks", asked.is_set)
    deadline = a.freeze() + SHORT
    frozen.set()
    pause(10 if stage.full else SHORT + 0.5)
    thawed = a.thaw()
    stage.saw("over after", a.says("over", after=deadline - SHORT).at - thawed)
    pause(1.5)
    expect(not a.lines("work", after=deadline), "a worked on what had waited in its buffers")


@case(16, "`tenure_over` stops the body, 503 does not")
def resumes(stage: Stage) -> None:
    port, cut, over = Scripted(stage, LONG), threading.Event(), threading.Event()

    def later(put: Request) -> None:
        if "resume" in put.query and over.is_set():
            put.refuse(409, "tenure_over")
        else:
            put.refuse(503, "no_quorum")

    port.on_check = lambda r: r.grant(0.9 * LONG, resume="a+key/=")
    port.on_put = in_turn(lambda r: r.elect(ends=cut.is_set), later)
    a = stage.worker("a", port.url, ttl=LONG)
    a.says("work")
    cut.set()
    port.on_check = lambda r: r.refuse(404, "no_candidate")
    until("a has tried three times to resume", lambda: port.count("PUT") > 3)
    keys = {query.get("resume") for query in port.queries("PUT")[1:]}
    expect(keys == {"a+key/="}, f"a has resumed with {keys}")
    a.never("over", "503 says nothing")
    over.set()
    a.says("over")
    until("a contends anew", lambda: "resume" not in port.queries("PUT")[-1])


@case(16, "no key is used after DELETE")
def key_after_delete(stage: Stage) -> None:
    port, works = Scripted(stage, LONG), threading.Event()

    def hand_over(put: Request) -> None:
        put.elect(ends=works.is_set)
        put.say("hand_over", token=TOKEN)
        while not port.count("DELETE") and put.goes_on():
            pass

    def unanswered(delete: Request) -> None:
        delete.close_connection = True

    port.on_check = lambda r: r.grant(0.9 * LONG, resume="key")
    port.on_put = in_turn(hand_over, lambda r: r.refuse(503, "no_quorum"))
    port.on_delete = unanswered
    a = stage.worker("a", port.url, ttl=LONG)
    a.says("work")
    works.set()
    until("a contends again", lambda: port.count("PUT") > 2)
    expect(port.count("DELETE"), "a has not released")
    expect(all("resume" not in q for q in port.queries("PUT")), "a used its key after DELETE")


@case(16, "a port of the first release")
def released(stage: Stage) -> None:
    port, cut = Scripted(stage, LONG), threading.Event()
    port.on_can = lambda r: r.refuse(404, "no_page")
    port.on_put = in_turn(lambda r: r.elect(ends=cut.is_set), lambda r: r.refuse(409, "duplicate"))
    a = stage.worker("a", port.url, ttl=LONG)
    a.says("work")
    cut.set()
    a.says("over")  # Without a key, a broken connection stops the body.
    until("a contends anew", lambda: port.count("PUT") > 1)
    sent = {name for query in port.queries("PUT") for name in query}
    unknown = sent - {"checks", "ttl_ms", "value", "priority", "rank"}
    expect(not unknown, f"a has sent {sorted(unknown)}, which such a port refuses")


@case(16, "a release names no token that only a check has shown")
def twin(stage: Stage) -> None:
    """The port has let `a` go unnoticed, and another process leads under its id."""
    port = Scripted(stage, SHORT)

    def waits(put: Request) -> None:
        put.begin()
        while put.goes_on():
            pass

    port.on_put = waits
    port.on_delete = lambda r: r.refuse(409, "token_changed")
    a = stage.worker("a", port.url, "--hang-ms", round(SHORT * 1000), ttl=SHORT)
    until("a checks", lambda: port.count("POST"))
    a.terminate()
    a.leaves()
    a.never("elected", "its own connection named no token")
    expect(not any(port.queries("DELETE")), "a has released the tenure of another process")


def lost_slot(stage: Stage, code: str) -> None:
    """The first attempt may have recorded the slot, whose work nobody else will do."""
    port = Scripted(stage, STEADY)

    def unanswered(put: Request) -> None:
        put.close_connection = True

    port.on_put = in_turn(unanswered, lambda r: r.refuse(409, code))
    a = stage.worker("a", port.url, "--slot", "1", ttl=STEADY)
    a.ends(1)
    a.never("skipped", "its own attempt may have taken the slot")


@case(16, "slot_taken after a lost answer is an error")
def lost_slot_taken(stage: Stage) -> None:
    lost_slot(stage, "slot_taken")


@case(16, "not_elected after a lost answer is an error")
def lost_slot_held(stage: Stage) -> None:
    lost_slot(stage, "not_elected")
