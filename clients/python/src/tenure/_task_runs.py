"""Records the runs of a scheduler's tasks as jobs, in the background."""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import hashlib
import os
import re
from typing import Any

from ._campaign import Campaign
from ._errors import Error
from ._io_thread import log, submit
from ._ports import candidate_path, query_string, resolve_ports
from ._report import MAX_RETRY_WAIT, deliver

# Of a task that runs more often than each second, only some runs are recorded.
REPORT_INTERVAL = 0.5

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
