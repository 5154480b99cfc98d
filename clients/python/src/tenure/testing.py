"""In-process elections, for tests and for systems that cannot run a node.

Only the port is replaced: campaigns and observers run the code that they run in production.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from datetime import UTC, datetime

from ._io_thread import call
from ._job_context import current_leadership, current_tick
from ._leadership import Leadership
from ._memory import MemoryPort
from ._notify import clock
from ._ports import Ports, defaults

__all__ = ["Store", "tick"]

# Outlasts any test.
_TICK_TTL = 24 * 3600


class Store(Ports):
    """Pass it as `at`. In its `with` block, campaigns without `at` use it.

    It elects among the campaigns of this process only; give each a unique `id`.
    """

    def __init__(self) -> None:
        self._memory = MemoryPort()
        self._ports = [self._memory]

    def __enter__(self) -> Store:
        defaults.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        defaults.remove(self)

    def hand_over(self, election: str, to: str | None = None) -> None:
        """Asks the leader to stop, as `tenure transfer` does. Does not wait for it."""
        self._apply(lambda: self._memory.election(election).hand_over(to))

    def revoke(self, election: str) -> None:
        """Ends the tenure. As after `tenure evict`, the next begins when its body has returned or
        its lease is over."""
        self._apply(lambda: self._memory.election(election).revoke())

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Breaks all connections, and refuses new ones until the block ends."""
        self._apply(self._memory.disconnect_all)
        try:
            yield
        finally:
            self._memory.is_down = False

    def _apply(self, change: Callable[[], None]) -> None:
        async def on_io_thread() -> None:
            change()

        call(on_io_thread())


@contextlib.contextmanager
def tick(time: datetime | None = None, *, token: int = 1) -> Iterator[Leadership]:
    """Lets a test call a job of `tenure.apscheduler` directly. It needs no `Store`.

    In the block, `scheduled_time()` is `time`, by default now, and `leadership()` is the yielded
    one. Its `step_down()` tells the job to stop.
    """
    leadership = Leadership(token, clock() + _TICK_TTL, stop_time=0)
    outer_leadership = current_leadership.set(leadership)
    outer_tick = current_tick.set(time or datetime.now(UTC))
    try:
        yield leadership
    finally:
        leadership._lease.stop("application")
        current_tick.reset(outer_tick)
        current_leadership.reset(outer_leadership)
