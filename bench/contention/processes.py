"""Starts and ends child processes."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

STOP_TIMEOUT = 10.0

Process = subprocess.Popen[str]


class BenchError(Exception):
    """A failure that ends the run with a message instead of a traceback."""


def stop(processes: Sequence[Process], stop_signal: int = signal.SIGTERM) -> None:
    """Signals the process group that each of them leads, and waits for the leaders to exit."""
    deadline = time.monotonic() + STOP_TIMEOUT
    while running := [process for process in processes if process.poll() is None]:
        if time.monotonic() > deadline:
            kill(running)
            return
        # Repeated, because a child that was being started can miss the signal.
        for process in running:
            os.killpg(process.pid, stop_signal)
        with contextlib.suppress(subprocess.TimeoutExpired):
            running[0].wait(1)


def kill(processes: Sequence[Process]) -> None:
    """Kills them with all their descendants, as the loss of their host would."""
    pids = [pid for process in processes if process.poll() is None for pid in _freeze(process.pid)]
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    for process in processes:
        process.wait()


def _freeze(pid: int) -> list[int]:
    """Suspends a process tree, so that none of it cleans up after the rest. Returns its ids."""
    try:
        os.kill(pid, signal.SIGSTOP)
    except ProcessLookupError:
        return []
    return [pid, *(descendant for child in _children(pid) for descendant in _freeze(child))]


def _children(parent: int) -> list[int]:
    children = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            after_name = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2]
            if int(after_name.split()[1]) == parent:
                children.append(int(pid))
    return children
