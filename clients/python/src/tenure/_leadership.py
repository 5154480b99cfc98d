"""What a body is given."""

from __future__ import annotations

import os

from ._notify import Notifier, clock


class Leadership:
    """The right to act, for one call of a body. Any thread may use it; a forked child never leads.

    Send `token` with each write, so that the resource can refuse lower ones.
    """

    def __init__(self, token: int, deadline: float, stop_time: float) -> None:
        self.token = token
        self._deadline, self._stop_time = deadline, stop_time
        self._pid = os.getpid()
        self._told = self._over = False
        self._notifier = Notifier()

    def __repr__(self) -> str:
        return f"<tenure.Leadership token={self.token} remaining={self.remaining():.3f}>"

    def check(self) -> bool:
        """Whether to take the next step. Ask before each effect: it only reads the clock.

        It is false as soon as the body should stop, and stays so.
        """
        if not self._told and self.remaining() <= self._stop_time:
            self._tell()
        return not self._told

    def remaining(self) -> float:
        """Seconds for which nobody else can lead. A body that stops may use them to tidy up."""
        left = self._deadline - clock()
        if left <= 0 or self._pid != os.getpid():
            self._over = True
        return 0.0 if self._over else left

    def sleep(self, seconds: float | None = None) -> bool:
        """Blocks for `seconds`, or until the body should stop. Returns `check()`."""
        return not self._notifier.wait(lambda: not self.check(), seconds)

    def _tell(self) -> None:
        self._told = True
        if self._pid == os.getpid():
            self._notifier.notify()

    def _end(self) -> None:
        self._over = True
        self._tell()
