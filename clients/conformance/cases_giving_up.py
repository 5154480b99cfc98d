"""Cases 29 to 31: a caller that gives up returns at once, and holds nothing."""

import contextlib
import json
import time
from itertools import pairwise

import stores
from cases_jobs import last_result
from fixture import LONG, PATH, SHORT, Fixture, Port, case
from processes import TIMEOUT, Worker, expect, pause, until

LONG_WAIT = ("--wait-ms", round(LONG * 1000))
WAIT_ENDED = "the wait ended before the store answered"
MAX_IDLE = 0.5


def note_delay(fixture: Fixture, what: str, seconds: float, limit: float) -> None:
    """A busy machine can exceed any such limit, so only `--full` enforces it."""
    fixture.note_time(what, seconds)
    expect(seconds <= limit or not fixture.full, f"{what} {seconds:.2f} s, not {limit} s at most")


def observe_grants(port: Port, end: float) -> list[float]:
    """Follows the election until `end`, and returns when each token was first seen."""
    first_seen: dict[int, float] = {}
    with contextlib.closing(port.connect()) as connection:
        connection.request("GET", f"{PATH}/events")
        for line in connection.getresponse():
            if time.time() > end:
                break
            if line.startswith(b"data:") and (leader := json.loads(line[5:]).get("leader")):
                first_seen.setdefault(leader["token"], time.time())
    return list(first_seen.values())


def longest_gap(times: list[float], begin: float, end: float) -> float:
    within = sorted(at for at in times if begin < at < end)
    return max(later - at for at, later in pairwise([begin, *within, end]))


def impatient_callers(fixture: Fixture, *ports: Port) -> None:
    """A promise that nobody reads keeps the lock until the patient caller at the end times out.

    On a busy machine, every impatient caller may be cancelled before its turn begins.
    """
    duration = 30 if fixture.full else 5
    flags = ("--callers", 10, "--impatient-ms", round((duration + 2 * TIMEOUT) * 1000))
    workers = [
        fixture.worker(name, port, *flags, ttl=LONG) for name, port in zip("ab", ports, strict=True)
    ]
    begin = max(worker.wait_for("started").at for worker in workers)
    end = begin + duration
    grants = observe_grants(ports[0], end)
    fixture.worker("c", ports[0], "--try", *LONG_WAIT, "--steps", 1, ttl=LONG).wait_for("elected")
    for worker in workers:
        expect(worker.code() is None, f"{worker.name} ended with {worker.code()}")
    turns = [line.at for worker in workers for line in worker.lines("elected")]
    fixture.notes.append(f"{sum(begin < at < end for at in turns)} turns")
    fixture.note_time("longest time between turns", longest_gap(turns, begin, end))
    # A debug build is saturated by these callers, so most of them are cancelled just after their
    # grant. The limit therefore applies to grants, which only a stuck or idle lock delays.
    note_delay(fixture, "between grants", longest_gap(grants, begin, end), MAX_IDLE)


@case(29, "impatient callers on a node")
def impatient_on_node(fixture: Fixture) -> None:
    node = fixture.node()
    impatient_callers(fixture, node, node)


@case(29, "impatient callers on PostgreSQL")
def impatient_on_postgres(fixture: Fixture) -> None:
    store = stores.postgres(fixture)
    impatient_callers(fixture, store.agent(fixture), store.agent(fixture))


@case(29, "impatient callers on Redis")
def impatient_on_redis(fixture: Fixture) -> None:
    store = stores.redis(fixture, LONG)
    impatient_callers(fixture, store.agent(fixture), store.agent(fixture))


def cancellable(fixture: Fixture, at: Port, *flags: object, ttl: float = LONG) -> Worker:
    cancel_file = fixture.home / "cancel"
    return fixture.worker("a", at, "--try", "--cancel-file", cancel_file, *flags, ttl=ttl)


def cancel(fixture: Fixture, worker: Worker) -> None:
    sent = time.time()
    (fixture.home / "cancel").touch()
    note_delay(fixture, "returned after", worker.wait_for("cancelled").at - sent, 0.5)


def holds_nothing(fixture: Fixture, worker: Worker, node: Port) -> None:
    fixture.worker("b", node, ttl=LONG).wait_for("elected")
    worker.assert_never("elected", "it was cancelled")
    expect(worker.code() is None, "a has ended, which releases whatever it holds")
    worker.terminate()
    worker.wait_exit(0)


@case(30, "a cancellation while the port is frozen")
def cancel_at_frozen_port(fixture: Fixture) -> None:
    node = fixture.node()
    with node.held():
        a = node.wait_queued(cancellable(fixture, node, *LONG_WAIT))
        node.process.freeze()
        cancel(fixture, a)
        node.process.thaw()
    holds_nothing(fixture, a, node)


def cancel_before_response(fixture: Fixture, method: str, waits: bool) -> None:
    """The node has elected the caller, but its response to `method` is still on its way."""
    node, gate = fixture.node(), fixture.home / "gate"
    proxy = fixture.proxy(node, method, str(gate))
    with node.held() if waits else contextlib.nullcontext():
        a = cancellable(fixture, proxy, *(LONG_WAIT if waits else ()))
        if waits:
            node.wait_queued(a)
    until("the response is delayed", lambda: "delaying" in proxy.process.out.read_text())
    cancel(fixture, a)
    gate.touch()
    holds_nothing(fixture, a, node)


@case(30, "a cancellation before the first line, with a wait")
def cancel_waiter(fixture: Fixture) -> None:
    cancel_before_response(fixture, "PUT", waits=True)


@case(30, "a cancellation before the first line, without a wait")
def cancel_attempt(fixture: Fixture) -> None:
    cancel_before_response(fixture, "PUT", waits=False)


@case(30, "a cancellation before the response to the first check")
def cancel_during_check(fixture: Fixture) -> None:
    cancel_before_response(fixture, "POST", waits=True)


@case(30, "a job that is cancelled before the store responds leaves its slot free")
def cancel_job_before_slot(fixture: Fixture) -> None:
    store = stores.redis(fixture, LONG)
    agent = store.agent(fixture)
    proxy = fixture.proxy(agent, "PUT", str(fixture.home / "gate"))
    store.server.freeze()
    a = cancellable(fixture, proxy, "--slot", "1")
    until("the request is sent", lambda: "forwarding" in proxy.process.out.read_text())
    cancel(fixture, a)
    # Long enough for the agent to see a closed connection, but not for it to give up on its store.
    pause(0.5)
    store.server.thaw()
    b = fixture.worker("b", agent, "--slot", "1", *LONG_WAIT, "--steps", 1, ttl=LONG)
    b.wait_for_exit()
    b.assert_never("skipped", "nobody has run the job")
    a.assert_never("elected", "it was cancelled")


@case(30, "a job that is cancelled after it took its slot has not succeeded")
def cancel_job_after_slot(fixture: Fixture) -> None:
    """Its unread grant may hold the election for a lease."""
    node, gate = fixture.node(), fixture.home / "gate"
    proxy = fixture.proxy(node, "PUT", str(gate))
    a = cancellable(fixture, proxy, "--slot", "1", ttl=SHORT)
    until("the response is delayed", lambda: "delaying" in proxy.process.out.read_text())
    cancel(fixture, a)
    gate.touch()
    until("the run has ended", lambda: last_result(node) not in (None, "running"))
    expect(last_result(node) != "succeeded", "a run that never began has succeeded")
    a.assert_never("elected", "it was cancelled")


@case(30, "a job with a wait runs although its first check fails")
def job_needs_no_check(fixture: Fixture) -> None:
    """Its slot is taken by then, so nobody else would run it."""
    node, gate = fixture.node(), fixture.home / "gate"
    proxy = fixture.proxy(node, "POST", str(gate))
    a = fixture.worker("a", proxy, "--slot", "1", *LONG_WAIT, "--steps", 1, ttl=LONG)
    a.wait_for("work")
    gate.touch()
    a.wait_for_exit()


def wait_ends(fixture: Fixture, port: Port) -> Worker:
    a = fixture.worker("a", port, "--try", "--wait-ms", 200, ttl=LONG)
    until("a reports the end of its wait", lambda: WAIT_ENDED in a.errors() or a.code() is not None)
    # The limit allows for the harness's polling, and for loading the library's HTTP client.
    note_delay(fixture, "failed after", time.time() - a.wait_for("started").at, 1.5)
    a.wait_exit(1)
    a.assert_never("skipped", "nobody has said that the lock is busy")
    expect(WAIT_ENDED in a.errors(), "the error does not say that the wait ended first")
    return a


@case(31, "a wait ends while the store is frozen")
def wait_at_frozen_store(fixture: Fixture) -> None:
    store = stores.redis(fixture, LONG)
    agent = store.agent(fixture)
    store.server.freeze()
    a = wait_ends(fixture, agent)
    expect("TENURE_HTTP" not in a.errors(), "the error blames the agent's address")


@case(31, "a wait ends while the port is frozen")
def wait_at_frozen_port(fixture: Fixture) -> None:
    node = fixture.node()
    node.process.freeze()
    wait_ends(fixture, node)


@case(31, "a frozen first address leaves time for the next")
def wait_at_second_port(fixture: Fixture) -> None:
    node = fixture.node()
    proxy = fixture.proxy(node)
    proxy.process.freeze()
    flags = ("--try", "--wait-ms", 10_000, "--steps", 1)
    a = fixture.worker("a", f"{proxy.url},{node.url}", *flags, ttl=LONG)
    fixture.note_time("leads after", a.wait_for("elected").at - a.wait_for("started").at)
    a.wait_for_exit()
