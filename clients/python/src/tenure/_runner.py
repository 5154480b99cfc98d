"""One call of `lead`: when a body starts, when it is told to stop, and when to release.

The engine offers a leadership; the caller's thread or task takes it, calls the body, and gives it
back. Each field is written by one side, and read by the other after the notifier.
"""

from __future__ import annotations

import asyncio
import os
import threading
from typing import TYPE_CHECKING

from ._candidacy import Candidacy, Config
from ._errors import Error, Refused, Unavailable, is_retryable
from ._io_thread import log, submit
from ._leadership import Leadership
from ._notify import Notifier, clock
from ._ports import Ports, PortSelector

if TYPE_CHECKING:
    from ._timer import KillTimer

NOT_ITS_TURN = ("not_elected", "slot_taken")
KEPT_OUT = ("duplicate", "banned")


class Runner:
    def __init__(self, config: Config, ports: Ports, timeout: float = float("inf")) -> None:
        self.thread = threading.get_ident()
        self.notifier = Notifier()
        self.stopped = False
        self._config, self._selector, self._give_up = config, PortSelector(ports), clock() + timeout
        self._pid = os.getpid()
        self._offer: Leadership | None = None
        self._returned: Leadership | None = None
        self._candidacy: Candidacy | None = None
        self._timer: KillTimer | None = None
        self._error: BaseException | None = None
        self._begun = self._ended = self.has_left = False

    # The caller's side.

    def begin(self) -> None:
        submit(self._contend())
        self._begun = True

    def is_inherited(self) -> bool:
        return self._pid != os.getpid()

    def has_ended(self) -> bool:
        return self._ended or not self._begun or self.is_inherited()

    def has_news(self) -> bool:
        return self.has_ended() or self._offer is not self._returned

    def take(self) -> Leadership | None:
        """The leadership on offer, if it is still good. Raises what has ended the run."""
        if self.has_ended():
            if self._error and not self.is_inherited():
                raise self._error
            return None
        offer = self._offer
        if offer is None or offer is self._returned:
            return None
        log.info("leads %s with token %d", self._config.election, offer.token)
        if self.stopped or not offer.check():
            self.give_back(offer)
            return None
        return offer

    def give_back(self, leadership: Leadership) -> None:
        """Says that the body has returned."""
        leadership._end()
        self._returned = leadership
        self._ring()

    def stop(self) -> None:
        """Tells the body to stop, and contends no more. Any thread or signal handler may."""
        self.stopped = True
        if offer := self._offer:
            offer._tell()
        self._ring()

    def leave(self) -> None:
        """Says that no body runs, or ever will."""
        self.stopped = True
        if offer := self._offer:
            offer._end()
        self.has_left = True
        self._ring()

    def _ring(self) -> None:
        if not self.is_inherited():
            self.notifier.notify()

    # The engine's side.

    async def _contend(self) -> None:
        try:
            if self._config.kills:
                from ._timer import KillTimer  # Only those who ask for it load ctypes.

                self._timer = KillTimer()
            await self._try_in_turn()
        except Exception as error:
            self._error = error
        finally:
            self._ended = True
            self.notifier.notify()
            if self._timer:
                self._timer.close()

    async def _try_in_turn(self) -> None:
        # Whether an answer was lost, so that the candidate in the way may be this one.
        unsure = False
        while not self.stopped:
            candidacy = self._candidacy = Candidacy(self._config, self._selector, self._changed)
            try:
                await self._serve(candidacy)
                failure = candidacy.failure
            finally:
                await candidacy.leave()
            if self.stopped:
                return
            if failure is None and candidacy.deadline:
                self._selector.rewind()
                continue
            failure = failure or Unavailable(
                f"{self._selector.port} gave no tenure with time to act"
            )
            code = failure.code if isinstance(failure, Refused) else None
            if code in NOT_ITS_TURN and unsure and self._config.slot is not None:
                raise Unavailable(
                    f"it is not known whose slot {self._config.slot} of {self._config.election} is: "
                    "an attempt whose answer was lost may have taken it; "
                    "see whether another process has done the work"
                )
            if not self._config.waits and (
                code in NOT_ITS_TURN or (code in KEPT_OUT and not unsure)
            ):
                self._selector.succeeded()
                return
            if not isinstance(failure, Error) or not is_retryable(failure):
                raise failure
            if clock() >= self._give_up:
                raise Unavailable(
                    f"it is not known whose turn it is in {self._config.election}: {failure}; "
                    "see that a port runs and that its store answers"
                )
            unsure = unsure or candidacy.has_asked
            pause = asyncio.ensure_future(self._selector.failed(failure))
            pause.add_done_callback(lambda _: self.notifier.notify())
            await self.notifier.wait_async(lambda: self.stopped or pause.done())  # noqa: B023
            pause.cancel()

    async def _serve(self, candidacy: Candidacy) -> None:
        """Offers the tenure as often as it has time. Returns only while no body runs."""

        def is_over() -> bool:
            return self.stopped or not candidacy.goes_on

        def has_time() -> bool:
            return candidacy.deadline - clock() > candidacy.stop_time

        while True:
            await self.notifier.wait_async(lambda: is_over() or has_time())
            if is_over() or candidacy.token is None:
                return
            self._arm(candidacy)
            offer = Leadership(candidacy.token, candidacy.deadline, candidacy.stop_time)
            self._offer = offer
            self.notifier.notify()
            await self._watch(offer)
            if self._timer:
                self._timer.set(0)

    async def _watch(self, offer: Leadership) -> None:
        def has_returned() -> bool:
            return self._returned is offer or self.has_left

        while not has_returned():
            # `check` tells the body when only the stop time is left.
            left = offer.remaining() - offer._stop_time if offer.check() else None
            await self.notifier.wait_async(has_returned, left)
        offer._end()

    def _changed(self) -> None:
        """Passes on to a running body what the ports have said."""
        offer, candidacy = self._offer, self._candidacy
        if offer is None or offer is self._returned or candidacy is None or self.has_left:
            self.notifier.notify()
        elif candidacy.lost:
            offer._end()
        else:
            offer.check()  # What ran out while this process stood still stays over.
            offer._deadline = candidacy.deadline
            if not candidacy.goes_on:
                offer._tell()
            self._arm(candidacy)

    def _arm(self, candidacy: Candidacy) -> None:
        if self._timer:
            self._timer.set(candidacy.deadline - candidacy.stop_time / 10)
