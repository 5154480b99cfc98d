"""APScheduler jobs that every replica schedules, and that take a slot for each tick."""

from __future__ import annotations

import contextlib
import contextvars
import math
import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Any, TypeVar

from apscheduler.executors.asyncio import AsyncIOExecutor
from apscheduler.executors.pool import ThreadPoolExecutor
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.triggers.combining import OrTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.interval import IntervalTrigger

from ._campaign import Campaign, _is_async
from ._errors import Error
from ._io_thread import log
from ._job_context import current_leadership, current_tick
from ._leadership import Leadership
from ._notify import Notifier, clock
from ._runner import Runner
from ._task_runs import election_name

F = TypeVar("F", bound=Callable[[], Any])
# The tick that runs, and those that wait for it.
MAX_PENDING_TICKS = 16


def scheduled_time() -> datetime:
    """In a job of `once_per_tick`: the tick that it runs for."""
    if tick := current_tick.get(None):
        return tick
    raise Error("scheduled_time() must be called in a job of once_per_tick, or in testing.tick()")


def once_per_tick(scheduler: Any, name: str, trigger: Any, **options: Any) -> Callable[[F], F]:
    """Adds a function to a scheduler of APScheduler, so that one replica runs each of its ticks.

    Args:
        name: The job's id, its election, and its name in `tenure jobs`.
        trigger: A `CronTrigger`, an `OrTrigger` of those, or an `IntervalTrigger` with a fixed
            `start_date`. It must have no jitter, and the same time zone in all replicas.
        options: Those of `tenure.campaign`.
    """
    if not isinstance(name, str) or election_name(name) != name:
        raise ValueError(f"{name!r} cannot name a job; use up to 255 letters, digits and ._:/@-")
    is_interval = type(trigger) is IntervalTrigger and not trigger.jitter
    # A fraction of a second shows that the start comes from this process's clock.
    if not (_is_cron(trigger) or (is_interval and not trigger.start_date.microsecond)):
        raise ValueError(
            f"replicas would not agree on the ticks of {trigger!r}; give {name} a CronTrigger, or "
            "an IntervalTrigger with a fixed start_date, without jitter"
        )

    def add(func: F) -> F:
        if _is_async(func) and not isinstance(scheduler, AsyncIOScheduler):
            raise TypeError(f"{name} is a coroutine function, which needs an AsyncIOScheduler")
        job = _Job(scheduler, Campaign(name, **options), trigger, func, options.get("hang"))
        # The default store may be shared, and waiting ticks must not fill the default pool.
        alias = f"tenure:{name}"
        scheduler.add_jobstore(MemoryJobStore(), alias)
        executor = AsyncIOExecutor() if _is_async(func) else ThreadPoolExecutor(MAX_PENDING_TICKS)
        scheduler.add_executor(executor, alias)
        scheduler.add_job(
            job.arun if _is_async(func) else job.run,
            trigger,
            id=name,
            name=name,
            jobstore=alias,
            executor=alias,
            max_instances=MAX_PENDING_TICKS,
            coalesce=True,
            misfire_grace_time=math.ceil(job.max_wait),
        )
        return func

    return add


def _is_cron(trigger: Any) -> bool:
    is_union = type(trigger) is OrTrigger and all(map(_is_cron, trigger.triggers))
    return (is_union or type(trigger) is CronTrigger) and not trigger.jitter


def seconds_to_next(trigger: Any, tick: datetime) -> float:
    following = trigger.get_next_fire_time(tick, tick)
    return following.timestamp() - tick.timestamp() if following else math.inf


class _Job:
    """Attempts its ticks in order, because taking a slot rules out all earlier ones."""

    def __init__(
        self, scheduler: Any, campaign: Campaign, trigger: Any, func: Any, hang: float | None
    ) -> None:
        #: Outlasts a replica that died or was paused during the previous run.
        self.max_wait = 2 * campaign._config.ttl
        self._scheduler = scheduler
        self._campaign = campaign
        self._trigger = trigger
        self._func = func
        self._hang = hang
        self._next = trigger.get_next_fire_time(None, datetime.now(UTC))
        self._queue: list[datetime] = []
        self._lock = threading.Lock()
        self._notifier = Notifier()

    def run(self) -> Any:
        def body(leadership: Leadership) -> Any:
            current_leadership.set(leadership)
            current_tick.set(tick)
            return self._func()

        with self._due_tick() as (tick, give_up):
            self._notifier.wait(lambda: self._queue[0] is tick, self.max_wait)
            if runner := self._attempt(tick, give_up):
                context = contextvars.copy_context()
                return context.run(self._campaign._lead_in_thread, runner, body).result
        return None

    async def arun(self) -> Any:
        async def body(leadership: Leadership) -> Any:
            current_leadership.set(leadership)
            current_tick.set(tick)
            return await self._func()

        with self._due_tick() as (tick, give_up):
            await self._notifier.wait_async(lambda: self._queue[0] is tick, self.max_wait)
            if runner := self._attempt(tick, give_up):
                return (await self._campaign._lead_in_task(runner, body)).result
        return None

    @contextlib.contextmanager
    def _due_tick(self) -> Iterator[tuple[datetime, float]]:
        """APScheduler does not pass the scheduled time, so this takes the latest that is due."""
        tick = None
        with self._lock:
            while self._next and self._next.timestamp() <= time.time():
                tick = self._next
                self._next = self._trigger.get_next_fire_time(tick, tick)
            if tick is None:
                name = self._campaign.election
                raise ValueError(f"no tick of {name} is due; was its job rescheduled?")
            self._queue.append(tick)
        try:
            yield tick, clock() + self.max_wait
        finally:
            self._queue.remove(tick)
            self._notifier.notify()

    def _attempt(self, tick: datetime, give_up: float) -> Runner | None:
        config = self._campaign._config
        slot = tick.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
        if not self._scheduler.running:
            return None
        if self._queue[0] is not tick:
            log.warning("skipping slot %s of %s: it is still running", slot, config.election)
            return None
        next_run = seconds_to_next(self._trigger, tick)
        hang = self._hang or min(config.hang, next_run)
        wait = max(0, give_up - clock())
        return self._campaign._attempt(wait, config.ttl, slot=slot, next_run=next_run, hang=hang)
