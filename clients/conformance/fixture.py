"""The nodes, workers and directory of one case."""

import contextlib
import http.client
import json
import os
import shutil
import socket
import ssl
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from processes import TIMEOUT, Process, Worker, expect, until

HERE = Path(__file__).resolve().parent
ELECTION = "cases/e"
"""The slash has to be encoded in a path."""
PATH = "/v1/elections/cases%2Fe"

# Leases, in seconds.
SHORT = 3.0
"""For a case that waits until a lease runs out."""
STEADY = 8.0
"""For a case in which a tenure has to outlast a fault, on a busy machine too."""
LONG = 4 * TIMEOUT
"""Cannot run out while a case waits: what happens under it has happened "at once"."""


@dataclass(frozen=True)
class Language:
    name: str
    worker: Sequence[str]
    forks: bool = False
    can_block: bool = False
    """`--busy-ms` stops its whole runtime."""
    has_timer: bool = False
    """It must have `--kill`."""
    thread_per_body: bool = False

    @property
    def replica(self) -> str:
        return str(Path(self.worker[0]).with_name("replica"))


@dataclass(frozen=True)
class Case:
    number: int
    name: str
    run: Callable[[Fixture], None]
    only: str | None
    """The one language that the case is for, if it tests a plug-in."""


CASES: list[Case] = []


def case(
    number: int, name: str, only: str | None = None
) -> Callable[[Callable[[Fixture], None]], None]:
    return lambda run: CASES.append(Case(number, name, run, only))


class Port:
    """An HTTP port, with the process that serves it."""

    def __init__(self, number: int, start: Callable[[], Process]) -> None:
        self.number, self._start = number, start
        self.tls: ssl.SSLContext | None = None
        self.headers = {"Content-Type": "application/json"}
        self.process: Process

    @property
    def url(self) -> str:
        return f"{'https' if self.tls else 'http'}://127.0.0.1:{self.number}"

    def start(self) -> Port:
        self.process = self._start()
        return self

    def ready(self) -> Port:
        def probe() -> bool:
            expect(self.process.code() is None, f"{self.process.name} has ended")
            return self.request("GET", "/readyz")[0] == 200

        until(f"{self.process.name} is ready", probe)
        return self

    def connect(self) -> http.client.HTTPConnection:
        if self.tls:
            return http.client.HTTPSConnection(
                "127.0.0.1", self.number, timeout=TIMEOUT, context=self.tls
            )
        return http.client.HTTPConnection("127.0.0.1", self.number, timeout=TIMEOUT)

    def request(self, method: str, path: str, body: object = None) -> tuple[int, bytes]:
        """The status is 0 when there is no response."""
        with contextlib.closing(self.connect()) as connection:
            try:
                text = None if body is None else json.dumps(body)
                connection.request(method, path, text, self.headers)
                response = connection.getresponse()
                return response.status, response.read()
            except OSError, http.client.HTTPException:
                return 0, b""

    def operate(self, operation: str, **fields: object) -> float:
        sent = time.time()
        status, body = self.request("POST", f"{PATH}/{operation}", fields)
        expect(status == 200, f"{operation} returned {status}: {body!r}")
        return sent

    def _election(self) -> dict[str, Any]:
        status, body = self.request("GET", PATH)
        return dict(json.loads(body)) if status == 200 else {}

    def leader(self) -> object:
        return self._election().get("leader")

    def waiting(self) -> list[str]:
        return [candidate["id"] for candidate in self._election().get("waiting") or []]

    def serves(self, worker: Worker) -> bool:
        """Whether the worker contends through this port: only that one accepts its checks."""
        return self.request("POST", f"{PATH}/candidates/{worker.name}/check", {})[0] == 200

    def wait_queued(self, worker: Worker) -> Worker:
        """Waits until the worker is queued."""

        def probe() -> bool:
            expect(worker.code() is None, f"{worker.name} ended with {worker.code()}")
            return worker.name.partition(".")[0] in self.waiting()

        until(f"{worker.name} waits", probe)
        return worker

    @contextlib.contextmanager
    def held(self) -> Iterator[None]:
        """Holds the election, so that workers queue up before the first one starts."""
        path = f"{PATH}/candidates/harness"
        with contextlib.closing(self.connect()) as connection:
            connection.request("PUT", f"{path}?ttl_ms={LONG * 1000:.0f}")
            response = connection.getresponse()
            expect(response.status == 200, f"the harness cannot contend: {response.status}")
            token = next(e["token"] for e in map(json.loads, response) if e["event"] == "elected")
            yield
            self.request("DELETE", f"{path}?token={token}")


class Fixture:
    def __init__(self, language: Language, program: str, full: bool, home: Path) -> None:
        self.language, self.program, self.full, self.home = language, program, full, home
        self.processes: list[Process] = []
        self.notes: list[str] = []
        self.one_election = True
        # Each lists safety violations after the case, even if a timeout has cut the case short.
        self.final_checks: list[Callable[[], Iterable[str]]] = []
        self.cleanup = contextlib.ExitStack()
        self._env = {k: v for k, v in os.environ.items() if not k.startswith("TENURE_")}

    def note_time(self, what: str, seconds: float) -> None:
        self.notes.append(f"{what} {seconds * 1000:.0f} ms")

    def reserve(self) -> int:
        """A port from the system. It stays bound, so nobody else gets it while its node is down."""
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return int(holder.getsockname()[1])

    def _unique(self, name: str) -> str:
        earlier = sum(process.name.partition(".")[0] == name for process in self.processes)
        return f"{name}.{earlier + 1}" if earlier else name

    def run(self, name: str, *args: str) -> Process:
        self.processes.append(Process(self._unique(name), args, self._env, self.home))
        return self.processes[-1]

    def port(self, name: str, *args: str) -> Port:
        """A command of the program that serves HTTP, not started yet."""
        number = self.reserve()
        line = (self.program, *args, "--http", f"127.0.0.1:{number}")
        return Port(number, lambda: self.run(name, *line))

    def unstarted_nodes(self, count: int, *flags: str) -> list[Port]:
        """The nodes of a cluster, not started yet."""
        names = [f"n{index + 1}" for index in range(count)]
        peers = ",".join(f"{name}=127.0.0.1:{self.reserve()}" for name in names)
        node = ("node", "--peers", peers, "--die-with-parent", str(os.getpid()), *flags)
        return [self.port(n, *node, "--id", n, "--data-dir", str(self.home / n)) for n in names]

    def nodes(self, count: int) -> list[Port]:
        started = [node.start() for node in self.unstarted_nodes(count)]
        return [node.ready() for node in started]

    def node(self) -> Port:
        return self.nodes(1)[0]

    def forward(self, target: int, *delay: str) -> Port:
        number = self.reserve()
        args = (sys.executable, str(HERE / "proxy.py"), str(number), str(target), *delay)
        return Port(number, lambda: self.run("proxy", *args)).start()

    def proxy(self, target: Port, *delay: str) -> Port:
        """`delay` is a method and a file: responses to that method wait until the file exists."""
        return self.forward(target.number, *delay).ready()

    def haproxy(self, nodes: Sequence[Port], mode: str, *rules: str) -> Port:
        """One address that spreads requests (mode http) or connections (mode tcp) round robin."""
        program = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
        expect(program, "haproxy is not installed")
        number = self.reserve()
        lines = [
            "global\nnbthread 1\nmaxconn 200",
            f"listen tenure\nbind 127.0.0.1:{number}\nmode {mode}\nbalance roundrobin",
            "timeout connect 1s\ntimeout client 50s\ntimeout server 50s\noption redispatch 1",
            *rules,
            *(f"server s{i} 127.0.0.1:{node.number} check" for i, node in enumerate(nodes)),
        ]
        config = self.home / "haproxy.cfg"
        config.write_text("\n".join(lines) + "\n")
        args = (str(program), "-db", "-f", str(config))
        return Port(number, lambda: self.run("haproxy", *args)).start().ready()

    def replica(self, plugin: str, urls: str) -> Process:
        args = (self.language.replica, plugin)
        env = {**self._env, "TENURE_HTTP": urls}
        self.processes.append(Process(self._unique("replica"), args, env, self.home))
        return self.processes[-1]

    def worker(
        self,
        name: str,
        at: Port | str,
        *flags: object,
        ttl: float,
        hang: float | None = None,
        env: Mapping[str, str] | None = None,
    ) -> Worker:
        """Starts a worker under the id `name`. It may hang for a lease unless `hang` is given."""
        times = ("--ttl-ms", round(ttl * 1000), "--hang-ms", round((hang or ttl) * 1000))
        args = [str(w) for w in (*self.language.worker, ELECTION, "--id", name, *times, *flags)]
        own = {"TENURE_HTTP": at if isinstance(at, str) else at.url, **(env or {})}
        worker = Worker(self._unique(name), args, {**self._env, **own}, self.home)
        self.processes.append(worker)
        return worker

    def workers(self) -> list[Worker]:
        return [process for process in self.processes if isinstance(process, Worker)]

    def close(self) -> None:
        # Workers go last: while a node lives, the death of one would elect the next.
        for process in sorted(self.processes, key=lambda process: isinstance(process, Worker)):
            process.remove()
        self.cleanup.close()
