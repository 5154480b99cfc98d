"""Signal handlers that a forked child does not inherit.

`multiprocessing.Pool` ends its workers with SIGTERM, and waits for ever if they survive it.
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from typing import Any

# Each signal with its handler and the previous one, oldest first.
_installed: list[tuple[int, Callable[..., None], Any]] = []
_forking = threading.local()


@contextlib.contextmanager
def handling(number: int, handler: Callable[..., None]) -> Iterator[None]:
    entry = (number, handler, signal.signal(number, handler) or signal.SIG_DFL)
    _installed.append(entry)
    try:
        yield
    finally:
        _installed.remove(entry)
        signal.signal(number, entry[2])


def _block() -> None:
    """Python would discard a signal that reaches the child before its handler is restored."""
    numbers = {entry[0] for entry in _installed}
    _forking.blocked = numbers - signal.pthread_sigmask(signal.SIG_BLOCK, numbers)


def _unblock() -> None:
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _forking.blocked)


def _restore_in_child() -> None:
    for number, handler, previous in reversed(_installed):
        if signal.getsignal(number) is handler:
            signal.signal(number, previous)
    _unblock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_restore_in_child)
