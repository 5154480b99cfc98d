"""Cases without faults: workers take turns."""

import time

from fixture import LONG, SHORT, Fixture, case
from processes import Unsupported, expect, expect_safe, pause, until


@case(1, "body returns")
def body_returns(fixture: Fixture) -> None:
    node = fixture.node()
    proxy = fixture.proxy(node)  # Behind it, the exit of a does not count as its release.
    with node.held():
        a = node.wait_queued(fixture.worker("a", proxy, "--steps", 3, ttl=LONG))
        b = node.wait_queued(fixture.worker("b", node, ttl=LONG))
    a.wait_for_exit()
    expect(len(a.lines("work")) == 3, "a did not do its three steps exactly once")
    fixture.note_time("next after", b.wait_for("elected").at - a.wait_for("over").at)


def stop_in_a_step(fixture: Fixture, step: float, ttl: float) -> None:
    node = fixture.node()
    with node.held():
        a = node.wait_queued(
            fixture.worker("a", node, "--rude", "--step-ms", round(step * 1000), ttl=ttl)
        )
        b = node.wait_queued(fixture.worker("b", node, ttl=ttl))
    a.wait_for("work")
    a.terminate()
    a.wait_for_exit()
    over = a.lines("over")[-1]
    expect(over.at - a.wait_for("work").at > step - 0.05, "the step of a was cut short")
    fixture.note_time("next after", b.wait_for("elected").at - over.at)


@case(2, "SIGTERM during a step")
def sigterm_in_a_step(fixture: Fixture) -> None:
    stop_in_a_step(fixture, 2, LONG)


@case(2, "SIGTERM during a step that outlasts the lease")
def sigterm_in_a_long_step(fixture: Fixture) -> None:
    stop_in_a_step(fixture, 10, 5)


@case(3, "SIGTERM while waiting")
def sigterm_while_waiting(fixture: Fixture) -> None:
    node = fixture.node()
    with node.held():
        a = node.wait_queued(fixture.worker("a", node, ttl=LONG))
        sent = a.terminate()
        fixture.note_time("gone after", a.wait_for_exit().at - sent)
        until("a has left the queue", lambda: not node.waiting())
    a.assert_never_leads("another one led")


@case(3, "SIGTERM while no port answers")
def sigterm_without_a_port(fixture: Fixture) -> None:
    node = fixture.node()
    with node.held():
        a = node.wait_queued(fixture.worker("a", node, ttl=SHORT))
        b = fixture.worker("b", f"127.0.0.1:{fixture.reserve()}", ttl=LONG)
        b.wait_for("started")
        node.process.freeze()
        for worker, what in (a, "at a frozen node"), (b, "without a node"):
            sent = worker.terminate()
            fixture.note_time(what, worker.wait_for_exit().at - sent)
        node.process.thaw()


@case(11, "fork: the child ends")
def fork_ends(fixture: Fixture) -> None:
    if not fixture.language.forks:
        raise Unsupported("no fork")
    node = fixture.node()
    with node.held():
        a = node.wait_queued(fixture.worker("a", node, "--fork", ttl=LONG))
        b = node.wait_queued(fixture.worker("b", node, ttl=LONG))
    a.wait_for("work")
    until("a has forked", a.forks)
    until("the child has ended", lambda: not a.forks())
    a.wait_for("work", after=time.time() + 1)
    a.assert_never("over", "only its child has ended")
    b.assert_never_leads("only the child of the leader has ended")


@case(11, "fork: the parent is killed")
def fork_outlives(fixture: Fixture) -> None:
    if not fixture.language.forks:
        raise Unsupported("no fork")
    node = fixture.node()
    with node.held():
        a = node.wait_queued(fixture.worker("a", node, "--fork", ttl=LONG))
        b = node.wait_queued(fixture.worker("b", node, ttl=LONG))
    a.wait_for("work")
    until("a has forked", a.forks)
    killed = a.kill()
    fixture.note_time("next after", b.wait_for("elected").at - killed)
    until("the child has ended", lambda: not a.forks())


@case(13, "transfer, evict, pause")
def operators(fixture: Fixture) -> None:
    node = fixture.node()
    slow = ("--rude", "--step-ms", 400)
    a = fixture.worker("a", node, *slow, ttl=LONG)
    a.wait_for("work")
    b = node.wait_queued(fixture.worker("b", node, *slow, ttl=LONG))

    sent = node.operate("transfer", to="b")
    fixture.note_time("transfer", b.wait_for("elected").at - sent)
    node.wait_queued(a)

    sent = node.operate("evict", ban_ms=round(LONG * 1000))
    fixture.note_time("evict", a.wait_for("elected", after=sent).at - sent)
    pause(1)
    node.operate("unban", candidate="b")
    node.wait_queued(b)

    sent = node.operate("pause")
    a.wait_for("work", after=sent + 0.5)
    a.terminate()
    a.wait_for_exit()
    pause(1)
    expect_safe(not b.lines("elected", after=sent), "b was elected during the pause")
    sent = node.operate("resume")
    fixture.note_time("resume", b.wait_for("elected", after=sent).at - sent)


@case(14, "100 elections")
def many_elections(fixture: Fixture) -> None:
    count, ttl = 100, 20
    fixture.one_election = False
    proxy = fixture.proxy(fixture.node())
    a = fixture.worker("a", proxy, "--elections", count, "--step-ms", 1000, ttl=ttl)

    def connections() -> int:
        return proxy.process.out.read_text().count("connection")

    a.wait_for("elected", count=count)
    before = connections()
    pause(ttl / 2)  # Four checks for each election.
    opened, threads = connections() - before, int(a.status("Threads"))
    fixture.notes.append(
        f"{threads} threads, {before} connections and {opened} more in {ttl // 2} s"
    )
    # The first round of checks may open one connection for each election.
    expect(opened < 2 * count, f"{opened} new connections for about {4 * count} checks")
    # Where a body needs a thread, its campaign may have one more.
    limit = 50 + (2 * count if fixture.language.thread_per_body else 0)
    expect(threads <= limit, f"{threads} threads; at most {limit} are allowed")
    a.assert_never("over", "nothing has happened")
    a.terminate()
    a.wait_exit(0)
    expect(len(a.lines("over")) == count, "not every body has ended")


@case(17, "--try")
def try_once(fixture: Fixture) -> None:
    node = fixture.node()
    a = fixture.worker("a", node, "--try", ttl=LONG)
    a.wait_for("work")
    b = fixture.worker("b", node, "--try", ttl=LONG)
    b.wait_for_exit()
    fixture.note_time("skipped after", b.wait_for("skipped").at - b.wait_for("started").at)
    b.assert_never_leads("a led")
    until("b has left the queue", lambda: not node.waiting())
    c = node.wait_queued(fixture.worker("c", node, ttl=LONG))
    node.operate("transfer", to="c")
    c.wait_for("elected")
    a.wait_exit()  # One attempt: it does not contend again.
    a.assert_never("skipped", "it has had its turn")


@case(17, "callers of one process take turns")
def callers_take_turns(fixture: Fixture) -> None:
    flags = ("--try", "--callers", 5, "--wait-ms", 30_000, "--steps", 2)
    a = fixture.worker("a", fixture.node(), *flags, ttl=LONG)
    a.wait_for_exit()
    a.assert_never("skipped", "each caller was willing to wait")
    expect(len(a.lines("elected")) == 5, "not every caller had its turn")


@case(17, "a caller waits no longer than it asked to")
def caller_gives_up(fixture: Fixture) -> None:
    flags = ("--try", "--callers", 2, "--wait-ms", 4000, "--steps", 1, "--step-ms", 12_000)
    a = fixture.worker("a", fixture.node(), *flags, ttl=LONG)
    a.wait_for_exit()
    expect(len(a.lines("elected")) == len(a.lines("skipped")) == 1, "not exactly one gave up")


@case(18, "--slot")
def slots(fixture: Fixture) -> None:
    node = fixture.node()

    def runs(slot: str, *names: str) -> int:
        workers = [fixture.worker(n, node, "--slot", slot, "--steps", 2, ttl=LONG) for n in names]
        for worker in workers:
            worker.wait_for_exit()
            outcomes = len(worker.lines("elected") + worker.lines("skipped"))
            expect(outcomes == 1, f"{worker.name} must say either `elected` or `skipped`, once")
        until("nobody leads", lambda: not node.leader())
        return sum(len(worker.lines("elected")) for worker in workers)

    # The plus and the colon have to be encoded in a query.
    count = runs("02:00+01", "a", "b", "c")
    expect(count, "none of three has run the slot")
    expect_safe(count == 1, "several have run the slot")
    expect_safe(runs("02:00+01", "d") == 0, "a slot has run again")
    expect_safe(runs("01:00+01", "e") == 0, "an earlier slot has run after a later one")
    expect(runs("03:00+01", "a") == 1, "the next slot has not run")
