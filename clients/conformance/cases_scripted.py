"""Case 16: a port that is late, broken or newer."""

import threading
import time
from collections.abc import Callable

from fixture import ELECTION, LONG, SHORT, STEADY, Fixture, case
from processes import TIMEOUT, expect, expect_safe, pause, until
from scripted import FEATURES, TOKEN, Request, Scripted, in_sequence


@case(16, "503, half a line, an endless line, unknown fields")
def broken_answers(fixture: Fixture) -> None:
    port, swallowed, whole = Scripted(fixture, STEADY), threading.Event(), threading.Event()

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

    port.on_can = in_sequence(lambda r: r.send_problem(503, "full"), port.on_can)
    port.on_check = lambda r: r.grant(0.9 * STEADY) if whole.is_set() else r.deny()
    port.on_put = in_sequence(
        lambda r: r.send(503, b"<h1>Service Unavailable</h1>", "text/html"),
        lambda r: r.send_problem(503, "no_quorum"),
        lambda r: r.send_problem(409, "duplicate"),
        half_a_line,
        endless_line,
        at_last,
    )
    a = fixture.worker("a", port.url, "--steps", 2, ttl=STEADY)
    token = a.wait_for("work").token
    expect(token == TOKEN, f"the token {TOKEN} has become {token}")
    expect(not swallowed.is_set(), "a has read a line of 64 MiB")
    a.wait_for_exit()
    released = [query.get("token") for query in port.queries("DELETE")]
    expect(str(TOKEN) in released, "a has not released its token")


@case(16, "only a check in time, with the same token, gives time")
def no_time(fixture: Fixture) -> None:
    port, done = Scripted(fixture, STEADY), threading.Event()
    granted = b'{"leads":true,"token":%d,"valid_ms":7000}' % TOKEN

    def late(check: Request) -> None:
        # Counted from its arrival, this would leave more than the stop time.
        time.sleep(STEADY * 0.18)
        check.grant(STEADY * 0.26)

    def last(check: Request) -> None:
        done.set()
        check.deny()

    answers = in_sequence(
        lambda r: r.deny(),
        lambda r: r.grant(7, token=TOKEN - 1),
        lambda r: r.grant(0),
        late,
        lambda r: r.send(503, granted, "application/json"),
        lambda r: r.send(200, granted[:-2], "application/json", missing=2),
        last,
    )
    port.on_check = lambda r: answers(r) if port.has_elected else r.deny()
    a = fixture.worker("a", port.url, ttl=STEADY)
    until("a has had every response", lambda: done.is_set() or a.code() is not None)
    pause(0.5)
    a.assert_never_leads("no check granted it time")
    port.on_check = lambda r: r.grant(0.9 * STEADY)
    a.wait_for("work")


@case(16, "a grant in the first line needs no check")
def granted_at_once(fixture: Fixture) -> None:
    port = Scripted(fixture, LONG)

    def grant(put: Request) -> None:
        put.begin(token=TOKEN, valid_ms=round(900 * LONG))
        put.send_event("elected", token=TOKEN)
        while not port.count("DELETE") and put.is_connected():
            pass

    port.on_put = grant
    a = fixture.worker("a", port.url, "--try", "--steps", 5, ttl=LONG)
    a.wait_for("work")
    a.wait_for_exit()
    expect(not port.count("POST"), "a has checked a lease that it had just got")


@case(16, "stale lines and a stale response after a freeze")
def stale(fixture: Fixture) -> None:
    port, check_arrived, frozen = Scripted(fixture, SHORT), threading.Event(), threading.Event()
    a = fixture.worker("a", port.url, "--rude", "--step-ms", 20, ttl=SHORT)
    a.wait_for("work")

    def held_back(check: Request) -> None:
        check_arrived.set()
        frozen.wait(TIMEOUT)
        check.grant(0.9 * SHORT)

    # No later check says that the tenure is over: only the worker's own clock does.
    port.on_check = in_sequence(held_back, lambda _: time.sleep(SHORT))
    until("a checks", check_arrived.is_set)
    deadline = a.freeze() + SHORT
    frozen.set()
    pause(10 if fixture.full else SHORT + 0.5)
    thawed = a.thaw()
    fixture.final_checks.append(
        lambda: ["a worked on what had waited in its buffers"] if a.lines("work", deadline) else []
    )
    fixture.note_time("over after", a.wait_for("over", after=deadline - SHORT).at - thawed)
    pause(1.5)


@case(16, "`tenure_over` stops the body, 503 does not")
def resumes(fixture: Fixture) -> None:
    port, cut, over = Scripted(fixture, LONG), threading.Event(), threading.Event()

    def later(put: Request) -> None:
        if "resume" in put.query and over.is_set():
            put.send_problem(409, "tenure_over")
        else:
            put.send_problem(503, "no_quorum")

    port.on_check = lambda r: r.grant(0.9 * LONG, resume="a+key/=")
    port.on_put = in_sequence(lambda r: r.elect(ends=cut.is_set), later)
    a = fixture.worker("a", port.url, ttl=LONG)
    a.wait_for("work")
    cut.set()
    port.on_check = lambda r: r.send_problem(404, "no_candidate")
    until("a has tried three times to resume", lambda: port.count("PUT") > 3)
    keys = {query.get("resume") for query in port.queries("PUT")[1:]}
    expect(keys == {"a+key/="}, f"a has resumed with {keys}")
    a.assert_never("over", "503 says nothing")
    over.set()
    a.wait_for("over")
    until("a contends anew", lambda: "resume" not in port.queries("PUT")[-1])


@case(16, "no key is used after DELETE")
def key_after_delete(fixture: Fixture) -> None:
    port, expect_success = Scripted(fixture, LONG), threading.Event()

    def hand_over(put: Request) -> None:
        put.elect(ends=expect_success.is_set)
        put.send_event("hand_over", token=TOKEN)
        while not port.count("DELETE") and put.is_connected():
            pass

    def unanswered(delete: Request) -> None:
        delete.close_connection = True

    port.on_check = lambda r: r.grant(0.9 * LONG, resume="key")
    port.on_put = in_sequence(hand_over, lambda r: r.send_problem(503, "no_quorum"))
    port.on_delete = unanswered
    a = fixture.worker("a", port.url, ttl=LONG)
    a.wait_for("work")
    expect_success.set()
    until("a contends again", lambda: port.count("PUT") > 2)
    expect(port.count("DELETE"), "a has not released")
    expect(all("resume" not in q for q in port.queries("PUT")), "a used its key after DELETE")


@case(16, "a port whose store cannot resume")
def without_resume(fixture: Fixture) -> None:
    port, cut = Scripted(fixture, LONG), threading.Event()
    port.on_can = lambda r: r.send_json(can=FEATURES)
    port.on_put = in_sequence(
        lambda r: r.elect(ends=cut.is_set), lambda r: r.send_problem(409, "duplicate")
    )
    a = fixture.worker("a", port.url, ttl=LONG)
    a.wait_for("work")
    cut.set()
    a.wait_for("over")  # Without a key, a broken connection stops the body.
    until("a contends anew", lambda: port.count("PUT") > 1)
    sent = {name for query in port.queries("PUT") for name in query}
    expect("resumable" not in sent, "a has asked for a key, which such a port refuses")


@case(16, "a release names no token that only a check has shown")
def twin(fixture: Fixture) -> None:
    """The port has dropped `a` unnoticed, and another process leads under its id."""
    port = Scripted(fixture, SHORT)

    def waits(put: Request) -> None:
        put.begin()
        while put.is_connected():
            pass

    port.on_put = waits
    port.on_delete = lambda r: r.send_problem(409, "token_changed")
    a = fixture.worker("a", port.url, "--hang-ms", round(SHORT * 1000), ttl=SHORT)
    until("a checks", lambda: port.count("POST"))
    a.terminate()
    a.wait_for_exit()
    a.assert_never_leads("its own connection named no token")
    expect_safe(not any(port.queries("DELETE")), "a has released the tenure of another process")


def lost_slot(fixture: Fixture, code: str) -> None:
    """The first attempt may have recorded the slot, whose work nobody else will do."""
    port = Scripted(fixture, STEADY)
    port.on_put = in_sequence(disconnect, lambda r: r.send_problem(409, code))
    a = fixture.worker("a", port.url, "--slot", "1", ttl=STEADY)
    a.wait_exit(1)
    a.assert_never("skipped", "its own attempt may have taken the slot")


@case(16, "slot_taken after a lost response is an error")
def lost_slot_taken(fixture: Fixture) -> None:
    lost_slot(fixture, "slot_taken")


@case(16, "not_elected after a lost response is an error")
def lost_slot_held(fixture: Fixture) -> None:
    lost_slot(fixture, "not_elected")


def outage(put: Request) -> None:
    put.send_problem(503, "no_quorum")


def duplicate(put: Request) -> None:
    """Waits for the id first, as a real port does."""
    time.sleep(int(put.query.get("wait_ms", 0)) / 1000)
    put.send_problem(409, "duplicate")


def disconnect(put: Request) -> None:
    put.close_connection = True


def busy_after(fixture: Fixture, failure: Callable[[Request], None]) -> None:
    port, both_arrived = Scripted(fixture, STEADY), threading.Barrier(2)

    def fail_together(put: Request) -> None:
        both_arrived.wait(TIMEOUT)
        failure(put)

    port.on_put = in_sequence(fail_together, fail_together, Request.elect, duplicate)
    # The holder outlasts the other caller's wait, and any retries after it.
    flags = ("--try", "--callers", 2, "--wait-ms", 4000, "--steps", 1, "--step-ms", 14_000)
    a = fixture.worker("a", port.url, *flags, ttl=STEADY)
    a.wait_for_exit()
    a.wait_for("skipped")


@case(16, "duplicate after an outage is a skip if another caller of the process leads")
def busy_after_outage(fixture: Fixture) -> None:
    busy_after(fixture, outage)


@case(16, "duplicate after a lost response is a skip if another caller of the process leads")
def busy_after_lost_response(fixture: Fixture) -> None:
    busy_after(fixture, disconnect)


@case(16, "duplicate soon after an outage is an error")
def own_duplicate(fixture: Fixture) -> None:
    port = Scripted(fixture, STEADY)
    port.on_put = in_sequence(outage, duplicate)
    a = fixture.worker("a", port.url, "--try", ttl=STEADY)
    a.wait_exit(1)
    a.assert_never("skipped", "its own request may hold the id")


@case(16, "duplicate two leases after an outage is a skip")
def late_duplicate(fixture: Fixture) -> None:
    port = Scripted(fixture, SHORT)
    port.on_put = in_sequence(outage, duplicate)
    a = fixture.worker("a", port.url, "--try", "--wait-ms", round(3000 * SHORT), ttl=SHORT)
    a.wait_for_exit()
    a.wait_for("skipped")


@case(16, "duplicate two leases after a lost response is an error for a slot")
def late_duplicate_with_slot(fixture: Fixture) -> None:
    port = Scripted(fixture, SHORT)
    port.on_put = in_sequence(disconnect, duplicate)
    a = fixture.worker("a", port.url, "--slot", "1", "--wait-ms", round(3000 * SHORT), ttl=SHORT)
    a.wait_exit(1)
    a.assert_never("skipped", "its own attempt may have taken the slot")


@case(16, "a tenure whose checks all fail is given up, although resumes succeed")
def no_lease_without_a_worker(fixture: Fixture) -> None:
    """Each resume renews the lease, so resuming forever would keep every other candidate out."""
    port = Scripted(fixture, SHORT)
    port.on_check = lambda r: r.grant(0.9 * SHORT, resume="key")
    a = fixture.worker("a", port.url, ttl=SHORT)
    a.wait_for("work")
    port.on_check = lambda r: r.send_problem(404, "no_candidate")
    until("a resumes", lambda: "resume" in port.queries("PUT")[-1])
    until("a drops its key", lambda: any("resume" not in q for q in port.queries("PUT")[1:]))
    expect(a.errors(), "a did not log why")


LOST_LOCK = "lock was lost before the work ended"


def lost_lock_reports(
    fixture: Fixture, event: str, *flags: object, code: int | None = None
) -> list[str]:
    """Sends `event` to a running body, and creates the file `done` once any lease has run out."""
    port, may_send = Scripted(fixture, STEADY), threading.Event()

    def elect(put: Request) -> None:
        put.elect(ends=may_send.is_set)
        put.send_event(event, token=TOKEN, reason="evicted")
        while not port.count("DELETE") and put.is_connected():
            pass

    port.on_put = in_sequence(elect, outage)
    a = fixture.worker("a", port.url, *flags, ttl=STEADY)
    a.wait_for("elected")
    if event == "lost":
        port.on_check = Request.deny
    may_send.set()
    pause(STEADY)
    (fixture.home / "done").touch()
    a.wait_for("over")
    if "--try" not in flags:
        until("a releases", lambda: port.count("DELETE"))
        a.terminate()
    a.wait_exit(code)
    return [line for line in a.errors().splitlines() if LOST_LOCK in line]


def reports_once(fixture: Fixture, *flags: str, code: int | None = None) -> None:
    until_file = ("--until-file", fixture.home / "done")
    reports = lost_lock_reports(fixture, "lost", *until_file, *flags, code=code)
    expect(len(reports) == 1, f"a reported the loss {len(reports)} times")
    expect(ELECTION in reports[0], "the report does not name the election")


@case(26, "a lock that was lost unnoticed is an error")
def lost_lock(fixture: Fixture) -> None:
    reports_once(fixture, "--try", code=1)


@case(26, "a service that returns after an unnoticed loss is logged")
def lost_service(fixture: Fixture) -> None:
    reports_once(fixture)


@case(26, "a loss that the body has seen is no lost lock")
def seen_loss(fixture: Fixture) -> None:
    expect(not lost_lock_reports(fixture, "lost", "--try"), "a reported a loss")


@case(26, "an unnoticed handover is no lost lock")
def unnoticed_handover(fixture: Fixture) -> None:
    flags = ("--try", "--until-file", fixture.home / "done")
    expect(not lost_lock_reports(fixture, "hand_over", *flags), "a reported a loss")


def one_port_responds(fixture: Fixture) -> str:
    port = Scripted(fixture, SHORT)
    port.on_put = lambda r: r.send_problem(503, "no_quorum", "two nodes are down")
    return f"127.0.0.1:{fixture.reserve()},{port.url},127.0.0.1:{fixture.reserve()}"


@case(27, "a campaign logs the error of the port that responded")
def logged_cause(fixture: Fixture) -> None:
    a = fixture.worker("a", one_port_responds(fixture), ttl=SHORT)
    until("a logs the outage", lambda: "retrying" in a.errors().lower())
    expect("two nodes are down" in a.errors(), "a blames a port that did not respond")


@case(27, "a single attempt fails with the error of the port that responded")
def raised_cause(fixture: Fixture) -> None:
    a = fixture.worker("a", one_port_responds(fixture), "--try", ttl=SHORT)
    a.wait_exit(1)
    error = a.errors().splitlines()[-1]
    expect("two nodes are down" in error, "a blames a port that did not respond")
