"""The lease clock, and notifications across threads and event loops."""

from __future__ import annotations

import asyncio
import contextlib
import math
import queue
import threading
import time
from collections.abc import Callable

# time.monotonic stops while the machine is suspended, but leases keep expiring.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def clock() -> float:
    """The clock for all deadlines, in seconds."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


class Notifier:
    """Wakes threads and tasks that wait for a condition.

    It is lock-free: a signal handler that sets a `threading.Event` deadlocks if the code
    that it interrupted holds that event's lock.
    """

    def __init__(self) -> None:
        self._waiters: set[Callable[[], object]] = set()

    def notify(self) -> None:
        for wake in self._waiters.copy():
            with contextlib.suppress(RuntimeError):  # The waiter's event loop was closed.
                wake()

    def wait(self, ready: Callable[[], object], seconds: float | None = None) -> bool:
        """Blocks until `ready()` or for `seconds`, and returns whether it is ready."""
        wakeups: queue.SimpleQueue[None] = queue.SimpleQueue()
        end = clock() + (float("inf") if seconds is None else seconds)

        def wake() -> None:
            wakeups.put(None)

        self._waiters.add(wake)
        try:
            while not ready():
                left = end - clock()
                if left <= 0:
                    return False
                with contextlib.suppress(queue.Empty):
                    wakeups.get(timeout=min(left, threading.TIMEOUT_MAX, 86400))
            return True
        finally:
            self._waiters.discard(wake)

    async def wait_async(self, ready: Callable[[], object], seconds: float | None = None) -> bool:
        """Like `wait`, for asyncio."""
        if ready():
            return True
        loop = asyncio.get_running_loop()
        woken = asyncio.Event()
        timed_out = False

        def wake() -> None:
            loop.call_soon_threadsafe(woken.set)

        def expire() -> None:
            nonlocal timed_out
            timed_out = True
            woken.set()

        timer = None if seconds is None or seconds == math.inf else loop.call_later(seconds, expire)
        self._waiters.add(wake)
        try:
            while not ready():
                if timed_out:
                    return False
                await woken.wait()
                woken.clear()
            return True
        finally:
            self._waiters.discard(wake)
            if timer:
                timer.cancel()
