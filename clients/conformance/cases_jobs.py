"""Case 25: releases and results that meet an outage, and which attempts are recorded."""

import json

from fixture import LONG, STEADY, Fixture, Port, case
from processes import expect, until
from scripted import Scripted


def last_result(node: Port) -> str | None:
    status, body = node.request("GET", "/v1/jobs/cases%2Fe")
    return str(json.loads(body)["last_run"]["result"]) if status == 200 else None


@case(25, "a release and its result are retried at the next port")
def retries_release(fixture: Fixture) -> None:
    first, second = fixture.nodes(2)
    proxy = fixture.proxy(first)

    def run_without_slot() -> bool:
        worker = fixture.worker("a", first, "--try", "--steps", 1, ttl=LONG)
        worker.wait_for_exit()
        return bool(worker.lines("work"))

    expect(run_without_slot(), "the lock was not free")
    until("the lock is free", lambda: not first.leader())
    expect(last_result(first) is None, "an attempt without a slot has made a job")

    worker = fixture.worker("a", f"{proxy.url},{second.url}", "--slot", "1", ttl=LONG)
    worker.wait_for("work")
    until("the start is recorded", lambda: last_result(first) == "running")
    proxy.process.freeze()
    worker.terminate()
    until("the stopped run is recorded", lambda: last_result(first) == "failed")
    until("the election, and the id at the first port, are free", run_without_slot)
    until("the job's run without a slot is recorded", lambda: last_result(first) == "succeeded")


@case(25, "a result that cannot be delivered is logged")
def logs_lost_result(fixture: Fixture) -> None:
    port = Scripted(fixture, STEADY)
    port.on_delete = lambda r: r.send_problem(503, "no_quorum")
    worker = fixture.worker("a", port.url, "--slot", "1", "--steps", 1, ttl=STEADY)
    worker.wait_for_exit()
    expect("could not record the result" in worker.errors(), "the log does not name the result")
