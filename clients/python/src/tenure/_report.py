"""Releases and run reports, which are retried in the background."""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import hashlib
import itertools
import os
import random
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from ._errors import Error, Refused
from ._io_thread import log, submit, timeout_after
from ._notify import clock
from ._ports import Port, candidate_path, query_string, resolve_ports

if TYPE_CHECKING:
    from ._campaign import Campaign

MAX_ERROR_LEN = 200
# How long a caller, or the exit of the process, waits for retries.
MAX_RETRY_WAIT = 5.0
# Of a task that runs more often than each second, only some runs are recorded.
REPORT_INTERVAL = 0.5
TIMEOUTS = {"DELETE": 2.0, "POST": 6.0}
# The port has dropped the candidate, or is too old for the report.
NOTHING_TO_RETRY = ("no_candidate", "token_changed", "no_page")

_reports: set[concurrent.futures.Future[None]] = set()
# By path, while a report is in flight: the latest one, which is sent next.
_latest: dict[str, dict[str, Any]] = {}
atexit.register(lambda: concurrent.futures.wait(_reports.copy(), MAX_RETRY_WAIT))
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reports.clear)
    os.register_at_fork(after_in_child=_latest.clear)


def election_name(name: str) -> str:
    """A name that is not valid for an election gets a hash, so that it stays unique."""
    valid = re.sub(r"[^A-Za-z0-9._:/@-]", "_", name)[:255]
    if valid == name:
        return name
    return f"{valid[:200]}-{hashlib.sha256(name.encode()).hexdigest()[:16]}"


def run_result(error: BaseException | str | None) -> dict[str, str]:
    if error is None:
        return {"result": "ok"}
    message = error if isinstance(error, str) else f"{type(error).__name__}: {error}"
    printable = "".join(char if char.isprintable() else " " for char in message[:MAX_ERROR_LEN])
    return {"result": "failed", "error": printable}


async def deliver(ports: Sequence[Port], method: str, path: str, ttl: float, action: str) -> None:
    """Sends a request to the ports in turn until one accepts it, for a lease and one round."""
    give_up = clock() + ttl
    for count, port in enumerate(itertools.cycle(ports), 1):
        try:
            with timeout_after(TIMEOUTS[method], port):
                await port.call(method, path)
            return
        except Error as error:
            if isinstance(error, Refused) and error.code in NOTHING_TO_RETRY:
                return
            if count % len(ports) == 0:
                if clock() > give_up:
                    log.warning("could not %s: %s", action, error)
                    return
                await asyncio.sleep(random.SystemRandom().uniform(0.1, 0.4))


def report_run(
    campaign: Campaign, task: str, result: dict[str, str], duration: float, next_run: float
) -> None:
    """Records a run of a leader's task as the job `ELECTION/TASK`, without waiting."""
    config = campaign._config
    job = election_name(f"{config.election}/{task}")
    path = f"{candidate_path(job, config.id)}/runs"
    query = {**result, "duration_ms": round(duration * 1000), **config.deadline(next_run)}

    async def send() -> None:
        is_sending = path in _latest
        _latest[path] = query
        if is_sending:
            return
        action = f"record a run of {job}"
        sent = None
        try:
            ports = resolve_ports(campaign._at)._ports
            while sent is not _latest[path]:
                sent = _latest[path]
                await deliver(ports, "POST", path + query_string(sent), config.ttl, action)
                await asyncio.sleep(REPORT_INTERVAL if next_run < 1 else 0)
        except Error as error:
            log.warning("could not %s: %s", action, error)
        finally:
            del _latest[path]

    if config.record is not False:
        report = submit(send())
        _reports.add(report)
        report.add_done_callback(_reports.discard)
