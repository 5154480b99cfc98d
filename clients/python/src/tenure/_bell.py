"""Waiting across threads and event loops."""

from __future__ import annotations

import asyncio
import contextlib
import queue
import threading
import time
from typing import Callable

# time.monotonic stands still while the machine sleeps; leases do not.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def clock() -> float:
    """The seconds by which deadlines are counted."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


class Bell:
    """Wakes those who wait for a condition.

    It takes no lock. A signal handler that sets a `threading.Event` hangs for ever if the code
    that it interrupted holds that event's lock.
    """

    def __init__(self) -> None:
        self._waiters: set[Callable[[], object]] = set()

    def ring(self) -> None:
        for wake in self._waiters.copy():
            with contextlib.suppress(RuntimeError):  # The waiter's event loop was closed.
                wake()

    def wait(self, ready: Callable[[], object], seconds: float | None = None) -> bool:
        """Blocks until `ready()` or for `seconds`, and says whether it is ready."""
        rings: queue.SimpleQueue[None] = queue.SimpleQueue()
        end = clock() + (float("inf") if seconds is None else seconds)

        def wake() -> None:
            rings.put(None)

        self._waiters.add(wake)
        try:
            while not ready():
                left = end - clock()
                if left <= 0:
                    return False
                with contextlib.suppress(queue.Empty):
                    rings.get(timeout=min(left, threading.TIMEOUT_MAX, 86400))
            return True
        finally:
            self._waiters.discard(wake)

    async def until(self, ready: Callable[[], object], seconds: float | None = None) -> bool:
        """`wait` for a task."""
        if ready():
            return True
        loop, rung, late = asyncio.get_running_loop(), asyncio.Event(), False

        def wake() -> None:
            loop.call_soon_threadsafe(rung.set)

        def expire() -> None:
            nonlocal late
            late = True
            rung.set()

        timer = None if seconds is None else loop.call_later(seconds, expire)
        self._waiters.add(wake)
        try:
            while not ready():
                if late:
                    return False
                await rung.wait()
                rung.clear()
            return True
        finally:
            self._waiters.discard(wake)
            if timer:
                timer.cancel()
