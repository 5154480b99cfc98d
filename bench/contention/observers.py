"""Measures how long after a handover an observer at another agent hears of the new leader."""

import contextlib
import dataclasses
import json
import math
import random
import statistics
import threading
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

from contenders import new_lock
from servers import Program, Store, start_agent

HANDOVERS = 15
# The shortest and longest tenure, in seconds. They vary, so that no poll stays in step with them.
TENURE = (2.2, 3.2)
TIMEOUT = 30

_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclasses.dataclass(frozen=True)
class Delays:
    """Seconds after the new leader heard of its election; infinite if the observer never did."""

    median: float
    longest: float


def measure_delays(store: Store, program: Program) -> Delays:
    path = f"/v1/elections/{new_lock()}"
    with contextlib.ExitStack() as stack:
        leaders, observer = (start_agent(stack, store, program) + path for _ in range(2))
        seen_at: dict[int, float] = {}
        threading.Thread(target=_observe, args=(observer, seen_at), daemon=True).start()
        elected_at = dict(_hand_over(leaders))
    delays = [max(0.0, seen_at.get(token, math.inf) - at) for token, at in elected_at.items()]
    return Delays(statistics.median(delays), max(delays))


def _observe(election: str, seen_at: dict[int, float]) -> None:
    # The stream breaks when its agent is stopped.
    with contextlib.suppress(OSError), _open("GET", f"{election}/events") as stream:
        for line in stream:
            if line.startswith(b"data: ") and (leader := json.loads(line[6:]).get("leader")):
                seen_at.setdefault(leader["token"], time.monotonic())


def _hand_over(election: str) -> Iterator[tuple[int, float]]:
    """Passes the election along a chain of candidates. Yields each successor's token and time."""
    rng = random.Random(1)
    stream = _open("PUT", f"{election}/candidates/0")
    token = _wait_for_token(stream)
    for number in range(HANDOVERS):
        successor = _open("PUT", f"{election}/candidates/{number + 1}")
        time.sleep(rng.uniform(*TENURE))
        _open("DELETE", f"{election}/candidates/{number}?token={token}").close()
        token = _wait_for_token(successor)
        yield token, time.monotonic()
        stream.close()
        stream = successor
    time.sleep(max(TENURE))
    stream.close()


def _wait_for_token(stream: Any) -> int:
    return int(next(it["token"] for it in map(json.loads, stream) if it["event"] == "elected"))


def _open(method: str, url: str) -> Any:
    return _opener.open(urllib.request.Request(url, method=method), timeout=TIMEOUT)
