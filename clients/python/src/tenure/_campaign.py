"""Campaigns: bodies are called here, in the caller's thread or in a task of the caller's loop."""

from __future__ import annotations

import asyncio
import atexit
import dataclasses
import inspect
import threading
from collections.abc import Awaitable, Coroutine, Iterator
from typing import Any, Callable, Generic, Literal, TypeVar, overload

from ._candidacy import Config
from ._errors import Error
from ._io_thread import log
from ._leadership import Leadership
from ._notify import Notifier
from ._ports import At, Ports, resolve_ports
from ._runner import Runner

T = TypeVar("T")
Body = Callable[[Leadership], Any]


@dataclasses.dataclass(frozen=True)
class Attempt(Generic[T]):
    """How `try_lead` went. It is true if the body was called."""

    led: bool = False
    #: Whether the body returned before it was told to stop.
    finished: bool = False
    result: T | None = None

    def __bool__(self) -> bool:
        return self.led


class Campaign:
    """A candidate for one election. It contends while `lead`, `try_lead` or `start` runs.

    Args:
        election: The name for which at most one process leads.
        id: This candidate's name; `HOST-PID` if none is given.
        at: URLs of ports, or `Ports`; else TENURE_HTTP, else 127.0.0.1:7480.
        ttl: The lease, in seconds. A body is told to stop when a fifth of it is left.
        hang: For so many seconds a process on the port's host may stand still and keep its token.
        value: Text that observers see.
        priority: The candidate with the highest is the next leader.
        rank: Decides between equal priorities.
        ends_with_process: Whether the next one may lead as soon as this process is dead. Turn it
            off if the body starts processes that can outlive it.
        on_overrun: With "kill", the kernel kills this process if a body outlasts its lease.
    """

    def __init__(
        self,
        election: str,
        *,
        id: str | None = None,
        at: At = None,
        ttl: float = 5.0,
        hang: float = 30.0,
        value: str | None = None,
        priority: int | None = None,
        rank: int | None = None,
        ends_with_process: bool = True,
        on_overrun: Literal["kill"] | None = None,
    ) -> None:
        if not election or id == "":
            raise ValueError("the name of an election or a candidate is empty; give it one")
        if not (0 < ttl < float("inf") and 0 < hang < float("inf")):
            raise ValueError(f"ttl is {ttl} and hang is {hang}; give both as seconds above 0")
        if on_overrun not in (None, "kill"):
            raise ValueError(f'on_overrun is {on_overrun!r}; give "kill" or None')
        kills = on_overrun == "kill"
        self._config = Config(
            election, id, ttl, hang, value, priority, rank, ends_with_process, kills
        )
        self._at = None if at is None else resolve_ports(at)
        self._runs: set[Runner] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._closed = self._in_async_with = False
        self._notifier = Notifier()

    @overload
    def lead(self, body: Callable[[Leadership], Awaitable[T]]) -> Coroutine[Any, Any, T | None]: ...
    @overload
    def lead(self, body: Callable[[Leadership], T]) -> T | None: ...
    def lead(self, body: Body) -> Any:
        """Calls `body` whenever this process leads, until it finishes or the campaign is closed.

        A body has finished if it returns before it is told to stop: `lead` then releases, and
        returns its result or raises its error. After `close` it returns None. With an `async`
        body, await the call; such a body is also told to stop by being cancelled.
        """
        if self._in_async_with or _is_async(body):
            return _result(self._lead_in_task(self._config, body))
        attempt = self._lead_in_thread(self._config, body)
        return attempt.result if attempt.finished else None

    @overload
    def try_lead(  # type: ignore[overload-overlap]
        self,
        body: Callable[[Leadership], Awaitable[T]],
        *,
        slot: str | None = None,
        timeout: float = 10.0,
    ) -> Coroutine[Any, Any, Attempt[T]]: ...
    @overload
    def try_lead(
        self, body: Callable[[Leadership], T], *, slot: str | None = None, timeout: float = 10.0
    ) -> Attempt[T]: ...
    def try_lead(self, body: Body, *, slot: str | None = None, timeout: float = 10.0) -> Any:
        """Calls `body` once if nobody else leads, and does not wait for one who does.

        With `slot`, only if nobody has taken that slot or a later one; slots are ordered by their
        bytes, as ISO dates are. Raises `Unavailable` if ports fail for `timeout` seconds.
        """
        config = dataclasses.replace(self._config, waits=False, slot=slot)
        if self._in_async_with or _is_async(body):
            return self._lead_in_task(config, body, timeout)
        return self._lead_in_thread(config, body, timeout)

    def start(self, body: Body) -> Campaign:
        """Runs `lead` in the background: in a thread, or an `async` body in a task.

        Nobody is there to catch errors, so they are logged, and it contends again after a pause.
        """
        ports = resolve_ports(self._at)
        if _is_async(body):
            task = asyncio.get_running_loop().create_task(self._persist_in_task(body, ports))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        else:
            atexit.register(self.close)
            name, work = f"tenure {self._config.election}", self._persist_in_thread
            threading.Thread(target=work, args=(body, ports), name=name, daemon=True).start()
        return self

    def close(self, wait: bool = True) -> None:
        """Tells the body to stop, and waits until it has returned and leadership is released.

        Safe in a signal handler. On the thread that is inside `lead` it cannot wait: there it
        returns at once, and `lead` returns after the release.
        """
        self._closed = True
        self._notifier.notify()
        runs = self._runs.copy()
        for run in runs:
            run.stop()
        for run in runs:
            if wait and run.thread != threading.get_ident():
                run.notifier.wait(run.has_ended)

    async def aclose(self) -> None:
        """`close` for asyncio."""
        self.close(wait=False)
        for run in self._runs.copy():
            await run.notifier.wait_async(run.has_ended)
        loop = asyncio.get_running_loop()
        if tasks := [task for task in self._tasks if task.get_loop() is loop]:
            await asyncio.wait(tasks)

    def __enter__(self) -> Campaign:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Campaign:
        self._in_async_with = True
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def _fresh(self) -> Campaign:
        """An open campaign with the same options."""
        fresh = Campaign(self._config.election, at=self._at)
        fresh._config = self._config
        return fresh

    def _begin(self, run: Runner) -> None:
        if not self._closed:
            run.begin()
            self._runs.add(run)
        if self._closed:  # Also if `close` came between the lines above.
            run.stop()

    def _lead_in_thread(
        self, config: Config, body: Body, timeout: float = float("inf"), ports: Ports | None = None
    ) -> Attempt[Any]:
        run = Runner(config, ports or resolve_ports(self._at), timeout)
        try:
            self._begin(run)
            while True:
                run.notifier.wait(run.has_news)
                ended = run.has_ended()
                if leadership := run.take():
                    with _Call(run, config, leadership) as call:
                        call.result = _not_awaitable(body(leadership))
                    if call.attempt:
                        return call.attempt
                elif ended:
                    return Attempt()
        finally:
            run.leave()
            run.notifier.wait(run.has_ended)
            self._runs.discard(run)

    async def _lead_in_task(
        self, config: Config, body: Body, timeout: float = float("inf"), ports: Ports | None = None
    ) -> Attempt[Any]:
        run = Runner(config, ports or resolve_ports(self._at), timeout)
        task: asyncio.Task[Attempt[Any]] | None = None
        try:
            self._begin(run)
            while True:
                await run.notifier.wait_async(run.has_news)
                ended = run.has_ended()
                if leadership := run.take():
                    task = asyncio.ensure_future(_call_async(run, config, leadership, body))
                    if attempt := await _supervise(run, leadership, task):
                        return attempt
                elif ended:
                    return Attempt()
        finally:
            # A body is still running only if the loop was abandoned. Then nothing is released.
            if task is None or task.done():
                run.leave()
                if not run.has_ended():
                    await run.notifier.wait_async(run.has_ended)
                self._runs.discard(run)

    def _persist_in_thread(self, body: Body, ports: Ports) -> None:
        for pause in _pauses():
            try:
                self._lead_in_thread(self._config, body, ports=ports)
                break
            except Exception as error:
                self._complain(error, pause)
            if self._notifier.wait(lambda: self._closed, pause):
                break

    async def _persist_in_task(self, body: Body, ports: Ports) -> None:
        for pause in _pauses():
            try:
                await self._lead_in_task(self._config, body, ports=ports)
                break
            except Exception as error:
                self._complain(error, pause)
            if await self._notifier.wait_async(lambda: self._closed, pause):
                break

    def _complain(self, error: Exception, pause: int) -> None:
        then = "" if self._closed else f"; contending again in {pause} s"
        trace = None if isinstance(error, Error) else error
        log.error(
            "the campaign for %s failed: %s%s", self._config.election, error, then, exc_info=trace
        )


class _Call:
    """Stands around one call of a body, and decides whether it was the last."""

    def __init__(self, run: Runner, config: Config, leadership: Leadership) -> None:
        self._run, self._config, self._leadership = run, config, leadership
        self.result: Any = None
        self.attempt: Attempt[Any] = Attempt()

    def __enter__(self) -> _Call:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool:
        finished = self._leadership.check()
        was_cancelled = isinstance(error, asyncio.CancelledError) and not finished
        exits = not (error is None or was_cancelled or isinstance(error, Exception))
        if (
            finished
            or exits
            or self._run.stopped
            or self._run.is_inherited()
            or not self._config.waits
        ):
            self.attempt = Attempt(True, finished, self.result)
            self._run.leave()
            return was_cancelled
        if error and not was_cancelled:
            # Such as a fence that refused its token.
            what = "the body for %s failed after it was told to stop; contending again"
            log.warning(what, self._config.election, exc_info=error)
        self._run.give_back(self._leadership)
        return True


async def _call_async(
    run: Runner, config: Config, leadership: Leadership, body: Body
) -> Attempt[Any]:
    if not leadership.check():  # Other tasks have run since it was taken.
        return Attempt()
    with _Call(run, config, leadership) as call:
        call.result = await body(leadership)
    return call.attempt


async def _supervise(
    run: Runner, leadership: Leadership, task: asyncio.Task[Attempt[Any]]
) -> Attempt[Any]:
    """Cancels the body when it should stop. Returns only after it, even if cancelled itself."""
    task.add_done_callback(lambda _: leadership._notifier.notify())
    cancelled: asyncio.CancelledError | None = None
    try:
        await leadership._notifier.wait_async(lambda: task.done() or not leadership.check())
    except asyncio.CancelledError as error:
        cancelled = error
        run.stop()
    while task.cancel():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancelled = error
            run.stop()
    # Without being told to stop: the body was cancelled by another, or awaited what was.
    foreign = task.cancelled() and (leadership.check() or run.has_left)
    attempt: Attempt[Any] = Attempt() if task.cancelled() and not foreign else task.result()
    if cancelled:
        raise cancelled
    if not attempt:
        run.give_back(leadership)
    return attempt


async def _result(call: Awaitable[Attempt[T]]) -> T | None:
    attempt = await call
    return attempt.result if attempt.finished else None


def _is_async(body: Body) -> bool:
    return inspect.iscoroutinefunction(body) or inspect.iscoroutinefunction(type(body).__call__)


def _not_awaitable(result: T) -> T:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the body returned a coroutine, which nothing runs; make it an `async def`")
    return result


def _pauses() -> Iterator[int]:
    yield from (1, 2, 4, 8, 16)
    while True:
        yield 30
