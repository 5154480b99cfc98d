"""The processes of a case, and how to wait for what they do."""

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from checker import Line, Record, parse

TIMEOUT = 40.0
"""Seconds to wait for an event that should come at once."""

interrupted = threading.Event()


class CaseFailed(Exception):
    """An expectation of a case was not met."""


class SafetyViolation(CaseFailed):
    """A failure that no stalled machine can explain, and no retry forgives."""


class Unsupported(Exception):
    """The language lacks the feature that a case tests."""


def expect(condition: object, message: str) -> None:
    if not condition:
        raise CaseFailed(message)


def expect_safe(condition: object, message: str) -> None:
    if not condition:
        raise SafetyViolation(message)


def pause(seconds: float) -> None:
    if interrupted.wait(max(seconds, 0)):
        raise CaseFailed("interrupted")


def until[T](what: str, probe: Callable[[], T | None], extra: float = 0) -> T:
    """Polls until `probe` returns a true value."""
    end = time.monotonic() + TIMEOUT + extra
    while not (found := probe()):
        expect(time.monotonic() < end, f"timed out waiting until {what}")
        pause(0.05)
    return found


class Process:
    """A child in a process group of its own, whose output goes to files."""

    def __init__(self, name: str, args: Sequence[str], env: Mapping[str, str], home: Path) -> None:
        self.name = name
        self.freezes: list[float] = []
        self.killed: float | None = None
        self.quit_signal: signal.Signals | None = None
        """Lets it clean up before it is removed."""
        self.out, self._err = home / f"{name}.out", home / f"{name}.err"
        with self.out.open("wb") as out, self._err.open("wb") as err:
            self._child = subprocess.Popen(
                args,
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                start_new_session=True,
            )
        self.pid = self._child.pid

    def code(self) -> int | None:
        """The exit code, or minus the signal. The child is not reaped, so its id stays its own."""
        if self._child.returncode is not None:
            return self._child.returncode
        ended = os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        if ended is None:
            return None
        return ended.si_status if ended.si_code == os.CLD_EXITED else -ended.si_status

    def wait_exit(self, code: int | None = None) -> None:
        until(f"{self.name} ends", lambda: self.code() is not None)
        expect(code in (None, self.code()), f"{self.name} ended with {self.code()}, not {code}")

    def errors(self) -> str:
        return self._err.read_text(errors="replace")

    def _send(self, number: signal.Signals) -> float:
        sent = time.time()
        os.kill(self.pid, number)
        return sent

    def terminate(self) -> float:
        return self._send(signal.SIGTERM)

    def kill(self) -> float:
        self.killed = self._send(signal.SIGKILL)
        return self.killed

    def freeze(self) -> float:
        self.freezes.append(self._send(signal.SIGSTOP))
        return self.freezes[-1]

    def thaw(self) -> float:
        return self._send(signal.SIGCONT)

    def status(self, field: str) -> str:
        """A field of `/proc/PID/status`."""
        lines = Path(f"/proc/{self.pid}/status").read_text().splitlines()
        return next(line.split()[1] for line in lines if line.startswith(f"{field}:"))

    def has_sigkill(self) -> bool:
        """Whether SIGKILL has reached it, even if it has not been scheduled to die yet."""
        pending = int(self.status("ShdPnd"), 16) | int(self.status("SigPnd"), 16)
        return bool(pending >> (signal.SIGKILL - 1) & 1) or self.code() == -signal.SIGKILL

    def forks(self) -> int:
        """How many other processes of its group live."""
        count = 0
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError, ValueError):
                state, _, group = stat.read_text().rpartition(")")[2].split()[:3]
                other = int(stat.parent.name) != self.pid
                count += other and int(group) == self.pid and state != "Z"
        return count

    def remove(self) -> None:
        if self.code() is None and self.killed is None:
            self.killed = time.time()
        if self.quit_signal and self.code() is None:
            self._send(self.quit_signal)
            with contextlib.suppress(CaseFailed):
                self.wait_exit()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self._child.wait()


class Worker(Process):
    """A worker of the language under test."""

    def __init__(self, name: str, args: Sequence[str], env: Mapping[str, str], home: Path) -> None:
        super().__init__(name, args, env, home)
        self._lines: list[Line] = []
        self._read = 0

    def lines(self, event: str | None = None, after: float = 0) -> list[Line]:
        with self.out.open("rb") as out:
            out.seek(self._read)
            whole, end, _ = out.read().rpartition(b"\n")
        self._read += len(whole + end)
        self._lines += map(parse, (whole + end).decode(errors="replace").splitlines())
        return [line for line in self._lines if event in (None, line.event) and line.at >= after]

    def wait_for(self, event: str, after: float = 0, count: int = 1) -> Line:
        """Waits for the `count`th such line that is timed after `after`."""

        def probe() -> Line | None:
            code, found = self.code(), self.lines(event, after)
            if len(found) >= count:
                return found[count - 1]
            expect(code is None, f"{self.name} ended with {code} before it printed `{event}`")
            return None

        return until(f"{self.name} prints `{event}`", probe, extra=max(after - time.time(), 0))

    def assert_never(self, event: str, because: str) -> None:
        expect(not self.lines(event), f"{self.name} printed `{event}`, although {because}")

    def assert_never_leads(self, because: str) -> None:
        expect_safe(not self.lines("elected"), f"{self.name} has led, although {because}")

    def wait_for_exit(self) -> Line:
        left = self.wait_for("left")
        self.wait_exit(0)
        return left

    def record(self) -> Record:
        return Record(self.name, self.lines(), self.freezes, self.killed)
