"""Cases in which workers, nodes and what lies between them are killed or frozen."""

import re
import signal
import time
from itertools import pairwise

import stores
from fixture import LONG, SHORT, STEADY, Fixture, Port, case
from processes import Process, Unsupported, Worker, expect, expect_safe, pause, until

ENDLESS_STEP = ("--step-ms", 600_000)


def urls(nodes: list[Port]) -> str:
    return ",".join(node.url for node in nodes)


def keeps_its_token(fixture: Fixture, leader: Worker, standby: Worker, beyond: float) -> None:
    """Expects the leader to work at a time that only a renewed lease reaches."""
    until(
        f"{leader.name} works on",
        lambda: (
            leader.lines("work", beyond) or standby.lines("elected") or leader.code() is not None
        ),
        extra=beyond - time.time(),
    )
    standby.assert_never("elected", f"{leader.name} should have kept its tenure")
    leader.wait_for("work", after=beyond)
    tokens = {line.token for line in leader.lines("elected")}
    expect(len(tokens) == 1, f"{leader.name} has had several tokens: {sorted(tokens)}")
    times = [line.at for line in leader.lines("work")]
    fixture.note_time("longest gap", max(later - at for at, later in pairwise(times)))


@case(4, "kill -9, same id at once")
def killed(fixture: Fixture) -> None:
    node = fixture.node()
    a = fixture.worker("a", node, ttl=LONG)
    a.wait_for("work")
    a.kill()
    again = fixture.worker("a", node, ttl=LONG)
    fixture.note_time(
        "leads after its start", again.wait_for("elected").at - again.wait_for("started").at
    )
    b = node.wait_queued(fixture.worker("b", node, ttl=LONG))
    sent = again.kill()
    fixture.note_time("one that waits after", b.wait_for("elected").at - sent)


@case(5, "worker starts before its node")
def early(fixture: Fixture) -> None:
    (node,) = fixture.unstarted_nodes(1)
    a = fixture.worker("a", f"127.0.0.1:{fixture.reserve()}, {node.url}", ttl=LONG)
    a.wait_for("started")
    pause(10 if fixture.full else 2)
    started = time.time()
    node.start()
    fixture.note_time("leads after", a.wait_for("elected").at - started)


@case(6, "node restarted")
def node_restarted(fixture: Fixture) -> None:
    own, other, _ = fixture.nodes(3)
    a = fixture.worker("a", own, ttl=STEADY)
    a.wait_for("work")
    b = other.wait_queued(fixture.worker("b", other, ttl=STEADY))
    for end in Process.terminate, Process.kill:
        ended = end(own.process)
        own.process.wait_exit()
        own.start()
        keeps_its_token(fixture, a, b, ended + STEADY)


def node_lost(fixture: Fixture, frozen: bool) -> None:
    nodes = fixture.nodes(3)
    a = fixture.worker("a", urls(nodes), ttl=STEADY)
    a.wait_for("work")
    own = until("a node has a", lambda: next((n for n in nodes if n.serves(a)), None))
    b = own.wait_queued(fixture.worker("b", urls(nodes), ttl=STEADY))
    lost = own.process.freeze() if frozen else own.process.kill()
    keeps_its_token(fixture, a, b, lost + 1.5 * STEADY)
    a.terminate()
    a.wait_for_exit()
    b.wait_for("elected")


@case(6, "node gone for good")
def node_gone(fixture: Fixture) -> None:
    node_lost(fixture, frozen=False)


@case(6, "node frozen for good")
def node_frozen(fixture: Fixture) -> None:
    node_lost(fixture, frozen=True)


@case(6, "the body goes on, and releases at the new node")
def releases_elsewhere(fixture: Fixture) -> None:
    nodes = fixture.nodes(3)
    a = fixture.worker("a", urls(nodes), ttl=LONG)
    a.wait_for("work")
    own = until("a node has a", lambda: next((n for n in nodes if n.serves(a)), None))
    nodes.remove(own)
    b = nodes[1].wait_queued(fixture.worker("b", nodes[1], ttl=LONG))
    lost = own.process.kill()
    until("another node has a", lambda: any(node.serves(a) for node in nodes))
    fixture.note_time("moved after", time.time() - lost)
    a.wait_for("work", after=time.time() + 1)
    a.assert_never("over", "its lease lasted")
    nodes[1].operate("transfer", to="b")
    fixture.note_time("next after", b.wait_for("elected").at - a.wait_for("over").at)


@case(7, "worker frozen")
def worker_frozen(fixture: Fixture) -> None:
    node = fixture.node()
    # Uninterruptible steps ignore the stop, so only `check()` prevents a stale one.
    flags = ("--rude", "--step-ms", 20)
    leader = fixture.worker("a", node, *flags, ttl=SHORT)
    leader.wait_for("work")
    standby = fixture.worker("b", node, *flags, ttl=SHORT)
    rounds, slowest = 20 if fixture.full else 3, 0.0
    for _ in range(rounds):
        node.wait_queued(standby)
        leader.wait_for("work", after=time.time())
        frozen = leader.freeze()
        standby.wait_for("work", after=frozen)
        pause(frozen + 10 - time.time() if fixture.full else 0)
        thawed = leader.thaw()
        slowest = max(slowest, leader.wait_for("over", after=frozen).at - thawed)
        leader, standby = standby, leader
    fixture.note_time(f"{rounds} thaws, body over within", slowest)


@case(8, "node frozen, and the worker knows no other")
def only_node_frozen(fixture: Fixture) -> None:
    own, other, _ = fixture.nodes(3)
    a = fixture.worker("a", own, ttl=SHORT)
    a.wait_for("work")
    b = other.wait_queued(fixture.worker("b", other, ttl=STEADY))
    frozen = own.process.freeze()
    elected = b.wait_for("elected")
    fixture.note_time("over before the next by", elected.at - a.wait_for("over", after=frozen).at)
    own.process.thaw()
    other.wait_queued(a)
    b.terminate()
    a.wait_for("work", after=elected.at)


@case(9, "runtime busy")
def busy(fixture: Fixture) -> None:
    node, seconds = fixture.node(), 10 if fixture.full else 2 * SHORT
    flags = ("--busy-ms", round(seconds * 1000)) if fixture.language.can_block else ()
    with node.held():
        a = node.wait_queued(fixture.worker("a", node, *flags, ttl=SHORT, hang=LONG))
        b = node.wait_queued(fixture.worker("b", node, ttl=SHORT))
    started_at = a.wait_for("work", count=3).at
    if not fixture.language.can_block:
        started_at = a.freeze()
        pause(seconds)
        a.thaw()
    keeps_its_token(fixture, a, b, started_at + seconds + 1)
    during = [
        line for line in a.lines("work", after=started_at + 1) if line.at < started_at + seconds - 1
    ]
    expect(not during, "a was not kept from running")


@case(10, "worker hung")
def hung(fixture: Fixture) -> None:
    node, hang = fixture.node(), 3 * SHORT
    a = fixture.worker("a", node, ttl=SHORT, hang=hang)
    a.wait_for("work")
    b = node.wait_queued(fixture.worker("b", node, ttl=SHORT))
    frozen = a.freeze()
    took = b.wait_for("elected").at - frozen
    fixture.note_time(f"hang_ms {hang * 1000:.0f}, replaced after", took)
    # The bounds tell `hang_ms` from the lease and from its default of 30 s.
    expect(2 * SHORT < took < 28, f"replaced after {took:.1f} s, with a hang_ms of {hang} s")
    a.thaw()
    a.wait_for("over", after=frozen)
    node.wait_queued(a)


@case(12, "step longer than the lease")
def long_step(fixture: Fixture) -> None:
    node = fixture.node()
    proxy = fixture.proxy(node)
    a = fixture.worker("a", proxy, *ENDLESS_STEP, ttl=5)
    started_at = a.wait_for("work").at
    b = node.wait_queued(fixture.worker("b", node, ttl=STEADY))
    pause(started_at + 6 - time.time())
    a.assert_never("over", "a long step is no reason to stop")
    proxy.process.freeze()
    fixture.note_time("over before the next by", b.wait_for("elected").at - a.wait_for("over").at)


def with_timer(fixture: Fixture, at: Port, *flags: object) -> Worker:
    a = fixture.worker("a", at, "--kill", *flags, ttl=5, hang=LONG)
    until("a works or ends", lambda: a.lines("work") or a.code() is not None)
    if a.code() == 3 and not fixture.language.has_timer:
        expect(a.errors(), "a ended with 3 and did not say why")
        raise Unsupported("no kernel timer")
    a.wait_for("work")
    return a


@case(19, "--kill: a step that will not stop")
def kill_rude(fixture: Fixture) -> None:
    node = fixture.node()
    proxy = fixture.proxy(node)
    a = with_timer(fixture, proxy, "--rude", *ENDLESS_STEP)
    b = node.wait_queued(fixture.worker("b", node, ttl=STEADY))
    pause(a.wait_for("work").at + 6 - time.time())
    expect(a.code() is None, "a was killed although its lease was renewed")
    proxy.process.freeze()
    b.wait_for("elected")
    expect_safe(a.has_sigkill(), "a lived when b was elected")
    a.wait_exit(-signal.SIGKILL)


@case(19, "--kill: a frozen worker")
def kill_frozen(fixture: Fixture) -> None:
    node = fixture.node()
    a = with_timer(fixture, node)
    b = node.wait_queued(fixture.worker("b", node, ttl=STEADY))
    frozen = a.freeze()
    a.wait_exit(-signal.SIGKILL)
    fixture.note_time("next after", b.wait_for("elected").at - frozen)


@case(19, "--kill: spares a worker whose body has returned")
def kill_spares(fixture: Fixture) -> None:
    node = fixture.node()
    a = with_timer(fixture, node)
    b = node.wait_queued(fixture.worker("b", node, ttl=STEADY))
    node.operate("transfer", to="b")
    b.wait_for("work", after=a.wait_for("over").at + 6)
    a.terminate()
    a.wait_for_exit()


@case(20, "the agent's store is down")
def store_is_down(fixture: Fixture) -> None:
    url = f"redis://127.0.0.1:{fixture.reserve()}"
    agent = fixture.port("agent", "agent", "--url", url).start()
    until("the agent listens", lambda: agent.request("GET", "/livez")[0] == 200)
    a = fixture.worker("a", agent, ttl=STEADY)
    until("a names the store", lambda: "store is unavailable" in a.errors())
    expect(not re.search("no (Tenure )?port", a.errors()), "it blames the port")


@case(20, "tenure agent in front of Redis")
def agent(fixture: Fixture) -> None:
    ttl = 5
    store = stores.redis(fixture, ttl)
    one, other = store.agent(fixture, "one"), store.agent(fixture, "other")
    a = fixture.worker("a", one, ttl=ttl)
    token = a.wait_for("work").token
    b = fixture.worker("b", other, ttl=ttl)
    keeps_its_token(fixture, a, b, b.wait_for("started").at + ttl)
    a.terminate()
    a.wait_for_exit()
    fixture.note_time(
        f"token {token}, next after", b.wait_for("elected").at - a.lines("over")[-1].at
    )
    c = fixture.worker("c", one, ttl=ttl)
    c.wait_for("started")
    other.process.kill()
    c.wait_for("work")


@case(21, "the death of a proxy is not the worker's")
def proxy_dies(fixture: Fixture) -> None:
    node = fixture.node()
    proxy = fixture.proxy(node)
    a = fixture.worker("a", proxy, ttl=STEADY, hang=LONG)
    a.wait_for("work")
    b = node.wait_queued(fixture.worker("b", node, ttl=STEADY))
    died = proxy.process.kill()
    elected = b.wait_for("elected")
    fixture.note_time("next after", elected.at - died)
    expect(elected.at - died > STEADY / 2, "b was elected before the lease of a could be over")
    proxy.start()
    node.wait_queued(a)


@case(6, "node restarted while a worker waits")
def waiter_restarted(fixture: Fixture) -> None:
    own, other, _ = fixture.nodes(3)
    a = fixture.worker("a", other, ttl=LONG)
    a.wait_for("work")
    b = own.wait_queued(fixture.worker("b", own, ttl=LONG))
    own.process.terminate()
    own.process.wait_exit()
    own.start().ready()
    until("b waits at its node again", lambda: own.serves(b))
    other.wait_queued(b)
    a.terminate()
    a.wait_for_exit()
    fixture.note_time("next after", b.wait_for("elected").at - a.lines("over")[-1].at)
