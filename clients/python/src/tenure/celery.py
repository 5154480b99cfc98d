"""A scheduler for Celery beat that runs another one while it leads: `celery beat -S tenure`."""

from __future__ import annotations

import time
from datetime import timedelta
from typing import Any

from celery import beat, schedules
from celery.utils.imports import load_extension_class_names, symbol_by_name

from ._campaign import Campaign
from ._io_thread import log
from ._leadership import Leadership
from ._notify import clock
from ._runner import Runner

__all__ = ["Scheduler"]

# Beat looks between two ticks whether it should stop, and takes them as a sign of life.
LONGEST_TICK = 1.0


class Scheduler(beat.Scheduler):  # type: ignore[misc]
    """Reads three settings of the application.

    tenure_scheduler: The scheduler to run, as for -S; Celery's own by default.
    tenure_election: `beat-NAME` by default, with the name of the application.
    tenure_options: Options of `tenure.campaign`.

    A tenure spans many ticks of beat's own loop, so there is no body to hand to `Campaign.lead`.
    """

    def __init__(self, app: Any, lazy: bool = False, **options: Any) -> None:
        super().__init__(app, lazy=True, **options)
        aliases = dict(load_extension_class_names("celery.beat_schedulers"))
        name = app.conf.get("tenure_scheduler") or "celery.beat:PersistentScheduler"
        self._kind, self._options = symbol_by_name(name, aliases=aliases), options
        election = app.conf.get("tenure_election") or f"beat-{app.main}"
        self._campaign = Campaign(election, **(app.conf.get("tenure_options") or {}))
        self._run: Runner | None = None
        self._leadership: Leadership | None = None
        self._inner: Any = None
        self._token: int | None = None
        self._next_tick = 0.0
        self._ticks = False

    @property
    def info(self) -> str:
        return f"    . leads {self._campaign._config.election} for {self._kind.__name__}"

    def tick(self) -> float:
        try:
            self._ticks = True
            if self._leadership:
                self._work(self._leadership)
            else:
                self._wait()
        finally:
            self._ticks = False
        return 0  # It has slept here, where a hand-over wakes it.

    def close(self) -> None:
        # Beat's signal handler calls this in the middle of a tick, perhaps of a sending. It then
        # raises SystemExit, and beat calls this once more.
        if self._ticks or not self._run:
            return
        try:
            self._close_inner()
        finally:
            self._run.leave()
            self._run.notifier.wait(self._run.has_ended)

    def _wait(self) -> None:
        if self._run is None:
            self._run = Runner(self._campaign._config, resolve_ports(self._campaign._at))
            self._run.begin()
        self._run.notifier.wait(self._run.has_news, LONGEST_TICK)
        self._leadership = self._run.take()

    def _work(self, leadership: Leadership) -> None:
        if not leadership.sleep(min(self._next_tick - clock(), LONGEST_TICK)):
            self._close_inner()
            self._leadership = None
            if self._run:
                self._run.give_back(leadership)
        elif self._inner is None:
            self._open_inner(leadership)
        elif clock() >= self._next_tick:
            self._next_tick = (self._inner.tick() or 0) + clock()
            if self._inner.should_sync():
                self._inner._do_sync()

    def _open_inner(self, leadership: Leadership) -> None:
        """Anew for each tenure, so that it reads what the former leader has stored."""
        inner = self._inner = self._kind(app=self.app, **self._options)
        if not isinstance(inner, beat.PersistentScheduler) and type(inner) is not beat.Scheduler:
            inner.sync_every_tasks = 1  # Or a successor repeats all since the last sync.
        elif leadership.token != self._token:
            _skip_the_past(inner)
        self._token = leadership.token
        send = inner.apply_async

        def send_if_leading(entry: Any, *args: Any, **options: Any) -> Any:
            if leadership.check():
                return send(entry, *args, **options)
            log.warning("%s is not sent: this beat leads no more", entry.name)
            return None

        inner.apply_async = send_if_leading

    def _close_inner(self) -> None:
        inner, self._inner, self._next_tick = self._inner, None, 0.0
        if inner is not None:
            inner.close()


def _skip_the_past(scheduler: Any) -> None:
    """A beat's own file does not know what other beats have sent, and would send it again."""
    for entry in scheduler.schedule.values():
        entry.last_run_at = entry.default_now()
        if type(entry.schedule) is schedules.schedule and entry.schedule.seconds > 0:
            # Intervals count from 1970 on every beat: else frequent take-overs starve long ones.
            entry.last_run_at -= timedelta(seconds=time.time() % entry.schedule.seconds)
