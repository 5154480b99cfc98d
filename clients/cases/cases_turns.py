"""Cases in which nothing breaks: workers take turns."""

from __future__ import annotations

import time

from processes import Lacks, expect, pause, until
from stage import LONG, SHORT, Stage, case


@case(1, "body returns")
def body_returns(stage: Stage) -> None:
    node = stage.node()
    proxy = stage.proxy(node)  # Behind it, the exit of a cannot stand in for its release.
    with node.held():
        a = node.lists(stage.worker("a", proxy, "--steps", 3, ttl=LONG))
        b = node.lists(stage.worker("b", node, ttl=LONG))
    a.leaves()
    expect(len(a.lines("work")) == 3, "a did not do its three steps exactly once")
    stage.saw("next after", b.says("elected").at - a.says("over").at)


def stop_in_a_step(stage: Stage, step: float, ttl: float) -> None:
    node = stage.node()
    with node.held():
        a = node.lists(stage.worker("a", node, "--rude", "--step-ms", round(step * 1000), ttl=ttl))
        b = node.lists(stage.worker("b", node, ttl=ttl))
    a.says("work")
    a.terminate()
    a.leaves()
    over = a.lines("over")[-1]
    expect(over.at - a.says("work").at > step - 0.05, "the step of a was cut short")
    stage.saw("next after", b.says("elected").at - over.at)


@case(2, "SIGTERM during a step")
def sigterm_in_a_step(stage: Stage) -> None:
    stop_in_a_step(stage, 2, LONG)


@case(2, "SIGTERM during a step that outlasts the lease")
def sigterm_in_a_long_step(stage: Stage) -> None:
    stop_in_a_step(stage, 10, 5)


@case(3, "SIGTERM while waiting")
def sigterm_while_waiting(stage: Stage) -> None:
    node = stage.node()
    with node.held():
        a = node.lists(stage.worker("a", node, ttl=LONG))
        sent = a.terminate()
        stage.saw("gone after", a.leaves().at - sent)
        until("a is out of the line", lambda: not node.waiting())
    a.never("elected", "another one led")


@case(3, "SIGTERM while no port answers")
def sigterm_without_a_port(stage: Stage) -> None:
    node = stage.node()
    with node.held():
        a = node.lists(stage.worker("a", node, ttl=SHORT))
        b = stage.worker("b", f"127.0.0.1:{stage.reserve()}", ttl=LONG)
        b.says("started")
        node.process.freeze()
        for worker, what in (a, "at a frozen node"), (b, "without a node"):
            sent = worker.terminate()
            stage.saw(what, worker.leaves().at - sent)
        node.process.thaw()


@case(11, "fork: the child ends")
def fork_ends(stage: Stage) -> None:
    if not stage.language.forks:
        raise Lacks("no fork")
    node = stage.node()
    with node.held():
        a = node.lists(stage.worker("a", node, "--fork", ttl=LONG))
        b = node.lists(stage.worker("b", node, ttl=LONG))
    a.says("work")
    until("a has forked", a.forks)
    until("the child has ended", lambda: not a.forks())
    a.says("work", after=time.time() + 1)
    a.never("over", "only its child has ended")
    b.never("elected", "only the child of the leader has ended")


@case(11, "fork: the parent is killed")
def fork_outlives(stage: Stage) -> None:
    if not stage.language.forks:
        raise Lacks("no fork")
    node = stage.node()
    with node.held():
        a = node.lists(stage.worker("a", node, "--fork", ttl=LONG))
        b = node.lists(stage.worker("b", node, ttl=LONG))
    a.says("work")
    until("a has forked", a.forks)
    killed = a.kill()
    stage.saw("next after", b.says("elected").at - killed)
    until("the child has ended", lambda: not a.forks())


@case(13, "transfer, evict, pause")
def operators(stage: Stage) -> None:
    node = stage.node()
    slow = ("--rude", "--step-ms", 400)
    a = stage.worker("a", node, *slow, ttl=LONG)
    a.says("work")
    b = node.lists(stage.worker("b", node, *slow, ttl=LONG))

    asked = node.operate("transfer", to="b")
    stage.saw("transfer", b.says("elected").at - asked)
    node.lists(a)

    asked = node.operate("evict", ban_ms=round(LONG * 1000))
    stage.saw("evict", a.says("elected", after=asked).at - asked)
    pause(1)
    node.operate("unban", candidate="b")
    node.lists(b)

    asked = node.operate("pause")
    a.says("work", after=asked + 0.5)
    a.terminate()
    a.leaves()
    pause(1)
    expect(not b.lines("elected", after=asked), "b was elected during the pause")
    asked = node.operate("resume")
    stage.saw("resume", b.says("elected", after=asked).at - asked)


@case(14, "100 elections")
def many_elections(stage: Stage) -> None:
    count, ttl = 100, 20
    stage.one_election = False
    proxy = stage.proxy(stage.node())
    a = stage.worker("a", proxy, "--elections", count, "--step-ms", 1000, ttl=ttl)

    def connections() -> int:
        return proxy.process.out.read_text().count("connection")

    a.says("elected", count=count)
    before = connections()
    pause(ttl / 2)  # Four checks for each election.
    opened, threads = connections() - before, int(a.status("Threads"))
    stage.seen.append(f"{threads} threads, {before} connections and {opened} more in {ttl // 2} s")
    expect(opened <= count, f"{opened} new connections for about {4 * count} checks")
    # Where a body needs a thread, its campaign may have one more.
    most = 50 + (2 * count if stage.language.thread_per_body else 0)
    expect(threads <= most, f"{threads} threads; at most {most} are allowed")
    a.never("over", "nothing has happened")
    a.terminate()
    a.ends(0)
    expect(len(a.lines("over")) == count, "not every body has ended")


@case(17, "--try")
def try_once(stage: Stage) -> None:
    node = stage.node()
    a = stage.worker("a", node, "--try", ttl=LONG)
    a.says("work")
    b = stage.worker("b", node, "--try", ttl=LONG)
    b.leaves()
    stage.saw("skipped after", b.says("skipped").at - b.says("started").at)
    b.never("elected", "a led")
    until("b is out of the line", lambda: not node.waiting())
    c = node.lists(stage.worker("c", node, ttl=LONG))
    node.operate("transfer", to="c")
    c.says("elected")
    a.ends()  # One attempt: it does not contend again.
    a.never("skipped", "it has had its turn")


@case(18, "--slot")
def slots(stage: Stage) -> None:
    node = stage.node()

    def runs(slot: str, *names: str) -> int:
        workers = [stage.worker(n, node, "--slot", slot, "--steps", 2, ttl=LONG) for n in names]
        for worker in workers:
            worker.leaves()
            said = len(worker.lines("elected") + worker.lines("skipped"))
            expect(said == 1, f"{worker.name} must say either `elected` or `skipped`, once")
        until("nobody leads", lambda: not node.leader())
        return sum(len(worker.lines("elected")) for worker in workers)

    # The plus and the colon have to be encoded in a query.
    expect(runs("02:00+01", "a", "b", "c") == 1, "not exactly one of three has run the slot")
    expect(runs("02:00+01", "d") == 0, "a slot has run again")
    expect(runs("01:00+01", "e") == 0, "an earlier slot has run after a later one")
    expect(runs("03:00+01", "a") == 1, "the next slot has not run")
