"""One call of a body, and the decision whether it was the last."""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Callable
from typing import Any

from ._io_thread import log
from ._leadership import Leadership
from ._report import run_result
from ._runner import Runner

Body = Callable[[Leadership], Any]


class Call:
    def __init__(self, runner: Runner, leadership: Leadership) -> None:
        self.task: asyncio.Task[None] | None = None
        self.error: BaseException | None = None
        #: The body ended on its own within its lease: it saw no stop, did not step down, and the
        #: runner was not ending. Set by `is_last`.
        self.finished = False
        #: If the body returns after its deadline, only a renewal can show that the tenure was
        #: unbroken. A single attempt waits this long for one, and `lead` without limit.
        self.decision_timeout = 2 * runner.config.ttl if runner.config.single_attempt else None
        self._runner = runner
        self._leadership = leadership
        self._lease = leadership._lease
        self._value: Any = None
        self._started = False

    def run(self, body: Body) -> None:
        self._started = True
        try:
            self._value = body(self._leadership)
            if inspect.iscoroutine(self._value):
                self._value.close()
                raise TypeError("the body returned a coroutine; use alead(), or an `async def`")
        except Exception as error:
            self.error = error
        except BaseException as error:
            self.error = error
            self.report()
            raise

    async def run_as_task(self, body: Body) -> None:
        """Cancels the body when it should stop. Returns only after it, even if cancelled itself."""
        leadership = self._leadership
        task = self.task = asyncio.ensure_future(self._await_body(body))
        task.add_done_callback(lambda _: self._lease.notify())
        cancelled: asyncio.CancelledError | None = None

        def must_end() -> object:
            return task.done() or leadership._stop_reason()

        while not task.done():
            try:
                if must_end():
                    self._lease.stop_seen = True
                    task.cancel()
                    await asyncio.wait([task])
                else:
                    await self._lease.notifier.wait_async(must_end, leadership._time_to_stop())
            except asyncio.CancelledError as error:
                cancelled = error
                self._runner.stop()
        if cancelled:
            self.report()
            raise self.error or cancelled
        if not (task.cancelled() and self._lease.stop_seen):
            task.result()  # Raises if something else cancelled the body.

    async def _await_body(self, body: Body) -> None:
        if self._leadership.check():  # Other tasks have run since the lease was taken.
            self._started = True
            self._runner.mark_holder()
            try:
                self._value = await body(self._leadership)
            except Exception as error:
                self.error = error

    def is_decided(self) -> bool:
        return self._runner.is_decided(self._leadership)

    def report(self) -> None:
        """Sets the result for the release. A service that was told to stop has none."""
        config = self._runner.config
        stop = f"stopped: {self._leadership._stop_reason()}" if self._lease.stop_seen else None
        if config.is_job or (config.is_service and self._started and self.finished):
            self._runner.result = run_result(stop if self.error is None else self.error)

    def is_last(self) -> bool:
        """Whether `lead` should return. If not, gives the lease back so that it contends again."""
        runner = self._runner
        lease = self._lease
        # A forked child inherits the runner but not the campaign, so it must not contend again.
        ending = runner.stopped or runner.is_inherited()
        # A body that saw a stop (`stop_seen`) may have returned early. One that outlasted its lease
        # may have overlapped with another leader. Neither counts as complete.
        completed = lease.remaining() > 0 and not (lease.stop_seen or lease.stepped_down)
        self.finished = completed and not ending
        self.report()
        was_stopped = self._started and not self.finished and not runner.is_inherited()
        if was_stopped and (loss := runner.unseen_loss(self._leadership)):
            if runner.config.single_attempt and not runner.config.is_tick and self.error is None:
                self.error = loss
                self.report()
            else:
                log.warning("%s", loss)
        elif was_stopped:
            reason = lease.reason or "time_short"
            level = logging.INFO if reason in ("application", "hand_over") else logging.WARNING
            log.log(level, "the body for %s was stopped: %s", runner.config.election, reason)
        # A body that never started has not used up a single attempt.
        if self._started and (self.finished or ending or runner.config.single_attempt):
            return True
        if self.error:  # Such as a fence that rejected the token.
            message = "the body for %s failed after it was told to stop; contending again"
            log.warning(message, runner.config.election, exc_info=self.error)
        runner.give_back(self._leadership)
        return False

    def result(self) -> Any:
        if self.error:
            raise self.error
        return self._value
