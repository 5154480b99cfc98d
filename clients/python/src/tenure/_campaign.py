"""Campaigns: bodies are called here, in the caller's thread or in a task of the caller's loop."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import dataclasses
import functools
import importlib
import inspect
import math
import signal
import sys
import threading
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from typing import Any, Generic, Literal, TypeVar, overload

from ._call import Body, Call
from ._candidacy import Config
from ._errors import Error, NotElected
from ._host import awaits_result, is_uwsgi_master
from ._io_thread import log
from ._leadership import Leadership
from ._notify import Notifier, clock
from ._ports import At, Ports, resolve_ports
from ._runner import Runner
from ._signals import handling

T = TypeVar("T")

#: A block that stalls the whole process outlasts its deadline, although the port may keep its lock.
#: Its end then waits this many seconds for a renewal, before it reports a loss.
_RENEWAL_WAIT = 1.0


@dataclasses.dataclass(frozen=True)
class Attempt(Generic[T]):
    """The outcome of `try_lead`. It is true if the body was called."""

    led: bool = False
    #: Whether the body returned without having seen a stop, in an unbroken tenure.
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
        hang: How many seconds a process on the port's host may stall and keep its token.
        value: Text that observers see.
        priority: The candidate with the highest is the next leader.
        rank: Decides between equal priorities.
        ends_with_process: Whether the next one may lead as soon as this process is dead. Turn it
            off if the body starts processes that can outlive it.
        on_overrun: With "kill", the kernel kills this process if a body outlasts its lease.
        record: Whether runs appear in `tenure jobs`. By default a `try_lead` does if it has a slot
            or `expect_every`, or if the election is a job already.
        expect_every: The job is overdue after so many seconds without a success; 0 for never.
        service: Whether `lead` and `start` record a service, which is reported when it is stopped
            or its body raises. Turn it off for elections that come and go.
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
        record: bool | None = None,
        expect_every: float | None = None,
        service: bool = True,
    ) -> None:
        if not 0 <= (expect_every or 0) < math.inf:
            raise ValueError(f"expect_every is {expect_every}; give seconds, or 0 for never")
        if not election or id == "":
            raise ValueError("the election name or the candidate id is empty")
        if not (0 < ttl < float("inf") and 0 < hang < float("inf")):
            raise ValueError(f"ttl is {ttl} and hang is {hang}; give both as seconds above 0")
        if on_overrun not in (None, "kill"):
            raise ValueError(f'on_overrun is {on_overrun!r}; give "kill" or None')
        kill = on_overrun == "kill"
        self._config = Config(
            election,
            id,
            ttl,
            hang,
            value,
            priority,
            rank,
            ends_with_process,
            kill,
            record,
            expect_every,
            service,
        )
        self._at = None if at is None else resolve_ports(at)
        self._runners: set[Runner] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._closed = self._in_async_with = False
        self._notifier = Notifier()

    @property
    def election(self) -> str:
        return self._config.election

    def copy(self) -> Campaign:
        """A new, open campaign with the same options."""
        copy = Campaign(self.election, at=self._at)
        copy._config = self._config
        return copy

    @overload
    def lead(self, body: Callable[[Leadership], Awaitable[T]]) -> Coroutine[Any, Any, T | None]: ...
    @overload
    def lead(self, body: Callable[[Leadership], T]) -> T | None: ...
    def lead(self, body: Body) -> Any:
        """Calls `body` whenever this process leads, until it finishes or the campaign is closed.

        A body has finished if it returns without having seen a stop, and its tenure was unbroken.
        `lead` then releases, and returns its result or raises its error. After `close` it returns
        None. With an `async` body it is the same as `alead`.
        """
        if self._needs_task(body, "alead"):
            return self.alead(body)
        attempt = self._lead_in_thread(Runner(self._config, resolve_ports(self._at)), body)
        return attempt.result if attempt.finished else None

    async def alead(self, body: Callable[[Leadership], Awaitable[T]]) -> T | None:
        """`lead` for asyncio. The body runs as a task, and is cancelled when it should stop."""
        attempt = await self._lead_in_task(Runner(self._config, resolve_ports(self._at)), body)
        return attempt.result if attempt.finished else None

    @overload
    def try_lead(  # type: ignore[overload-overlap]
        self,
        body: Callable[[Leadership], Awaitable[T]],
        *,
        slot: str | None = None,
        timeout: float = 10.0,
        wait: float = 0.0,
    ) -> Coroutine[Any, Any, Attempt[T]]: ...
    @overload
    def try_lead(
        self,
        body: Callable[[Leadership], T],
        *,
        slot: str | None = None,
        timeout: float = 10.0,
        wait: float = 0.0,
    ) -> Attempt[T]: ...
    def try_lead(
        self, body: Body, *, slot: str | None = None, timeout: float = 10.0, wait: float = 0.0
    ) -> Any:
        """Calls `body` once, if this process is elected within `wait` seconds.

        With `slot`, only if nobody has taken that slot or a later one; slots are ordered bytewise,
        as ISO dates are, and v1.10 after v1.9 raises `Refused`.

        In an outage it raises `Unavailable`: within a second after a `wait` above 0, and otherwise
        once all ports have failed for `timeout` seconds. A request that may have taken the slot is
        read to its end, and retried for `timeout` beyond the wait. Raises `LockLost` if the body
        returns after its lock was lost, and has not seen a stop.
        """
        if self._needs_task(body, "atry_lead"):
            return self.atry_lead(body, slot=slot, timeout=timeout, wait=wait)
        return self._lead_in_thread(self._attempt(wait, timeout, slot=slot), body)

    async def atry_lead(
        self,
        body: Callable[[Leadership], Awaitable[T]],
        *,
        slot: str | None = None,
        timeout: float = 10.0,
        wait: float = 0.0,
    ) -> Attempt[T]:
        """`try_lead` for asyncio."""
        return await self._lead_in_task(self._attempt(wait, timeout, slot=slot), body)

    @contextlib.contextmanager
    def leadership(self, wait: float | None = None) -> Iterator[Leadership]:
        """Waits for the election, and releases at the end of the block, which runs only once.

        Raises `NotElected` after `wait` seconds, or if the campaign is closed first. In an outage
        it raises `Unavailable`, within a second after a `wait` above 0. A block that loses its lock
        is not interrupted; unless it has seen a stop or raises itself, its end raises `LockLost`.
        """
        runner = self._runner(wait)
        with self._running(runner):
            leadership = _elected(runner, runner.next())
            with _reporting_loss(runner, leadership):
                try:
                    yield leadership
                finally:
                    runner.notifier.wait(lambda: runner.is_decided(leadership), _RENEWAL_WAIT)

    @contextlib.asynccontextmanager
    async def aleadership(self, wait: float | None = None) -> AsyncIterator[Leadership]:
        """`leadership` for asyncio. The block is not cancelled: it must call `check`."""
        runner = self._runner(wait)
        try:
            self._start(runner)
            leadership = _elected(runner, await runner.anext())
            with _reporting_loss(runner, leadership):
                try:
                    yield leadership
                finally:
                    wait_async = runner.notifier.wait_async
                    await wait_async(lambda: runner.is_decided(leadership), _RENEWAL_WAIT)
        finally:
            await self._finish(runner)

    def start(self, body: Body) -> Campaign:
        """Runs `lead` in the background: in a thread, or an `async` body in a task.

        Errors are logged, and the campaign contends again after a backoff.
        """
        ports = resolve_ports(self._at)
        if is_uwsgi_master():
            log.warning(
                "the campaign for %s started in uWSGI's master, whose workers can then deadlock; "
                "use --lazy-apps, or start it in a function with @uwsgidecorators.postfork",
                self.election,
            )
        if _is_async(body):
            task = asyncio.get_running_loop().create_task(self._retry_in_task(body, ports))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        else:
            _in_background.add(self)
            # Registered again so that it runs before the exit handlers of what the body uses.
            atexit.unregister(_close_at_exit)
            atexit.register(_close_at_exit)
            _register_before_executors()
            name = f"tenure {self.election}"
            threading.Thread(None, self._retry_in_thread, name, (body, ports), daemon=True).start()
        return self

    def close(self, wait: bool = True) -> None:
        """Tells the body to stop, and waits until it has returned and leadership is released.

        In a signal handler pass `wait=False`: the body may need a lock that the interrupted code
        holds. On the thread that is inside `lead` it never waits; `lead` returns after the release.
        """
        self._closed = True
        self._notifier.notify()
        runners = self._runners.copy()
        for runner in runners:
            runner.stop()
        for runner in runners:
            if wait and runner.thread != threading.get_ident():
                runner.notifier.wait(runner.has_ended)

    def close_on_signal(
        self, number: int = signal.SIGTERM
    ) -> contextlib.AbstractContextManager[None]:
        """In this block, the signal closes the campaign. Call it on the main thread.

        A forked child gets the previous handler back, so `multiprocessing.Pool` can end it.
        """
        return handling(number, lambda *_: self.close(wait=False))

    async def aclose(self) -> None:
        """`close` for asyncio."""
        self.close(wait=False)
        for runner in self._runners.copy():
            await runner.notifier.wait_async(runner.has_ended)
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

    def _needs_task(self, body: Body, async_method: str) -> bool:
        """Whether the caller of `lead` or `try_lead` expects a coroutine."""
        if self._in_async_with or _is_async(body):
            return True
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return False
        if awaits_result(sys._getframe(2)):  # Such as a lambda that returns a coroutine.
            return True
        log.warning("%s blocks this thread's event loop; use %s()", self.election, async_method)
        return False

    def _attempt(self, wait: float, timeout: float, **options: Any) -> Runner:
        return self._runner(wait, timeout, is_job=self._config.record is not False, **options)

    def _runner(self, wait: float | None, timeout: float = 0, **options: Any) -> Runner:
        """A runner for work that runs once."""
        config = dataclasses.replace(self._config, is_service=False)
        if wait is None:
            return Runner(dataclasses.replace(config, queues=True), resolve_ports(self._at))
        if not 0 <= wait < math.inf:
            raise ValueError(f"wait is {wait}; give 0 or more seconds")
        config = dataclasses.replace(
            config, wait_until=clock() + wait, has_wait=wait > 0, **options
        )
        return Runner(config, resolve_ports(self._at), timeout)

    def _start(self, runner: Runner) -> None:
        if not self._closed:
            run = runner.start()
            self._runners.add(runner)
            # Not left to the caller, who may be cancelled while it waits for the release.
            run.add_done_callback(lambda _: self._runners.discard(runner))
        if self._closed:  # Also if `close` ran between the lines above.
            runner.stop()

    @contextlib.contextmanager
    def _running(self, runner: Runner) -> Iterator[None]:
        try:
            self._start(runner)
            yield
        finally:
            runner.leave()
            runner.notifier.wait(runner.has_ended)

    async def _finish(self, runner: Runner) -> None:
        runner.leave()
        await runner.notifier.wait_async(runner.has_ended)

    def _lead_in_thread(self, runner: Runner, body: Body) -> Attempt[Any]:
        with self._running(runner):
            while leadership := runner.next():
                call = Call(runner, leadership)
                call.run(body)
                runner.notifier.wait(call.is_decided, call.decision_timeout)
                if call.is_last():
                    return Attempt(True, call.finished, call.result())
            return Attempt()

    async def _lead_in_task(self, runner: Runner, body: Body) -> Attempt[Any]:
        call: Call | None = None
        try:
            self._start(runner)
            while leadership := await runner.anext():
                call = Call(runner, leadership)
                await call.run_as_task(body)
                await runner.notifier.wait_async(call.is_decided, call.decision_timeout)
                if call.is_last():
                    return Attempt(True, call.finished, call.result())
            return Attempt()
        finally:
            # A body is still running only if its loop was abandoned. Then nothing is released.
            if call is None or call.task is None or call.task.done():
                await self._finish(runner)

    def _retry_in_thread(self, body: Body, ports: Ports) -> None:
        for delay in _backoff():
            try:
                self._log_end(self._lead_in_thread(Runner(self._config, ports), body))
                break
            except Exception as error:
                self._log_failure(error, delay)
            if self._notifier.wait(lambda: self._closed, delay):
                break

    async def _retry_in_task(self, body: Body, ports: Ports) -> None:
        for delay in _backoff():
            try:
                self._log_end(await self._lead_in_task(Runner(self._config, ports), body))
                break
            except Exception as error:
                self._log_failure(error, delay)
            if await self._notifier.wait_async(lambda: self._closed, delay):
                break

    def _log_end(self, attempt: Attempt[Any]) -> None:
        if attempt.finished and self._config.is_service and not self._closed:
            log.warning("the body for %s returned, so this process stops contending", self.election)

    def _log_failure(self, error: Exception, delay: int) -> None:
        then = "" if self._closed else f"; contending again in {delay} s"
        trace = None if isinstance(error, Error) else error
        log.error("the campaign for %s failed: %s%s", self.election, error, then, exc_info=trace)


_in_background: weakref.WeakSet[Campaign] = weakref.WeakSet()


@functools.cache
def _register_before_executors() -> None:
    """`concurrent.futures` refuses new work before `atexit` runs, which would break a last step."""
    with contextlib.suppress(AttributeError, RuntimeError):  # The hook is private, or has run.
        # These register their own hooks, and the last one registered runs first.
        importlib.import_module("concurrent.futures.thread")
        importlib.import_module("concurrent.futures.process")
        threading._register_atexit(_close_if_main_thread_is_last)  # type: ignore[attr-defined]


def _close_if_main_thread_is_last() -> None:
    """While another thread of the application keeps the process alive, its campaigns go on."""
    for thread in threading.enumerate():
        module = getattr(getattr(thread, "_target", None) or thread, "__module__", None)
        is_executor = str(module).startswith("concurrent.futures.")
        if not (thread.daemon or is_executor or thread is threading.main_thread()):
            return
    _close_at_exit()


def _close_at_exit() -> None:
    """Waits only for a bounded time: the end of the process also ends its bodies."""
    uncaught = getattr(sys, "last_value", None)
    campaigns = list(_in_background)
    _in_background.clear()
    # SystemExit and KeyboardInterrupt are stops. At the interactive prompt, the exception is an
    # earlier statement's.
    if isinstance(uncaught, Exception) and not hasattr(sys, "ps1"):
        for runner in [runner for campaign in campaigns for runner in campaign._runners.copy()]:
            runner.report_death()
    for campaign in campaigns:
        campaign.close(wait=False)
    began = clock()
    for runner in [runner for campaign in campaigns for runner in campaign._runners.copy()]:
        config = runner.config
        timeout = max(config.hang, config.ttl) if uncaught is None else config.ttl
        if not runner.notifier.wait(runner.has_ended, began + timeout - clock()):
            log.warning("exiting although the body for %s is still running", config.election)


def _elected(runner: Runner, leadership: Leadership | None) -> Leadership:
    if leadership is None:
        why = runner.refusal or "the campaign was closed"
        raise NotElected(f"not elected in {runner.config.election}: {why}")
    return leadership


@contextlib.contextmanager
def _reporting_loss(runner: Runner, leadership: Leadership) -> Iterator[None]:
    """Raises for a loss that the block has not seen, or logs it if the block has raised itself."""
    try:
        yield
    except BaseException:
        if loss := runner.unseen_loss(leadership):
            log.warning("%s", loss)
        raise
    if loss := runner.unseen_loss(leadership):
        raise loss


def _is_async(body: Callable[..., Any]) -> bool:
    return inspect.iscoroutinefunction(body) or inspect.iscoroutinefunction(type(body).__call__)


def _backoff() -> Iterator[int]:
    yield from (1, 2, 4, 8, 16)
    while True:
        yield 30
