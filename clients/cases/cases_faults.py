"""Cases in which workers, nodes and what lies between them are killed or frozen."""

from __future__ import annotations

import shutil
import signal
import time

from processes import Lacks, Process, Worker, expect, pause, until
from stage import LONG, SHORT, STEADY, Port, Stage, case

ENDLESS_STEP = ("--step-ms", 600_000)


def urls(nodes: list[Port]) -> str:
    return ",".join(node.url for node in nodes)


def keeps_its_token(stage: Stage, leader: Worker, rival: Worker, beyond: float) -> None:
    """The leader still works at a time which only a renewed lease reaches."""
    until(
        f"{leader.name} works on",
        lambda: leader.lines("work", beyond) or rival.lines("elected") or leader.code() is not None,
        longer=beyond - time.time(),
    )
    rival.never("elected", f"{leader.name} should have kept its tenure")
    leader.says("work", after=beyond)
    tokens = {line.token for line in leader.lines("elected")}
    expect(len(tokens) == 1, f"{leader.name} has had several tokens: {sorted(tokens)}")
    times = [line.at for line in leader.lines("work")]
    stage.saw("longest gap", max(later - at for at, later in zip(times, times[1:])))


@case(4, "kill -9, same id at once")
def killed(stage: Stage) -> None:
    node = stage.node()
    a = stage.worker("a", node, ttl=LONG)
    a.says("work")
    a.kill()
    again = stage.worker("a", node, ttl=LONG)
    stage.saw("leads after its start", again.says("elected").at - again.says("started").at)
    b = node.lists(stage.worker("b", node, ttl=LONG))
    sent = again.kill()
    stage.saw("one that waits after", b.says("elected").at - sent)


@case(5, "worker starts before its node")
def early(stage: Stage) -> None:
    (node,) = stage.planned(1)
    a = stage.worker("a", f"127.0.0.1:{stage.reserve()}, {node.url}", ttl=LONG)
    a.says("started")
    pause(10 if stage.full else 2)
    started = time.time()
    node.start()
    stage.saw("leads after", a.says("elected").at - started)


@case(6, "node restarted")
def node_restarted(stage: Stage) -> None:
    own, other, _ = stage.nodes(3)
    a = stage.worker("a", own, ttl=STEADY)
    a.says("work")
    b = other.lists(stage.worker("b", other, ttl=STEADY))
    for end in Process.terminate, Process.kill:
        ended = end(own.process)
        own.process.ends()
        own.start()
        keeps_its_token(stage, a, b, ended + STEADY)


def node_lost(stage: Stage, frozen: bool) -> None:
    nodes = stage.nodes(3)
    a = stage.worker("a", urls(nodes), ttl=STEADY)
    a.says("work")
    own = until("a node has a", lambda: next((n for n in nodes if n.serves(a)), None))
    b = own.lists(stage.worker("b", urls(nodes), ttl=STEADY))
    lost = own.process.freeze() if frozen else own.process.kill()
    keeps_its_token(stage, a, b, lost + 1.5 * STEADY)
    a.terminate()
    a.leaves()
    b.says("elected")


@case(6, "node gone for good")
def node_gone(stage: Stage) -> None:
    node_lost(stage, frozen=False)


@case(6, "node frozen for good")
def node_frozen(stage: Stage) -> None:
    node_lost(stage, frozen=True)


@case(6, "the body goes on, and releases at the new node")
def releases_elsewhere(stage: Stage) -> None:
    nodes = stage.nodes(3)
    a = stage.worker("a", urls(nodes), ttl=LONG)
    a.says("work")
    own = until("a node has a", lambda: next((n for n in nodes if n.serves(a)), None))
    nodes.remove(own)
    b = nodes[1].lists(stage.worker("b", nodes[1], ttl=LONG))
    lost = own.process.kill()
    until("another node has a", lambda: any(node.serves(a) for node in nodes))
    stage.saw("moved after", time.time() - lost)
    a.says("work", after=time.time() + 1)
    a.never("over", "its lease lasted")
    nodes[1].operate("transfer", to="b")
    stage.saw("next after", b.says("elected").at - a.says("over").at)


@case(7, "worker frozen")
def worker_frozen(stage: Stage) -> None:
    node = stage.node()
    # Rude steps do not hear the word to stop: only `check()` stands before a stale one.
    flags = ("--rude", "--step-ms", 20)
    leader = stage.worker("a", node, *flags, ttl=SHORT)
    leader.says("work")
    rival = stage.worker("b", node, *flags, ttl=SHORT)
    rounds, slowest = 20 if stage.full else 3, 0.0
    for _ in range(rounds):
        node.lists(rival)
        leader.says("work", after=time.time())
        frozen = leader.freeze()
        rival.says("work", after=frozen)
        pause(frozen + 10 - time.time() if stage.full else 0)
        thawed = leader.thaw()
        slowest = max(slowest, leader.says("over", after=frozen).at - thawed)
        leader, rival = rival, leader
    stage.saw(f"{rounds} thaws, body over within", slowest)


@case(8, "node frozen, and the worker knows no other")
def only_node_frozen(stage: Stage) -> None:
    own, other, _ = stage.nodes(3)
    a = stage.worker("a", own, ttl=SHORT)
    a.says("work")
    b = other.lists(stage.worker("b", other, ttl=STEADY))
    frozen = own.process.freeze()
    elected = b.says("elected")
    stage.saw("over before the next by", elected.at - a.says("over", after=frozen).at)
    own.process.thaw()
    other.lists(a)
    b.terminate()
    a.says("work", after=elected.at)


@case(9, "runtime busy")
def busy(stage: Stage) -> None:
    node, seconds = stage.node(), 10 if stage.full else 2 * SHORT
    flags = ("--busy-ms", round(seconds * 1000)) if stage.language.can_block else ()
    with node.held():
        a = node.lists(stage.worker("a", node, *flags, ttl=SHORT, hang=LONG))
        b = node.lists(stage.worker("b", node, ttl=SHORT))
    began = a.says("work", count=3).at
    if not stage.language.can_block:
        began = a.freeze()
        pause(seconds)
        a.thaw()
    keeps_its_token(stage, a, b, began + seconds + 1)
    during = [line for line in a.lines("work", after=began + 1) if line.at < began + seconds - 1]
    expect(not during, "a was not kept from running")


@case(10, "worker hung")
def hung(stage: Stage) -> None:
    node, hang = stage.node(), 3 * SHORT
    a = stage.worker("a", node, ttl=SHORT, hang=hang)
    a.says("work")
    b = node.lists(stage.worker("b", node, ttl=SHORT))
    frozen = a.freeze()
    took = b.says("elected").at - frozen
    stage.saw(f"hang_ms {hang * 1000:.0f}, replaced after", took)
    # The bounds tell `hang_ms` from the lease and from its default of 30 s.
    expect(2 * SHORT < took < 28, f"replaced after {took:.1f} s, with a hang_ms of {hang} s")
    a.thaw()
    a.says("over", after=frozen)
    node.lists(a)


@case(12, "step longer than the lease")
def long_step(stage: Stage) -> None:
    node = stage.node()
    proxy = stage.proxy(node)
    a = stage.worker("a", proxy, *ENDLESS_STEP, ttl=5)
    began = a.says("work").at
    b = node.lists(stage.worker("b", node, ttl=STEADY))
    pause(began + 6 - time.time())
    a.never("over", "a long step is no reason to stop")
    proxy.process.freeze()
    stage.saw("over before the next by", b.says("elected").at - a.says("over").at)


def with_timer(stage: Stage, at: Port, *flags: object) -> Worker:
    a = stage.worker("a", at, "--kill", *flags, ttl=5, hang=LONG)
    until("a works or ends", lambda: a.lines("work") or a.code() is not None)
    if a.code() == 3 and not stage.language.has_timer:
        expect(a.errors(), "a ended with 3 and did not say why")
        raise Lacks("no kernel timer")
    a.says("work")
    return a


@case(19, "--kill: a step that will not stop")
def kill_rude(stage: Stage) -> None:
    node = stage.node()
    proxy = stage.proxy(node)
    a = with_timer(stage, proxy, "--rude", *ENDLESS_STEP)
    b = node.lists(stage.worker("b", node, ttl=STEADY))
    pause(a.says("work").at + 6 - time.time())
    expect(a.code() is None, "a was killed although its lease was renewed")
    proxy.process.freeze()
    b.says("elected")
    expect(a.doomed(), "a lived when b was elected")
    a.ends(-signal.SIGKILL)


@case(19, "--kill: a frozen worker")
def kill_frozen(stage: Stage) -> None:
    node = stage.node()
    a = with_timer(stage, node)
    b = node.lists(stage.worker("b", node, ttl=STEADY))
    frozen = a.freeze()
    a.ends(-signal.SIGKILL)
    stage.saw("next after", b.says("elected").at - frozen)


@case(19, "--kill: spares a worker whose body has returned")
def kill_spares(stage: Stage) -> None:
    node = stage.node()
    a = with_timer(stage, node)
    b = node.lists(stage.worker("b", node, ttl=STEADY))
    node.operate("transfer", to="b")
    b.says("work", after=a.says("over").at + 6)
    a.terminate()
    a.leaves()


@case(20, "tenure agent before Redis")
def agent(stage: Stage) -> None:
    expect(shutil.which("redis-server"), "redis-server is not installed")
    number, ttl = stage.reserve(), 5
    options = ("--bind", "127.0.0.1", "--port", str(number), "--save", "", "--dir", str(stage.home))
    redis = stage.run("redis", "redis-server", *options)
    until("Redis is ready", lambda: "Ready to accept" in redis.out.read_text())
    url = f"redis://127.0.0.1:{number}?longest={ttl}s"
    one, other = (stage.port(name, "agent", "--url", url).start() for name in ("one", "other"))
    a = stage.worker("a", one.ready(), ttl=ttl)
    token = a.says("work").token
    b = stage.worker("b", other.ready(), ttl=ttl)
    keeps_its_token(stage, a, b, b.says("started").at + ttl)
    a.terminate()
    a.leaves()
    stage.saw(f"token {token}, next after", b.says("elected").at - a.lines("over")[-1].at)
    c = stage.worker("c", one, ttl=ttl)
    c.says("started")
    other.process.kill()
    c.says("work")


@case(21, "the death of a proxy is not the worker's")
def proxy_dies(stage: Stage) -> None:
    node = stage.node()
    proxy = stage.proxy(node)
    a = stage.worker("a", proxy, ttl=STEADY, hang=LONG)
    a.says("work")
    b = node.lists(stage.worker("b", node, ttl=STEADY))
    died = proxy.process.kill()
    elected = b.says("elected")
    stage.saw("next after", elected.at - died)
    expect(elected.at - died > STEADY / 2, "b was elected before the lease of a could be over")
    proxy.start()
    node.lists(a)


@case(6, "node restarted while a worker waits")
def waiter_restarted(stage: Stage) -> None:
    own, other, _ = stage.nodes(3)
    a = stage.worker("a", other, ttl=LONG)
    a.says("work")
    b = own.lists(stage.worker("b", own, ttl=LONG))
    own.process.terminate()
    own.process.ends()
    own.start().ready()
    until("b waits at its node again", lambda: own.serves(b))
    other.lists(b)
    a.terminate()
    a.leaves()
    stage.saw("next after", b.says("elected").at - a.lines("over")[-1].at)
