"""Starts and controls the workers that contend for one lock."""

import contextlib
import select
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

from processes import BenchError, Process, stop
from servers import Program, Store, environment, start_agent
from turns import Attempt, check_exclusion, parse_log

KINDS = ["command", "python", "unlimited", "peer"]
HOLD = 0.01
MAX_AGENTS = 3
RESPONSE_TIMEOUT = 60.0
# Lets a turn that began within the window reach the log.
DRAIN_TIME = 0.5


class Contender:
    """A process of `worker.py`, which describes the requests."""

    def __init__(self, store: Store, program: Program, kind: str, url: str, lock: str) -> None:
        self._log = store.directory / f"{uuid.uuid4().hex}.turns"
        self._errors = self._log.with_suffix(".log")
        worker = Path(__file__).with_name("worker.py")
        arguments = [worker, kind, url, program.binary, lock, HOLD, self._log]
        variables = {
            "PYTHONPATH": str(program.client),
            "PYTHONPYCACHEPREFIX": str(store.directory / "bytecode"),
        }
        with self._errors.open("w") as errors:
            self.process: Process = subprocess.Popen(
                [sys.executable, *map(str, arguments)],
                env=environment(store.directory) | variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                start_new_session=True,
            )

    def send(self, request: str) -> None:
        self.check_running()
        print(request, file=self.process.stdin, flush=True)

    def receive(self) -> str:
        output = self.process.stdout
        assert output, "stdout is a pipe"
        if not select.select([output], [], [], RESPONSE_TIMEOUT)[0]:
            raise self._failure(f"did not get its lock within {RESPONSE_TIMEOUT:.0f} s")
        if response := output.readline():
            return response
        raise self._failure(f"exited with {self.process.wait()}")

    def check_running(self) -> None:
        if self.process.poll() is not None:
            raise self._failure(f"exited with {self.process.returncode}")

    def attempts(self) -> list[Attempt]:
        return parse_log(self._log.read_text())

    def _failure(self, what: str) -> BenchError:
        return BenchError(f"a contender {what}:\n{self._errors.read_text()}")


def new_lock() -> str:
    """A name of its own keeps what a run leaves in the store from affecting the next."""
    return f"lock-{uuid.uuid4().hex[:12]}"


@contextlib.contextmanager
def running_contenders(
    store: Store, program: Program, kind: str, count: int, lock: str
) -> Iterator[list[Contender]]:
    """Starts idle contenders, and new agents if they need any."""
    with contextlib.ExitStack() as stack:
        urls = [store.url]
        if kind in ("python", "unlimited"):
            urls = [start_agent(stack, store, program) for _ in range(min(count, MAX_AGENTS))]
        contenders: list[Contender] = []
        stack.callback(lambda: stop([contender.process for contender in contenders]))
        for number in range(count):
            contenders.append(Contender(store, program, kind, urls[number % len(urls)], lock))
        for contender in contenders:
            contender.receive()
        yield contenders


def collect(contenders: list[Contender]) -> list[list[Attempt]]:
    """Returns each contender's attempts. Fails if a contender died or two holders overlapped."""
    time.sleep(DRAIN_TIME)
    for contender in contenders:
        contender.check_running()
    logs = [contender.attempts() for contender in contenders]
    check_exclusion(logs)
    return logs
