"""The one thread of a process that talks to ports, for threads and asyncio alike.

Its event loop is its own, so an application that blocks its loop does not hold up checks.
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
# Those of ancestors stay, unused: to finalise their tasks would run a parent's code in its child.
_loops: list[tuple[int, asyncio.AbstractEventLoop]] = []
_sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
# An event loop holds its tasks only weakly.
_calls: set[concurrent.futures.Future[Any]] = set()


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    if hasattr(signal, "pthread_sigmask"):
        # A signal that this thread took would not wake the main thread, which runs the handlers.
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    loop.run_forever()


def _loop() -> asyncio.AbstractEventLoop:
    with _lock:
        if not _loops or _loops[-1][0] != os.getpid():
            # Not epoll, whose list of sockets a child would share with its parent.
            selector = getattr(selectors, "PollSelector", selectors.SelectSelector)
            loop = asyncio.SelectorEventLoop(selector())
            threading.Thread(target=_serve, args=(loop,), name="tenure", daemon=True).start()
            _loops.append((os.getpid(), loop))
        return _loops[-1][1]


def submit(work: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
    """Runs a coroutine on this process's engine, outside the caller's context variables."""
    call = contextvars.Context().run(asyncio.run_coroutine_threadsafe, work, _loop())
    _calls.add(call)
    call.add_done_callback(_calls.discard)
    return call


def call(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the engine and waits for it."""
    result = submit(work)
    try:
        return result.result()
    finally:
        result.cancel()


def new_socket(family: int) -> socket.socket:
    """A socket that no child keeps: a port takes it as a sign of this very process."""
    with _lock:
        made = socket.socket(family)
        _sockets.add(made)
    made.setblocking(False)
    return made


def _enter_child() -> None:
    for inherited in list(_sockets):
        inherited.close()  # This copy only: nothing is sent.
    _lock.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_enter_child
    )


class Silence(Unavailable):
    """A port did not answer in time."""


@contextlib.contextmanager
def limit(seconds: float, port: object) -> Iterator[None]:
    """Gives up what the task awaits in this block after `seconds`."""
    loop, task, expired = asyncio.get_running_loop(), asyncio.current_task(), False
    timer: asyncio.TimerHandle

    def expire(forgives: bool) -> None:
        nonlocal timer, expired
        if forgives and loop.time() - timer.when() > seconds / 10:
            # This process stood still, not the port: the answer may be waiting to be read.
            timer = loop.call_later(seconds, expire, False)
        elif task:
            expired = True
            task.cancel()

    timer = loop.call_later(seconds, expire, True)
    try:
        yield
    except asyncio.CancelledError:
        if expired:
            raise Silence(f"{port} gave no answer within {seconds:g} s") from None
        raise
    finally:
        timer.cancel()


async def end(*tasks: asyncio.Future[Any]) -> None:
    """Cancels tasks and waits for them; again and again, since `limit` may take one for its own."""
    while running := [task for task in tasks if task.cancel()]:
        await asyncio.wait(running, timeout=0.01)
    for task in tasks:
        if not task.cancelled():
            task.exception()  # Or asyncio would log it.
