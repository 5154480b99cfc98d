"""Case 28: a port that is too old, or an address at which there is no port."""

import threading

from fixture import STEADY, Fixture, case
from processes import expect, until
from scripted import FEATURES, Request, Scripted

TOO_OLD = (
    "is too old: it runs Tenure 0.0.9, which lacks features that this client library needs",
    "upgrade Tenure there, or use the client library of that version",
)
NO_API = (
    "does not serve Tenure's API: GET /v1 responded with 404",
    "check the address and any proxy; if both are right, upgrade Tenure there, which is too old",
)


def lists_old_features(request: Request) -> None:
    request.send_json(version="0.0.9", can=[name for name in FEATURES if name != "died"])


def old_port(fixture: Fixture) -> Scripted:
    port = Scripted(fixture, STEADY)
    port.on_can = lists_old_features
    return port


def expect_refusal(fixture: Fixture, port: Scripted, words: tuple[str, ...], *flags: str) -> None:
    a = fixture.worker("a", port.url, *flags, ttl=STEADY)
    until("a fails or contends", lambda: a.code() is not None or port.count("PUT"))
    expect(not port.count("PUT"), "a has contended")
    a.wait_exit(1)
    for part in (port.url, *words):
        expect(part in a.errors(), f"the error lacks: {part}")


@case(28, "a campaign fails if its only port is too old")
def old_campaign(fixture: Fixture) -> None:
    expect_refusal(fixture, old_port(fixture), TOO_OLD)


@case(28, "a single attempt fails if its only port is too old")
def old_attempt(fixture: Fixture) -> None:
    expect_refusal(fixture, old_port(fixture), TOO_OLD, "--try")


@case(28, "a 404 also points at the address and the proxy")
def not_found(fixture: Fixture) -> None:
    port = Scripted(fixture, STEADY)
    port.on_can = lambda r: r.send(404, b"<h1>Not Found</h1>", "text/html")
    expect_refusal(fixture, port, NO_API)


@case(28, "a store without candidates is not called too old")
def store_without_candidates(fixture: Fixture) -> None:
    port = Scripted(fixture, STEADY)
    port.on_can = lambda r: r.send_json(version="9.0.0", can=[])
    port.on_put = lambda r: r.send_problem(501, "only_leases", "a single-machine store")
    a = fixture.worker("a", port.url, ttl=STEADY)
    until("a reports the port's own error", lambda: "a single-machine store" in a.errors())
    expect("too old" not in a.errors(), "a blames the port's version")


@case(28, "an old port in a list is logged and passed over")
def one_of_two(fixture: Fixture) -> None:
    old, new = old_port(fixture), Scripted(fixture, STEADY)
    a = fixture.worker("a", f"{old.url},{new.url}", ttl=STEADY)
    a.wait_for("work")
    expect(not old.count("PUT"), "a has contended at the old port")
    until("a logs the old port", lambda: TOO_OLD[0] in a.errors())


@case(28, "a running campaign outlasts a rollback of its port")
def rolled_back(fixture: Fixture) -> None:
    port, cut = Scripted(fixture, STEADY), threading.Event()
    lists_features = port.on_can
    port.on_put = lambda r: r.elect(ends=cut.is_set)
    a = fixture.worker("a", port.url, ttl=STEADY)
    a.wait_for("work")
    port.on_can = lists_old_features
    cut.set()
    until("a retries", lambda: port.count("GET") > 4)
    expect(port.count("PUT") == 1, "a has contended at the old port")
    expect(a.errors().count(TOO_OLD[0]) in (1, 2), "a logged the refusal never, or at each retry")
    port.on_put, port.on_can = Request.elect, lists_features
    a.wait_for("elected", count=2)
