"""The `Leadership` that a body receives, and the lease behind it."""

from __future__ import annotations

import math
import os
from typing import Literal

from ._notify import Notifier, clock

StopReason = Literal["application", "hand_over", "lost", "time_short", "disconnected"]


class Lease:
    """State that the I/O thread shares with one call of a body. Each field has one writer."""

    def __init__(self, deadline: float, stop_time: float, notifier: Notifier) -> None:
        self.deadline = deadline
        self.stop_time = stop_time
        self.notifier = notifier
        #: Why the body must stop for good. Running short of time is temporary, and not stored.
        self.reason: StopReason | None = None
        #: How many renewals arrived after the stop time, and after the deadline. A `Leadership`
        #: compares these with their values at its start, to notice a lapse that it slept through.
        self.late_renewals = self.expirations = 0
        self.renewable = True
        self.taken = self.stop_seen = self.stepped_down = self.returned = False
        self._pid = os.getpid()

    def remaining(self) -> float:
        if self.returned or self._pid != os.getpid():
            return 0.0
        return max(0.0, self.deadline - clock())

    def extend(self, deadline: float) -> None:
        # Count before moving the deadline: a leadership that lapsed unnoticed must stay lapsed.
        left = self.remaining()
        self.expirations += left <= 0
        self.late_renewals += left <= self.stop_time
        self.deadline = deadline
        if left <= self.stop_time:
            self.notify()

    def stop(self, reason: StopReason) -> None:
        self.reason = self.reason or reason
        self.notify()

    def notify(self) -> None:
        if self._pid == os.getpid():
            self.notifier.notify()

    def is_final(self) -> bool:
        """Whether no further leadership can come from this lease."""
        return self.reason is not None or self._pid != os.getpid()


class Leadership:
    """The right to act, for one call of a body. Any thread may use it; a forked child never leads.

    Send `token` with each write, so that the resource can reject lower ones.
    """

    def __init__(
        self, token: int, deadline: float, stop_time: float, _lease: Lease | None = None
    ) -> None:
        self.token = token
        #: `check` becomes false when only this many seconds remain.
        self.stop_time = stop_time
        #: Whether the campaign got this tenure without waiting behind another leader.
        self.uncontested = False
        self._lease = _lease or Lease(deadline, stop_time, Notifier())
        self._late_renewals = self._lease.late_renewals
        self._expirations = self._lease.expirations
        self._reason: StopReason | None = None
        self._expired = False

    def __repr__(self) -> str:
        return f"<tenure.Leadership token={self.token} remaining={self._remaining():.3f}>"

    def check(self) -> bool:
        """Whether to take the next step. Call it before each effect: it only reads the clock.

        It is false as soon as the body should stop, and stays false.
        """
        return self.reason is None

    @property
    def reason(self) -> StopReason | None:
        """Why the body should stop, or None while it may continue."""
        if reason := self._stop_reason():
            self._lease.stop_seen = True
        return reason

    def remaining(self) -> float:
        """Seconds for which nobody else can lead. A stopping body may use them to clean up."""
        left = self._remaining()
        if left <= self.stop_time:
            self.check()
        return left

    def sleep(self, seconds: float | None = None) -> bool:
        """Blocks for `seconds`, or until the body should stop. Returns `check()`."""
        end = clock() + (math.inf if seconds is None else seconds)
        while self.check() and (left := end - clock()) > 0:
            self._lease.notifier.wait(self._stop_reason, min(left, self._time_to_stop()))
        return self.check()

    async def asleep(self, seconds: float | None = None) -> bool:
        """`sleep` for asyncio."""
        end = clock() + (math.inf if seconds is None else seconds)
        while self.check() and (left := end - clock()) > 0:
            timeout = min(left, self._time_to_stop())
            await self._lease.notifier.wait_async(self._stop_reason, timeout)
        return self.check()

    def resume(self) -> Leadership | None:
        """Waits out a stall: returns a valid leadership once the same token is renewed.

        Returns None if the body should stop for any reason other than "time_short".
        """
        self._lease.notifier.wait(self._can_resume)
        return self._resumed()

    async def aresume(self) -> Leadership | None:
        """`resume` for asyncio. A body that resumes is not cancelled again: it must `check`."""
        await self._lease.notifier.wait_async(self._can_resume)
        return self._resumed()

    def step_down(self) -> None:
        """Tells the body to stop. After it returns, the campaign releases and queues again."""
        self._lease.stepped_down = True
        self._lease.stop("hand_over")

    def _remaining(self) -> float:
        left = self._lease.remaining()
        if left <= 0 or self._expirations != self._lease.expirations:
            self._expired = True
        return 0.0 if self._expired else left

    def _time_to_stop(self) -> float:
        return self._remaining() - self.stop_time

    def _stop_reason(self) -> StopReason | None:
        """Like `reason`, but does not count as the body having seen the stop."""
        if self._reason is None:
            short = self._time_to_stop() <= 0 or self._late_renewals != self._lease.late_renewals
            if reason := self._lease.reason or ("time_short" if short else None):
                self._reason = reason
        return self._reason

    def _can_resume(self) -> bool:
        return self._lease.is_final() or self._lease.remaining() > self.stop_time

    def _resumed(self) -> Leadership | None:
        lease = self._lease
        lease.stop_seen = lease.is_final()
        if lease.stop_seen:
            return None
        resumed = Leadership(self.token, lease.deadline, self.stop_time, lease)
        resumed.uncontested = self.uncontested
        return resumed
