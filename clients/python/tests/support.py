"""Starts real processes and collects their output."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

HERE = Path(__file__).parent
TIMEOUT = 60
# For tests that expect one unbroken tenure on a busy machine, and never wait for a lease.
LONG_TTL = 30
DJANGO = {"DJANGO_SETTINGS_MODULE": "settings"}


def until[T](what: str, found: Callable[[], T | None]) -> T:
    end = time.monotonic() + TIMEOUT
    while not (result := found()):
        assert time.monotonic() < end, f"timed out waiting for {what}"
        time.sleep(0.02)
    return result


def free_address() -> str:
    """The socket stays bound until this process exits, so nobody else is assigned its port."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port = holder.getsockname()[1]
    holder.detach()
    return f"127.0.0.1:{port}"


def request_json(url: str, body: dict[str, Any] | None = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        with error:
            return json.load(error)


class Line(NamedTuple):
    word: str
    token: int
    nanos: int


class Process:
    """A child with a process group of its own, which prints `WORD TOKEN NANOS`."""

    def __init__(self, command: list[str], folder: Path, **variables: str) -> None:
        self.lines: list[Line] = []
        self.output = ""
        self.popen = subprocess.Popen(
            command,
            cwd=folder,
            # An unbuffered `print` writes word by word, so an agent's log could split the line.
            env={**os.environ, "PYTHONUNBUFFERED": "", **variables},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        for text in self.popen.stdout or ():
            try:
                word, token, nanos = text.split()
                self.lines.append(Line(word, int(token), int(nanos)))
            except ValueError:
                self.output += text

    def events(self, word: str) -> list[Line]:
        return [line for line in self.lines if line.word == word]

    def wait_for(self, word: str, after: int = 0) -> Line:
        """Waits for the first such line that is later than `after`."""
        lines = until(word, lambda: [line for line in self.events(word) if line.nanos > after])
        return lines[0]

    def send(self, number: signal.Signals) -> int:
        """Sends a signal, and returns the time just before."""
        now = time.time_ns()
        self.popen.send_signal(number)
        return now

    def exit_code(self) -> int:
        code = self.popen.wait(TIMEOUT)
        self._reader.join(TIMEOUT)
        return code

    def close(self) -> None:
        if self._reader.is_alive() or self.popen.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.popen.pid, signal.SIGKILL)
        self.exit_code()
        if self.popen.stdout:
            self.popen.stdout.close()
        print(self.popen.args, *self.lines[-20:], self.output, sep="\n")  # Shown after a failure.


class Harness:
    """Starts processes that contend at one port, and ends them."""

    def __init__(self, url: str, folder: Path, election: str) -> None:
        self.url, self.folder, self.election = url, folder, election
        self._processes: list[Process] = []

    def start(self, *command: str, **variables: str) -> Process:
        defaults = {"TENURE_HTTP": self.url, "ELECTION": self.election}
        paths = [str(HERE / "apps"), os.getenv("PYTHONPATH")]
        defaults["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
        self._processes.append(Process(list(command), self.folder, **{**defaults, **variables}))
        return self._processes[-1]

    def python(self, *arguments: str, **variables: str) -> Process:
        return self.start(sys.executable, *arguments, **variables)

    def worker(self, arguments: str = "", **variables: str) -> Process:
        return self.python(str(HERE / "worker.py"), self.election, *arguments.split(), **variables)

    def node(self, *arguments: str, listen: str = "127.0.0.1:0") -> Process:
        program = os.environ["TENURE_PROGRAM"]
        defaults = ["--json", "--id=n1", "--data-dir=node", f"--listen={listen}"]
        node = self.start(program, "node", *defaults, *arguments)
        until("the node", lambda: "node_started" in node.output)
        return node

    def redis(self, address: str) -> Process:
        host, port = address.split(":")
        server = self.start("redis-server", "--bind", host, "--port", port, "--save", "")
        until("Redis", lambda: "Ready to accept" in server.output)
        return server

    def beat(self, app: str, file: str, *options: str, **variables: str) -> Process:
        command = ["-m", "celery", "-A", app, "beat", "-S", "tenure", "-s", file, *options]
        return self.python(*command, **variables)

    def wait_for_queue(self, count: int = 1) -> list[str]:
        """Waits until `count` candidates are queued, and returns their ids."""

        def queue() -> list[str] | None:
            waiting = request_json(f"{self.url}/v1/elections/{self.election}").get("waiting", [])
            return [candidate["id"] for candidate in waiting] if len(waiting) >= count else None

        return until(f"{count} in the queue", queue)

    def operate(self, operation: str, **body: Any) -> None:
        response = request_json(f"{self.url}/v1/elections/{self.election}/{operation}", body)
        assert "code" not in response, response

    @contextlib.contextmanager
    def cleanup(self) -> Iterator[Harness]:
        try:
            yield self
        finally:
            for process in self._processes:
                process.close()


def assert_no_stale_work(*processes: Process) -> None:
    tokens = [line.token for line in sorted(work(*processes), key=lambda line: line.nanos)]
    assert tokens == sorted(tokens), "work under an old token after a newer one"


def work(*processes: Process) -> list[Line]:
    return [line for process in processes for line in process.events("work")]
