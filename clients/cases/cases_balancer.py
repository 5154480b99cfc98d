"""Cases with a load balancer in front of the ports, or with a port that has no quorum."""

from __future__ import annotations

import time

from cases_faults import keeps_its_token
from processes import expect, until
from stage import LONG, SHORT, STEADY, Port, Stage, case


def leader_behind_haproxy(stage: Stage, mode: str) -> None:
    nodes = stage.nodes(3)
    balancer = stage.haproxy(nodes, mode)
    a = stage.worker("a", balancer, ttl=STEADY)
    a.says("work")
    b = nodes[0].lists(stage.worker("b", balancer, ttl=STEADY))
    own = until("a node has a", lambda: next((n for n in nodes if n.serves(a)), None))
    killed = own.process.kill()
    keeps_its_token(stage, a, b, killed + STEADY)
    a.never("over", "two nodes were left")
    a.terminate()
    a.leaves()
    b.says("work")


def slots_behind_haproxy(stage: Stage, mode: str) -> None:
    """The lease cannot expire during the case, so each slot needs the previous one's release."""
    balancer = stage.haproxy(stage.nodes(3), mode)
    for slot in range(4):
        worker = stage.worker(f"w{slot}", balancer, "--slot", slot, "--steps", 2, ttl=LONG)
        worker.leaves()
        expect(len(worker.lines("work")) == 2, f"slot {slot} did not run")


@case(22, "HAProxy, mode http: a leader outlives its node")
def leader_http(stage: Stage) -> None:
    leader_behind_haproxy(stage, "http")


@case(22, "HAProxy, mode tcp: a leader outlives its node")
def leader_tcp(stage: Stage) -> None:
    leader_behind_haproxy(stage, "tcp")


@case(22, "HAProxy, mode http: every slot runs and is released")
def slots_http(stage: Stage) -> None:
    slots_behind_haproxy(stage, "http")


@case(22, "HAProxy, mode tcp: every slot runs and is released")
def slots_tcp(stage: Stage) -> None:
    slots_behind_haproxy(stage, "tcp")


@case(22, "HAProxy that never routes a check to its candidate is named in the log")
def misrouted(stage: Stage) -> None:
    rules = ("use-server s0 if { method PUT }", "use-server s1 unless { method PUT }")
    a = stage.worker("a", stage.haproxy(stage.nodes(3), "http", *rules), ttl=SHORT)
    until("a names the load balancer", lambda: "load balancer" in a.errors())


def cut_off_and_healthy(stage: Stage) -> tuple[str, Port]:
    """Two addresses, and the proxy through which the first one reaches the quorum."""
    peer = stage.reserve()
    proxy = stage.forward(peer)
    data = stage.home / "n1"
    addresses = ("--listen", f"127.0.0.1:{peer}", "--advertise", f"127.0.0.1:{proxy.number}")
    node = stage.port("n1", "node", "--id", "n1", "--data-dir", str(data), *addresses)
    node.start().ready()
    # Otherwise the agent would bypass the proxy.
    (data / "node.sock").rename(stage.home / "direct.sock")
    direct = stage.port("direct", "agent", "--url", f"tenure+unix://{stage.home}/direct.sock")
    proxied = stage.port("proxied", "agent", "--url", f"tenure://127.0.0.1:{proxy.number}")
    return f"{proxied.start().ready().url},{direct.start().ready().url}", proxy


@case(23, "a leader leaves a port without a quorum")
def leader_moves(stage: Stage) -> None:
    urls, proxy = cut_off_and_healthy(stage)
    a = stage.worker("a", urls, ttl=STEADY)
    a.says("work", after=time.time() + 1)
    a.says("work", after=proxy.process.freeze() + STEADY + 1)
    a.never("over", "its second port was healthy")


@case(23, "a single attempt goes past a port without a quorum")
def attempt_moves(stage: Stage) -> None:
    urls, proxy = cut_off_and_healthy(stage)
    proxy.process.freeze()
    stage.worker("a", urls, "--slot", 1, "--steps", 1, ttl=STEADY).says("work")
