"""A scheduler for Celery beat that runs another one while it leads: `celery beat -S tenure`."""

from __future__ import annotations

import contextlib
import logging
import queue
import signal
import threading
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from celery import beat, schedules
from celery.utils.imports import load_extension_class_names, symbol_by_name
from celery.utils.time import maybe_make_aware
from kombu.exceptions import OperationalError

from . import Campaign, Leadership
from ._report import run_result
from ._task_runs import election_name, report_run

__all__ = ["Scheduler"]

log = logging.getLogger("tenure")
# Between ticks, beat checks whether it should stop and records that it is alive.
MAX_TICK_INTERVAL = 1.0
SKIPPING = "skipping the runs of %s from %s to %s: %s"


class _Abort(BaseException):
    """Ends a tick without sending. Not an `Exception`, which schedulers log and ignore."""


class _Guard(beat.Scheduler):  # type: ignore[misc]
    """Mixed into the real scheduler: sends only while leading, and records only what was sent."""

    campaign: Campaign
    leadership: Leadership
    #: Whether other beats read what this scheduler stores.
    shared = False
    #: Celery marks an entry as run before it sends the task. Saving in between would lose the task
    #: if we then lose the lease, so while one is `unsent`, `sync` is only requested.
    unsent = sync_requested = False

    def is_due(self, entry: Any) -> Any:
        due, delay = super().is_due(entry)
        if due and not self.shared and (interval := _interval(entry)):
            delay = interval - _now(entry) % interval
        return due, delay

    def reserve(self, entry: Any) -> Any:
        if not self.leadership.check():
            raise _Abort
        is_periodic = type(entry.schedule) in (schedules.schedule, schedules.crontab)
        if is_periodic and entry.last_run_at:
            late = -entry.schedule.remaining_estimate(entry.last_run_at).total_seconds()
            if late >= getattr(entry.schedule, "seconds", 60):
                since = maybe_make_aware(entry.last_run_at)
                log.warning(SKIPPING, entry.name, since, entry.default_now(), "sending one, late")
        self.unsent = True
        reserved = super().reserve(entry)
        if not self.shared and _interval(entry):
            reserved.last_run_at = _last_tick(entry, _now(entry))
        return reserved

    def apply_async(self, entry: Any, *args: Any, **options: Any) -> Any:
        # After `reserve`, a hand-over waits for this task; only a stall can end the lease here.
        if self.leadership.remaining() <= self.leadership.stop_time:
            log.warning("%s is not sent: this beat is no longer the leader", entry.name)
            raise _Abort
        try:
            result = super().apply_async(entry, *args, **options)
        except Exception as error:
            if isinstance(error.__context__ or error, OperationalError):
                log.error("%s is not sent: %s", entry.name, error)
                raise _Abort from error
            self._record()  # As in Celery: a task that can never be sent must not block the rest.
            self._report(entry, run_result(error))
            raise
        self._record()
        self._report(entry, {"result": "unknown"})  # Only a worker learns the outcome.
        return result

    def _report(self, entry: Any, result: dict[str, str]) -> None:
        """Leaves out tasks that are sent only once, whose alerts no later run would end."""
        is_periodic = isinstance(entry.schedule, (schedules.schedule, schedules.crontab))
        if is_periodic and not getattr(getattr(entry, "model", None), "one_off", False):
            next_run = entry.schedule.remaining_estimate(entry.schedule.now()).total_seconds()
            report_run(self.campaign, entry.name, result, 0, next_run)

    def _record(self) -> None:
        self.unsent = False
        # Save after each task, because a successor would repeat all tasks since the last save.
        if self.shared or self.sync_requested:
            self.sync()

    def sync(self) -> None:
        self.sync_requested = self.unsent
        if not self.unsent:
            super().sync()


class Scheduler(beat.Scheduler):  # type: ignore[misc]
    """Reads three settings of the application.

    tenure_scheduler: The scheduler to run, as for -S; `beat_scheduler` by default.
    tenure_election: `beat-NAME` by default, with the name of the application.
    tenure_options: Options of `tenure.campaign`.
    """

    #: Turns off RedBeat's lock. The election replaces it, and does not outlast a crash by minutes.
    lock_key = None

    def __init__(self, app: Any, lazy: bool = False, **options: Any) -> None:
        super().__init__(app, lazy=True, **options)
        aliases = dict(load_extension_class_names("celery.beat_schedulers"))
        name = app.conf.get("tenure_scheduler") or app.conf.beat_scheduler
        inner_class = symbol_by_name(name, aliases=aliases)
        if issubclass(inner_class, Scheduler):
            inner_class = beat.PersistentScheduler
        has_own_file = issubclass(inner_class, beat.PersistentScheduler)
        shared = not has_own_file and inner_class is not beat.Scheduler
        self._inner_class = type(inner_class.__name__, (_Guard, inner_class), {"shared": shared})
        self._options = options
        election = app.conf.get("tenure_election") or election_name(f"beat-{app.main}")
        if not (app.main or app.conf.get("tenure_election") or lazy):
            log.warning(
                "this Celery application has no name, so it shares the election %s with all other "
                "unnamed ones, and only one of them sends tasks; set tenure_election",
                election,
            )
        self._template = Campaign(election, **(app.conf.get("tenure_options") or {}))
        self._campaign: Campaign | None = None
        # A tenure spans many ticks of beat's loop, so a thread holds it and passes it on.
        self._offers: queue.SimpleQueue[Leadership | Exception] = queue.SimpleQueue()
        self._returns: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._leadership: Leadership | None = None
        self._inner: Any = None
        self._token: int | None = None
        self._next_tick = self._probe_delay = 0.0
        self._standby_since = time.time()
        self._in_tick = False

    @property
    def info(self) -> str:
        return f"    . election -> {self._template.election}, for {self._inner_class.__name__}"

    def tick(self) -> float:
        try:
            self._in_tick = True
            if self._leadership:
                self._work(self._leadership)
            elif self._campaign:
                self._wait_for_election()
            else:
                self._contend_if_broker_is_up()
        finally:
            self._in_tick = False
        return 0  # The tick has slept, so that a hand-over could wake it.

    def close(self) -> None:
        # Beat's signal handler calls this in the middle of a tick and raises SystemExit, after
        # which beat calls it again.
        if not self._in_tick:
            self._withdraw()

    def _contend_if_broker_is_up(self) -> None:
        if (delay := self._next_tick - time.monotonic()) > 0:
            time.sleep(min(delay, MAX_TICK_INTERVAL))
            return
        with self.app.connection_for_write() as connection:
            if not self._connect(connection):
                return
        self._offers = queue.SimpleQueue()
        self._returns = queue.SimpleQueue()
        self._campaign = self._template.copy()
        args = (self._campaign, self._offers, self._returns)
        threading.Thread(target=_hold, args=args, name="tenure-beat", daemon=True).start()

    def _connect(self, connection: Any) -> bool:
        try:
            connection.ensure_connection(max_retries=1, interval_start=0, interval_step=0)
        except OperationalError as error:
            self._probe_delay = min(self._probe_delay + 1, 10)
            self._next_tick = time.monotonic() + self._probe_delay
            log.error("Connection error: %s. Not contending until the broker is back", error)
            return False
        self._probe_delay = 0
        return True

    def _wait_for_election(self) -> None:
        with contextlib.suppress(queue.Empty):
            offer = self._offers.get(timeout=MAX_TICK_INTERVAL)
            if isinstance(offer, Exception):
                raise offer
            self._leadership = offer
            self._next_tick = 0.0

    def _work(self, leadership: Leadership) -> None:
        if not leadership.sleep(min(self._next_tick - time.monotonic(), MAX_TICK_INTERVAL)):
            self._close_inner()
            self._returns.put(None)
        elif self._inner is None:
            self._open_inner(leadership)
        elif time.monotonic() >= self._next_tick:
            try:
                with _deferred_signals():
                    self._next_tick = (self._inner.tick() or 0) + time.monotonic()
            except _Abort as abort:
                if abort.__cause__:  # The broker is down: let another beat try.
                    self._withdraw()

    def _open_inner(self, leadership: Leadership) -> None:
        """Opens it for each tenure, so that it reads what the previous leader has stored."""
        inner = self._inner = self._inner_class(app=self.app, **self._options)
        inner.campaign = self._template
        inner.leadership = leadership
        if hasattr(inner, "lock_key"):
            inner.lock_key = None
        has_state = leadership.token == self._token and isinstance(inner, beat.PersistentScheduler)
        if not (inner.shared or has_state):
            self._skip_past_runs(inner)
        self._token = leadership.token
        # Otherwise the first task would wait for the broker for minutes, while this beat leads.
        if not self._connect(inner.connection):
            self._withdraw()

    def _skip_past_runs(self, inner: Any) -> None:
        """A beat's own file does not know what other beats have sent, and would send it again."""
        for entry in inner.schedule.values():
            since = min(maybe_make_aware(entry.last_run_at).timestamp(), self._standby_since)
            entry.last_run_at = _last_tick(entry, since)
            now = _now(entry)
            if entry.is_due()[0]:
                until = datetime.fromtimestamp(now, UTC)
                log.warning(SKIPPING, entry.name, entry.last_run_at, until, "not the leader then")
            entry.last_run_at = _last_tick(entry, now)

    def _close_inner(self) -> None:
        inner = self._inner
        self._inner = self._leadership = None
        if inner is not None:
            self._standby_since = time.time()
            inner.close()

    def _withdraw(self) -> None:
        try:
            self._close_inner()
        finally:
            if campaign := self._campaign:
                self._campaign = None
                campaign.close(wait=False)
                self._returns.put(None)
                campaign.close()


def _hold(campaign: Campaign, offers: Any, returns: Any) -> None:
    def body(leadership: Leadership) -> None:
        offers.put(leadership)
        returns.get()

    try:
        campaign.lead(body)
    except Exception as error:
        offers.put(error)


@contextlib.contextmanager
def _deferred_signals() -> Iterator[None]:
    """Beat exits in its signal handler. Between sending and recording, that would repeat a task."""
    received: list[int] = []
    previous = {}
    if threading.current_thread() is threading.main_thread():
        for number in (signal.SIGTERM, signal.SIGINT):
            previous[number] = signal.signal(number, lambda signum, _: received.append(signum))
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])


def _interval(entry: Any) -> float:
    is_plain = type(entry.schedule) is schedules.schedule and not entry.schedule.relative
    return float(entry.schedule.seconds) if is_plain else 0.0


def _now(entry: Any) -> float:
    return float(maybe_make_aware(entry.default_now()).timestamp())


def _last_tick(entry: Any, timestamp: float) -> datetime:
    """Intervals count from 1970 on every beat, in UTC, which has no daylight saving time."""
    if interval := _interval(entry):
        return datetime.fromtimestamp(timestamp - timestamp % interval, UTC)
    return datetime.fromtimestamp(timestamp, entry.default_now().tzinfo or UTC)
