"""Delivers releases and run results, with retries."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence

from ._errors import Error, Refused, main_cause
from ._io_thread import log, timeout_after
from ._notify import clock
from ._ports import Port

MAX_ERROR_LEN = 200
# How long a caller, or the exit of the process, waits for retries.
MAX_RETRY_WAIT = 5.0
TIMEOUTS = {"DELETE": 2.0, "POST": 6.0}
# The port has dropped the candidate.
NOTHING_TO_RETRY = ("no_candidate", "token_changed")


def run_result(error: BaseException | str | None) -> dict[str, str]:
    if error is None:
        return {"result": "ok"}
    message = error if isinstance(error, str) else f"{type(error).__name__}: {error}"
    printable = "".join(char if char.isprintable() else " " for char in message[:MAX_ERROR_LEN])
    return {"result": "failed", "error": printable}


async def deliver(ports: Sequence[Port], method: str, path: str, ttl: float, action: str) -> None:
    """Sends a request to the ports in turn until one accepts it, for a lease and one round."""
    give_up = clock() + ttl
    while True:
        errors = []
        for port in ports:
            try:
                with timeout_after(TIMEOUTS[method], port):
                    await port.call(method, path)
                return
            except Error as error:
                if isinstance(error, Refused) and error.code in NOTHING_TO_RETRY:
                    return
                errors.append(error)
        if clock() > give_up:
            log.warning("could not %s: %s", action, main_cause(errors))
            return
        await asyncio.sleep(random.SystemRandom().uniform(0.1, 0.4))
