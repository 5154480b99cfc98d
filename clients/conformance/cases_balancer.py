"""Cases with a load balancer in front of the ports, or with a port that has no quorum."""

import time

from cases_faults import keeps_its_token
from fixture import LONG, SHORT, STEADY, Fixture, Port, case
from processes import expect, until


def leader_behind_haproxy(fixture: Fixture, mode: str) -> None:
    nodes = fixture.nodes(3)
    balancer = fixture.haproxy(nodes, mode)
    a = fixture.worker("a", balancer, ttl=STEADY)
    a.wait_for("work")
    b = nodes[0].wait_queued(fixture.worker("b", balancer, ttl=STEADY))
    own = until("a node has a", lambda: next((n for n in nodes if n.serves(a)), None))
    killed = own.process.kill()
    keeps_its_token(fixture, a, b, killed + STEADY)
    a.assert_never("over", "two nodes were left")
    a.terminate()
    a.wait_for_exit()
    b.wait_for("work")


def slots_behind_haproxy(fixture: Fixture, mode: str) -> None:
    """The lease cannot expire during the case, so each slot needs the previous one's release."""
    balancer = fixture.haproxy(fixture.nodes(3), mode)
    for slot in range(4):
        worker = fixture.worker(f"w{slot}", balancer, "--slot", slot, "--steps", 2, ttl=LONG)
        worker.wait_for_exit()
        expect(len(worker.lines("work")) == 2, f"slot {slot} did not run")


@case(22, "HAProxy, mode http: a leader outlives its node")
def leader_http(fixture: Fixture) -> None:
    leader_behind_haproxy(fixture, "http")


@case(22, "HAProxy, mode tcp: a leader outlives its node")
def leader_tcp(fixture: Fixture) -> None:
    leader_behind_haproxy(fixture, "tcp")


@case(22, "HAProxy, mode http: every slot runs and is released")
def slots_http(fixture: Fixture) -> None:
    slots_behind_haproxy(fixture, "http")


@case(22, "HAProxy, mode tcp: every slot runs and is released")
def slots_tcp(fixture: Fixture) -> None:
    slots_behind_haproxy(fixture, "tcp")


@case(22, "HAProxy that never routes a check to its candidate is named in the log")
def misrouted(fixture: Fixture) -> None:
    rules = ("use-server s0 if { method PUT }", "use-server s1 unless { method PUT }")
    a = fixture.worker("a", fixture.haproxy(fixture.nodes(3), "http", *rules), ttl=SHORT)
    until("a names the load balancer", lambda: "load balancer" in a.errors())


def cut_off_and_healthy(fixture: Fixture) -> tuple[str, Port]:
    """Two addresses, and the proxy through which the first one reaches the quorum."""
    peer = fixture.reserve()
    proxy = fixture.forward(peer)
    data = fixture.home / "n1"
    addresses = ("--listen", f"127.0.0.1:{peer}", "--advertise", f"127.0.0.1:{proxy.number}")
    node = fixture.port("n1", "node", "--id", "n1", "--data-dir", str(data), *addresses)
    node.start().ready()
    # Otherwise the agent would bypass the proxy.
    (data / "node.sock").rename(fixture.home / "direct.sock")
    direct = fixture.port("direct", "agent", "--url", f"tenure+unix://{fixture.home}/direct.sock")
    proxied = fixture.port("proxied", "agent", "--url", f"tenure://127.0.0.1:{proxy.number}")
    return f"{proxied.start().ready().url},{direct.start().ready().url}", proxy


@case(23, "a leader leaves a port without a quorum")
def leader_moves(fixture: Fixture) -> None:
    urls, proxy = cut_off_and_healthy(fixture)
    a = fixture.worker("a", urls, ttl=STEADY)
    a.wait_for("work", after=time.time() + 1)
    a.wait_for("work", after=proxy.process.freeze() + STEADY + 1)
    a.assert_never("over", "its second port was healthy")


@case(23, "a single attempt goes past a port without a quorum")
def attempt_moves(fixture: Fixture) -> None:
    urls, proxy = cut_off_and_healthy(fixture)
    proxy.process.freeze()
    fixture.worker("a", urls, "--slot", 1, "--steps", 1, ttl=STEADY).wait_for("work")
