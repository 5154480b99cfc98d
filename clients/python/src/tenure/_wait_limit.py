"""A wait above zero limits the whole call, also while a port or its store hangs."""

from __future__ import annotations

from ._notify import clock

# The time beyond the wait for connecting and for the store's response. The documented bound is 1 s.
MARGIN = 0.9
# With less, a healthy but distant store could fail at every address.
MIN_TIME_PER_PORT = 0.5


class WaitLimit:
    def __init__(self, wait_until: float, ports: int) -> None:
        self.deadline = wait_until + MARGIN
        self._wait_until = wait_until
        self._untried = ports

    @property
    def allows_retry(self) -> bool:
        """After the wait itself, only a port that has not been tried gets a request."""
        return clock() < (self.deadline if self._untried > 0 else self._wait_until)

    @property
    def spare_time(self) -> float:
        """How long the first request can be put off, and still have time for its response."""
        return self.deadline - MIN_TIME_PER_PORT - clock()

    def start_try(self) -> float:
        """Returns when this port must have responded, so that the untried ones have time too."""
        share = (self.deadline - clock()) / max(self._untried, 1)
        self._untried -= 1
        return min(clock() + max(share, MIN_TIME_PER_PORT), self.deadline)
