"""The schedulers of APScheduler 3, running jobs only while they lead.

Each takes a campaign as its first argument, and is otherwise the class of the same name.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
from collections.abc import Iterator
from datetime import datetime, timezone
from typing import Any

from apscheduler.executors.pool import ProcessPoolExecutor
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers import asyncio as on_loop
from apscheduler.schedulers import background, base, blocking
from apscheduler.util import iscoroutinefunction_partial

from ._campaign import Campaign
from ._errors import Error
from ._io_thread import log
from ._leadership import Leadership
from ._notify import Notifier

__all__ = ["AsyncIOScheduler", "BackgroundScheduler", "BlockingScheduler", "leadership"]

_current: contextvars.ContextVar[Leadership] = contextvars.ContextVar("tenure.leadership")


def leadership() -> Leadership:
    """In a job: the leadership under which it runs, for its token and for further checks."""
    if found := _current.get(None):
        return found
    raise Error("no job of a scheduler from tenure.apscheduler runs here; call this inside one")


class _Shift:
    """The jobs that run under one leadership."""

    def __init__(self, leadership: Leadership) -> None:
        self.leadership = leadership
        self.since = datetime.now(timezone.utc)
        self.running: set[object] = set()
        self.notifier = Notifier()

    @contextlib.contextmanager
    def admit(self, job: object) -> Iterator[None]:
        # Counted before the check: whoever finds no job after the stop can be sure of none to come.
        self.running.add(job)
        former = _current.set(self.leadership)
        try:
            if not self.leadership.check():
                raise Error("the job was not started: this process has just ceased to lead")
            yield
        finally:
            _current.reset(former)
            self.running.discard(job)
            self.notifier.notify()


class _Job:
    """A job as its executor sees it: the check comes last, after any wait in the executor."""

    def __init__(self, job: Any, shift: _Shift) -> None:
        def call(*args: Any, **options: Any) -> Any:
            with shift.admit(object()):
                return job.func(*args, **options)

        async def call_async(*args: Any, **options: Any) -> Any:
            with shift.admit(asyncio.current_task()):
                return await job.func(*args, **options)

        self._job = job
        self.func = call_async if iscoroutinefunction_partial(job.func) else call

    def __getattr__(self, name: str) -> Any:
        return getattr(self._job, name)

    def __str__(self) -> str:
        return str(self._job)


class _Executor:
    def __init__(self, executor: Any, shift: _Shift) -> None:
        self._executor, self._shift = executor, shift

    def submit_job(self, job: Any, run_times: list[datetime]) -> None:
        _refuse_processes(self._executor)
        self._executor.submit_job(_Job(job, self._shift), run_times)


def _refuse_processes(executor: object) -> None:
    if isinstance(executor, ProcessPoolExecutor):
        raise Error(
            "a job in a ProcessPoolExecutor cannot check its parent's leadership; use threads, "
            "or start the scheduler with `tenure run`, which stops all its processes"
        )


class _Scheduler(base.BaseScheduler):  # type: ignore[misc]
    def __init__(self, campaign: Campaign, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._model = self._campaign = campaign
        self._shift: _Shift | None = None
        # The one under which `_process_jobs` last looked for jobs.
        self._served: _Shift

    def start(self, *args: Any, **options: Any) -> None:
        if not self.running:
            for executor in self._executors.values():
                _refuse_processes(executor)
            self._campaign = self._model._fresh()
            self._campaign.start(self._lead)
        try:
            super().start(*args, **options)
        except BaseException:
            if not self.running:
                self._campaign.close(wait=False)
            raise

    def shutdown(self, wait: bool = True) -> None:
        """Leadership is released when the running jobs have ended."""
        self._campaign.close(wait and _current.get(None) is None)  # A job cannot wait for itself.
        super().shutdown(wait)

    def _lead(self, leadership: Leadership) -> Any:
        shift = self._begin(leadership)
        leadership.sleep()
        shift.notifier.wait(lambda: not shift.running)

    def _begin(self, leadership: Leadership) -> _Shift:
        shift = self._shift = _Shift(leadership)
        if self.running:  # Else `start` is about to wake it.
            self.wakeup()
        return shift

    def _process_jobs(self) -> Any:
        shift = self._shift
        if shift is None or not shift.leadership.check():
            return None  # Until the next tenure wakes it. A shared job store stays untouched.
        if not hasattr(self, "_served") or self._served.leadership.token != shift.leadership.token:
            self._skip_the_past(shift.since)
        self._served = shift
        return super()._process_jobs()

    def _lookup_executor(self, alias: str) -> _Executor:
        return _Executor(super()._lookup_executor(alias), self._served)

    def _skip_the_past(self, since: datetime) -> None:
        """A store in memory does not know what other leaders have run, and would run it again."""
        with self._jobstores_lock:
            own = [it for it, store in self._jobstores.items() if isinstance(store, MemoryJobStore)]
            for job in [job for alias in own for job in self.get_jobs(alias)]:
                if job.next_run_time and job.next_run_time < since:
                    time = job.trigger.get_next_fire_time(None, since.astimezone(self.timezone))
                    if time and time >= since:
                        job.modify(next_run_time=time)
                    else:
                        log.warning("the job %s is dropped: it was due before this tenure", job)
                        job.remove()


class BackgroundScheduler(_Scheduler, background.BackgroundScheduler):  # type: ignore[misc]
    """Runs in a thread."""


class BlockingScheduler(_Scheduler, blocking.BlockingScheduler):  # type: ignore[misc]
    """Runs in the caller of `start`."""


class AsyncIOScheduler(_Scheduler, on_loop.AsyncIOScheduler):  # type: ignore[misc]
    """Runs on an event loop. Jobs that are coroutines are cancelled when they should stop."""

    def shutdown(self, wait: bool = True) -> None:
        super().shutdown(wait=False)  # As in APScheduler: it must not block the loop.

    async def aclose(self) -> None:
        """Shuts down, and waits until the running jobs have ended and leadership is released."""
        await self._campaign.aclose()
        if self.running:
            self.shutdown()

    async def _lead(self, leadership: Leadership) -> None:
        shift = self._begin(leadership)
        try:
            await asyncio.Event().wait()
        finally:
            leadership._tell()  # The cancellation may have been another's.
            for job in shift.running.copy():
                if isinstance(job, asyncio.Task):
                    job.cancel()
            while shift.running:
                with contextlib.suppress(asyncio.CancelledError):
                    await shift.notifier.wait_async(lambda: not shift.running)
