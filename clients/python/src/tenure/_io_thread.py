"""The I/O thread: one per process, which sends all requests to ports.

It has its own event loop, so an application that blocks its loop does not delay checks.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import logging
import os
import selectors
import signal
import socket
import threading
import weakref
from collections.abc import Coroutine, Iterator
from typing import Any, TypeVar

from ._errors import Unavailable

T = TypeVar("T")
log = logging.getLogger("tenure")

# Held across a fork, so that the child knows every socket that it inherits.
_lock = threading.RLock()
# Inherited loops stay referenced: finalising their tasks would run the parent's code in the child.
_loops: list[tuple[int, asyncio.AbstractEventLoop]] = []
_sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
# An event loop holds its tasks only weakly.
_calls: set[concurrent.futures.Future[Any]] = set()


def _new_selector() -> selectors.BaseSelector:
    # Not epoll, whose registrations a forked child would share with its parent.
    base: Any = getattr(selectors, "PollSelector", selectors.SelectSelector)

    class Selector(base):  # type: ignore[misc]
        """Under gevent and eventlet this "thread" is a greenlet, and the others run in `select`.

        They must not see a running event loop: Django, for one, would refuse all queries.
        """

        outer_loop = None

        def select(self, timeout: float | None = None) -> Any:
            loop = asyncio._get_running_loop()
            asyncio._set_running_loop(self.outer_loop)
            try:
                return super().select(timeout)
            finally:
                self.outer_loop = asyncio._get_running_loop()
                asyncio._set_running_loop(loop)

    return Selector()


def _serve(loop: asyncio.AbstractEventLoop, starter_id: int) -> None:
    is_greenlet = threading.get_native_id() == starter_id
    if hasattr(signal, "pthread_sigmask") and not is_greenlet:
        # A signal that this thread took would not wake the main thread, which runs the handlers.
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    loop.run_forever()


def _loop() -> asyncio.AbstractEventLoop:
    with _lock:
        if not _loops or _loops[-1][0] != os.getpid():
            loop = asyncio.SelectorEventLoop(_new_selector())
            # Before `start`, which yields to other greenlets; to an unpatched lock they are one.
            _loops.append((os.getpid(), loop))
            args = (loop, threading.get_native_id())
            threading.Thread(target=_serve, args=args, name="tenure", daemon=True).start()
        return _loops[-1][1]


def submit(work: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
    """Runs a coroutine on the I/O thread, outside the caller's context variables."""
    call = contextvars.Context().run(asyncio.run_coroutine_threadsafe, work, _loop())
    _calls.add(call)
    call.add_done_callback(_calls.discard)
    return call


def call(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the I/O thread and waits for its result."""
    result = submit(work)
    try:
        return result.result()
    finally:
        result.cancel()


def new_socket(family: int) -> socket.socket:
    """A socket that is closed in forked children: ports identify a process by its connection."""
    with _lock:
        sock = socket.socket(family)
        _sockets.add(sock)
    sock.setblocking(False)
    return sock


def _after_fork_in_child() -> None:
    for inherited in list(_sockets):
        inherited.close()  # Closes only this descriptor; the connection stays open.
    _lock.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_after_fork_in_child
    )


class RequestTimeout(Unavailable):
    """A port did not respond in time."""


@contextlib.contextmanager
def timeout_after(seconds: float, port: object) -> Iterator[None]:
    """Cancels the block after `seconds` and raises `RequestTimeout`."""
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    expired = False
    timer: asyncio.TimerHandle

    def expire(may_extend: bool) -> None:
        nonlocal timer, expired
        if may_extend and loop.time() - timer.when() > seconds / 10:
            # This process was stalled, not the port: the response may already be buffered.
            timer = loop.call_later(seconds, expire, False)
        elif task:
            expired = True
            task.cancel()

    timer = loop.call_later(seconds, expire, True)
    try:
        yield
    except asyncio.CancelledError:
        if expired:
            raise RequestTimeout(f"{port} did not respond within {round(seconds, 2):g} s") from None
        raise
    finally:
        timer.cancel()


async def cancel_all(*tasks: asyncio.Future[Any]) -> None:
    """Cancels tasks until they are done: `timeout_after` may swallow a cancellation."""
    while running := [task for task in tasks if task.cancel()]:
        await asyncio.wait(running, timeout=0.01)
    for task in tasks:
        if not task.cancelled():
            task.exception()  # Otherwise asyncio logs it as never retrieved.
