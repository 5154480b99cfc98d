"""APScheduler 3: `once_per_tick` for its own schedulers, and schedulers that elect a leader.

The latter take a campaign as their first argument, and are otherwise those of the same name. They
override `_process_jobs` and `_lookup_executor`, and use `_jobstores`, `_jobstores_lock` and
`_executors`: APScheduler has no public hook between finding a due job and running it.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import inspect
import logging
import math
import random
import re
import threading
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from apscheduler import events
from apscheduler.executors.base import MaxInstancesReachedError
from apscheduler.executors.pool import ProcessPoolExecutor
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers import asyncio as asyncio_scheduler
from apscheduler.schedulers import background, base, blocking
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger

from . import Campaign, Error, Leadership
from ._job_context import current_leadership as _current
from ._report import run_result
from ._task_runs import report_run
from ._ticks import once_per_tick, scheduled_time, seconds_to_next

__all__ = [
    "AsyncIOScheduler",
    "BackgroundScheduler",
    "BlockingScheduler",
    "leadership",
    "once_per_tick",
    "scheduled_time",
]

log = logging.getLogger("tenure")
# For jobs that other processes add to a shared store. Less than the default misfire_grace_time.
STORE_POLL_INTERVAL = 0.5
DRAIN_POLL_INTERVAL = 0.01
JOB_OPTIONS = ("args", "kwargs", "id", "name", "misfire_grace_time", "coalesce", "max_instances")
SKIPPING = 'skipping the runs of job "%s" from %s to %s: %s'
_IMPORTED_AT = time.time()


def leadership() -> Leadership:
    """In a job: the leadership under which it runs, for its token and for further checks."""
    if found := _current.get(None):
        return found
    raise Error("leadership() must be called in a job of tenure.apscheduler, or in testing.tick()")


class _Tenure:
    """One tenure of a scheduler, and the submitted jobs that must end before it is released."""

    def __init__(self, leadership: Leadership) -> None:
        #: Replaced after each stall.
        self.leadership = leadership
        self.since = datetime.now(UTC)
        self.submissions: set[_Submission] = set()
        #: `prepared`: the runs from before this tenure were skipped. `ending`: it is not resumed.
        self.prepared = self.ending = False
        #: The scheduler has stopped, so nothing can be returned to a job store any more.
        self.detached = False

    def is_exclusive(self) -> bool:
        """Whether no other process can lead yet, even if this one has been told to stop."""
        return self.leadership.remaining() > self.leadership.stop_time

    def admits(self, shared: bool) -> bool:
        """Whether a queued run may still start.

        After a shutdown or hand-over, a run from a shared store is left to the successor. No
        successor knows a run from a store in memory, so that starts while the lease lasts.
        """
        reason = self.leadership.reason
        return reason is None or (reason != "time_short" and not shared and self.is_exclusive())


class _Submission:
    """The run times of a submitted job.

    An executor iterates over them and calls the job for each. That puts the leadership check
    directly before the call, after any wait in the executor's queue.
    """

    def __init__(self, scheduler: _Scheduler, tenure: _Tenure, job: Any, times: Any) -> None:
        self.job = job
        self.store = job._jobstore_alias
        self.shared = not isinstance(scheduler._jobstores[self.store], MemoryJobStore)
        self.is_final = job.trigger.get_next_fire_time(times[-1], times[-1]) is None
        self.pending = collections.deque(times)
        #: `rejected`: the executor starts no more of `pending`. `unsaved`: the job store failed to
        #: record these runs.
        self.running = self.rejected = self.unsaved = False
        self.task: asyncio.Task[Any] | None = None
        #: Set once the job store has recorded these runs. Until then a crash would repeat them.
        self.saved = threading.Event()
        self._thread = threading.get_ident()
        self._scheduler = scheduler
        self._tenure = tenure

    def __iter__(self) -> Iterator[datetime]:
        if self.shared and threading.get_ident() != self._thread:
            self.saved.wait()
        with contextlib.suppress(RuntimeError):
            self.task = asyncio.current_task()
        # Set before the check: whoever sees no running job after a stop knows that none will start.
        self.running = True
        while self.pending and not self.rejected and self._tenure.admits(self.shared):
            try:
                run_time = self.pending.popleft()
            except IndexError:  # The scheduler has just taken the rest back.
                break
            previous = _current.set(self._tenure.leadership)
            started = time.monotonic()
            yield run_time
            duration = time.monotonic() - started
            self._scheduler._ended_runs[self.job.id, run_time] = self.job, duration
            _current.reset(previous)
        self.rejected = True
        self.running = False
        if self._tenure.detached:
            self.drop("the scheduler has stopped")
        elif self.pending:
            self._scheduler._wake()

    def take_pending(self) -> list[datetime]:
        """Takes from the right, so that a running executor keeps the earlier runs."""
        taken: list[datetime] = []
        with contextlib.suppress(IndexError):
            while True:
                taken.insert(0, self.pending.pop())
        return taken

    def drop(self, reason: object) -> None:
        for run_time in self.take_pending():
            log.warning('skipping job "%s" due at %s: %s', self.job.name, run_time, reason)

    def is_done(self) -> bool:
        return not self.pending and not self.running


class _Executor:
    """Passes a `_Submission` to the real executor in place of the run times."""

    def __init__(self, scheduler: _Scheduler, executor: Any) -> None:
        self._scheduler = scheduler
        self._executor = executor

    def __getattr__(self, name: str) -> Any:
        return getattr(self._executor, name)

    def submit_job(self, job: Any, run_times: list[datetime]) -> None:
        _reject_process_pool(self._executor)
        submission = self._scheduler._track(job, run_times)
        try:
            self._executor.submit_job(job, submission)
        except MaxInstancesReachedError:
            submission.take_pending()  # APScheduler logs this skip.
            raise
        except Exception as error:
            submission.rejected = True
            self._scheduler._submit_error = error
            raise


def _reject_process_pool(executor: object) -> None:
    if isinstance(executor, ProcessPoolExecutor):
        raise Error(
            "a job in a ProcessPoolExecutor cannot check its parent's leadership; use threads, "
            "or start the scheduler with `tenure run`, which stops all its processes"
        )


class _AlignedInterval(IntervalTrigger):  # type: ignore[misc]
    """Fires at multiples of the interval after `start_date`, whenever the previous run was."""

    def get_next_fire_time(self, previous: datetime | None, now: datetime) -> Any:
        start = self.start_date.timestamp()
        earliest = previous.timestamp() + 0.001 if previous else now.timestamp()
        count = max(0, math.ceil((earliest - start) / self.interval_length))
        due = start + count * self.interval_length + random.uniform(0, self.jitter or 0)
        has_ended = self.end_date and due > self.end_date.timestamp()
        return None if has_ended else datetime.fromtimestamp(due, self.timezone)


def _align(job: Any) -> None:
    """Gives an interval job the same run times in all processes."""
    old = job.trigger
    length = old.interval.total_seconds()
    start = old.start_date.timestamp()
    # A fraction of a second shows that a time comes from this process's clock.
    if old.start_date.microsecond:
        start -= start % length
    trigger = _AlignedInterval(
        seconds=length,
        start_date=datetime.fromtimestamp(start, old.timezone),
        end_date=old.end_date,
        timezone=old.timezone,
        jitter=old.jitter,
    )
    first = job.next_run_time
    # A first run within less than one interval was asked for explicitly, and stays.
    if first and first.microsecond and first.timestamp() - length >= _IMPORTED_AT:
        earliest = max(time.time(), first.timestamp() - length - (old.jitter or 0))
        now = datetime.fromtimestamp(earliest, UTC)
        first = trigger.get_next_fire_time(None, now) or first
    job.modify(trigger=trigger, next_run_time=first)


def _max_jitter(trigger: Any) -> float:
    nested = map(_max_jitter, getattr(trigger, "triggers", ()))
    return (getattr(trigger, "jitter", None) or 0.0) + max(nested, default=0.0)


class _Scheduler(base.BaseScheduler):  # type: ignore[misc]
    def __init__(self, campaign: Campaign, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._template = campaign
        self._campaign = campaign.copy()
        self._tenure: _Tenure | None = None
        self._submitting_under: _Tenure
        self._last_submission: _Submission | None = None
        self._submit_error: Exception | None = None
        self._last_token: int | None = None
        self._failing_since: float | None = None
        self._retry_at = 0.0
        self._returning_runs = False
        # The jobs in memory that `_prepare_changed_jobs` has yet to see, and when they changed.
        self._changed_jobs: dict[tuple[str, str], float] = {}
        # Jobs that were added to run at once. They still do if this process is elected uncontested.
        self._immediate_jobs: set[str] = set()
        self.add_listener(self._on_job_change, events.EVENT_JOB_ADDED | events.EVENT_JOB_MODIFIED)
        # The job and duration of each run, until the event with its outcome.
        self._ended_runs: dict[tuple[str, datetime], tuple[Any, float]] = {}
        outcomes = events.EVENT_JOB_EXECUTED | events.EVENT_JOB_ERROR | events.EVENT_JOB_MISSED
        self.add_listener(self._on_run_end, outcomes)

    def start(self, paused: bool = False) -> None:
        for executor in self._executors.values():
            _reject_process_pool(executor)
        was_running = self.running
        if not (was_running or paused):
            self._contend()
        try:
            super().start(paused)
        except BaseException:
            if not was_running:  # Such as Ctrl-C in a BlockingScheduler.
                self._detach()
            raise

    def pause(self) -> None:
        """A paused scheduler does not contend, so another process takes over."""
        super().pause()
        self._campaign.close(wait=False)

    def resume(self) -> None:
        was_paused = self.state == base.STATE_PAUSED
        super().resume()
        if was_paused:
            self._contend()

    def shutdown(self, wait: bool = True) -> None:
        """Returns queued jobs to a shared store, and releases when the other jobs have ended."""
        self._detach()
        self._campaign.close(wait and _current.get(None) is None)  # A job cannot wait for itself.
        super().shutdown(wait)

    def _contend(self) -> None:
        self._campaign = self._template.copy().start(self._lead)

    def _on_job_change(self, event: Any) -> None:
        if isinstance(self._jobstores.get(event.jobstore), MemoryJobStore):
            self._changed_jobs[event.job_id, event.jobstore] = time.time()

    def _on_run_end(self, event: Any) -> None:
        """Leaves out jobs that run only once, whose alerts no later run would end."""
        job, duration = self._ended_runs.pop((event.job_id, event.scheduled_run_time), (None, 0))
        if job and event.code != events.EVENT_JOB_MISSED and type(job.trigger) is not DateTrigger:
            # A generated id differs from process to process.
            task = job.name if re.fullmatch("[0-9a-f]{32}", job.id) else job.id
            next_run = seconds_to_next(job.trigger, event.scheduled_run_time)
            next_run += _max_jitter(job.trigger)
            report_run(self._template, task, run_result(event.exception), duration, next_run)

    def _wake(self) -> None:
        # An AsyncIOScheduler raises these if it or its loop stops at the same moment.
        with contextlib.suppress(AttributeError, RuntimeError):
            if self.running:
                self.wakeup()

    def _lead(self, leadership: Leadership) -> Any:
        tenure = self._tenure = _Tenure(leadership)
        while resumed := tenure.leadership.resume():
            tenure.leadership = resumed
            self._wake()
            resumed.sleep()
        tenure.ending = True
        self._wake()
        while self._is_busy(tenure):
            time.sleep(DRAIN_POLL_INTERVAL)

    def _is_busy(self, tenure: _Tenure) -> bool:
        # A run that is being returned has left its submission, and is not yet back in its store. So
        # read `_returning_runs` last.
        return not all(map(_Submission.is_done, tenure.submissions.copy())) or self._returning_runs

    def _detach(self) -> None:
        with self._jobstores_lock:
            self._campaign.close(wait=False)
            # Set only if a signal handler has interrupted `_process_jobs`: let that job run.
            interrupted = self._last_submission
            if interrupted:
                interrupted.shared = False
                interrupted.saved.set()
            if tenure := self._tenure:
                tenure.ending = True
                self._return_runs(tenure)
                tenure.detached = True
                self._return_runs(tenure)  # Those that an executor has rejected meanwhile.

    def _lookup_executor(self, alias: str) -> _Executor:
        return _Executor(self, super()._lookup_executor(alias))

    def _track(self, job: Any, run_times: list[datetime]) -> _Submission:
        if self._last_submission:  # APScheduler updates each job before it submits the next.
            self._last_submission.saved.set()
        if job.next_run_time != run_times[0]:
            log.warning(SKIPPING, job.name, job.next_run_time, run_times[0], "they are coalesced")
        tenure = self._submitting_under
        self._last_submission = _Submission(self, tenure, job, run_times)
        tenure.submissions.add(self._last_submission)
        return self._last_submission

    def _process_jobs(self) -> float | None:
        """Returns the seconds until the next call, or None to wait for `wakeup`."""
        with self._jobstores_lock:
            tenure = self._tenure
            try:
                self._prepare_changed_jobs()
                if tenure is None or not self.running:
                    return None
                if not tenure.ending and (delay := self._retry_at - time.monotonic()) > 0:
                    return delay
                self._return_runs(tenure)
                if tenure.ending or not tenure.leadership.check():
                    return None
                return self._submit_due_jobs(tenure)
            except Exception as error:  # APScheduler's thread would end, and this process lead on.
                self._retry_at = time.monotonic() + self.jobstore_retry_interval
                return self._on_failure(error)

    def _submit_due_jobs(self, tenure: _Tenure) -> float | None:
        if not tenure.prepared and tenure.leadership.token != self._last_token:
            self._skip_past_runs(tenure)
        tenure.prepared = True
        self._last_token = tenure.leadership.token
        self._submitting_under = tenure
        self._submit_error = None
        try:
            delay: float | None = super()._process_jobs()
        except Exception:
            if self._last_submission and self._last_submission.shared:
                self._last_submission.unsaved = self._last_submission.rejected = True
            raise
        finally:
            if self._last_submission:
                self._last_submission.saved.set()
            self._last_submission = None
        if self._submit_error:
            raise self._submit_error
        stores = self._jobstores.values()
        if shared := [store for store in stores if not isinstance(store, MemoryJobStore)]:
            try:
                for store in shared:
                    store.get_next_run_time()  # APScheduler only logs a store that fails to read.
            except Exception as error:
                retry_delay = self._on_failure(error)
                return retry_delay if delay is None else min(delay, retry_delay)
            delay = STORE_POLL_INTERVAL if delay is None else min(delay, STORE_POLL_INTERVAL)
        self._failing_since = None
        return delay

    def _on_failure(self, error: Exception) -> float:
        """Steps down if the retry has failed too: another process may be healthy."""
        interval: float = self.jobstore_retry_interval
        log.error("the scheduler failed: %s; retrying in %g s", error, interval, exc_info=error)
        if self._failing_since is None:
            self._failing_since = time.monotonic()
        elif self._tenure and time.monotonic() - self._failing_since >= interval:
            log.error("stepping down in %s: the scheduler keeps failing", self._campaign.election)
            self._failing_since = None
            self._tenure.leadership.step_down()
        return interval

    def _return_runs(self, tenure: _Tenure) -> None:
        """Puts runs that cannot start here back into their stores, which took them as done."""
        self._returning_runs = True
        try:
            for submission in tenure.submissions.copy():
                if submission.is_done():
                    tenure.submissions.discard(submission)
                elif tenure.ending and (submission.rejected or submission.shared):
                    try:
                        self._return_run(tenure, submission)
                    except Exception as error:
                        submission.drop(f"the job store failed: {error}")
                elif submission.rejected and tenure.leadership.check():
                    self._return_run(tenure, submission)
        finally:
            self._returning_runs = False

    def _return_run(self, tenure: _Tenure, submission: _Submission) -> None:
        job = submission.job
        # Once another process may lead, moving a job back could repeat that process's runs.
        if not (tenure.is_exclusive() or (submission.is_final and not submission.unsaved)):
            return submission.drop("leadership was lost before it started")
        if tenure.ending and not submission.shared:
            return submission.drop("this process is no longer the leader")
        if not (times := submission.take_pending()):
            return None
        try:
            stored = self.get_job(job.id, submission.store)
            if stored and stored.next_run_time:
                stored.modify(next_run_time=min(times[0], stored.next_run_time))
                times = []
            elif not stored and submission.is_final:
                options = {name: getattr(job, name) for name in JOB_OPTIONS}
                options.update(jobstore=submission.store, executor=job.executor)
                self.add_job(job.func, job.trigger, next_run_time=times[0], **options)
                times = []
        finally:
            submission.pending.extend(times)
        return submission.drop("it was paused or removed")

    def _prepare_changed_jobs(self) -> None:
        while self._changed_jobs and self.running:
            key, changed_at = self._changed_jobs.popitem()
            if job := self.get_job(*key):
                is_due = job.next_run_time and job.next_run_time.timestamp() <= changed_at
                if is_due and self._last_token is None:
                    self._immediate_jobs.add(job.id)
                if type(job.trigger) is IntervalTrigger:
                    _align(job)

    def _skip_past_runs(self, tenure: _Tenure) -> None:
        """A store in memory does not know what other leaders have run, and would run it again."""
        since = tenure.since.astimezone(self.timezone)
        keep = self._immediate_jobs if tenure.leadership.uncontested else set()
        self._immediate_jobs = set()
        for alias, store in self._jobstores.items():
            for job in self.get_jobs(alias) if isinstance(store, MemoryJobStore) else ():
                due = job.next_run_time
                if not due or job.id in keep:
                    continue
                # With jitter, the previous leader may have drawn an earlier time for the same run.
                if due.timestamp() - _max_jitter(job.trigger) >= since.timestamp():
                    continue
                log.warning(SKIPPING, job.name, *sorted([due, since]), "not the leader then")
                following = job.trigger.get_next_fire_time(None, since)
                if following and following.timestamp() >= since.timestamp():
                    job.modify(next_run_time=following)
                else:
                    job.remove()


class BackgroundScheduler(_Scheduler, background.BackgroundScheduler):  # type: ignore[misc]
    """Runs in a thread."""


class BlockingScheduler(_Scheduler, blocking.BlockingScheduler):  # type: ignore[misc]
    """Runs in the caller of `start`."""


class AsyncIOScheduler(_Scheduler, asyncio_scheduler.AsyncIOScheduler):  # type: ignore[misc]
    """Runs on an event loop. Jobs that are coroutines are cancelled when they should stop."""

    def start(self, paused: bool = False) -> None:
        self._loop = asyncio.get_running_loop()
        super().start(paused)

    def _contend(self) -> None:
        # `resume` may be called from any thread.
        self._campaign = self._template.copy()
        self._loop.call_soon_threadsafe(self._campaign.start, self._lead)

    def shutdown(self, wait: bool = True) -> None:
        super().shutdown(wait=False)  # As in APScheduler: it must not block the loop.
        for submission in self._tenure.submissions.copy() if self._tenure else ():
            submission.drop("the scheduler has stopped")  # Its executor cancels what is queued.

    async def aclose(self) -> None:
        """Shuts down, and waits until the running jobs have ended and leadership is released."""
        self._detach()
        await self._campaign.aclose()
        if self.running:
            self.shutdown()

    async def _lead(self, leadership: Leadership) -> None:
        tenure = self._tenure = _Tenure(leadership)
        while True:
            self._wake()
            with contextlib.suppress(asyncio.CancelledError):
                # The campaign cancels this task at the first stop only.
                is_first = tenure.leadership is leadership
                await (asyncio.Event().wait() if is_first else tenure.leadership.asleep())
            if tenure.leadership.check():  # Cancelled from outside, as at the end of asyncio.run.
                self._detach()
            for submission in tenure.submissions.copy():
                if submission.task:
                    submission.task.cancel()
            try:
                resumed = await tenure.leadership.aresume()
            except asyncio.CancelledError:
                resumed = None
            if not resumed:
                break
            tenure.leadership = resumed
        tenure.ending = True
        for submission in tenure.submissions.copy():
            # The end of asyncio.run cancels tasks before they start, so do not wait for those.
            if inspect.iscoroutinefunction(submission.job.func) and not submission.shared:
                submission.drop("this process is no longer the leader")
        self._wake()
        while self._is_busy(tenure):
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(DRAIN_POLL_INTERVAL)
