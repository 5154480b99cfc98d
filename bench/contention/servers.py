"""The stores and agents, on loopback."""

import contextlib
import dataclasses
import os
import pwd
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from processes import BenchError, Process, stop

STORES = ["postgres", "pgbouncer", "redis"]
START_TIMEOUT = 60.0
MAX_CONNECTIONS = 500


@dataclasses.dataclass(frozen=True)
class Program:
    """A version of Tenure."""

    name: str
    binary: Path
    client: Path
    """The directory that contains the Python package."""


@dataclasses.dataclass(frozen=True)
class Store:
    """A running store, and a scratch directory for its clients."""

    name: str
    url: str
    directory: Path


@contextlib.contextmanager
def running_store(name: str, programs: Sequence[Program]) -> Iterator[Store]:
    """Starts an empty store, and removes it afterwards."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-bench-")))
        directory.chmod(0o755)
        if name == "redis":
            url = f"redis://127.0.0.1:{_start_redis(stack, directory)}"
        else:
            port = _start_postgres(stack, directory)
            if name == "pgbouncer":
                port = _start_pgbouncer(stack, directory, port)
            url = f"postgres://app@127.0.0.1:{port}/postgres?sslmode=disable"
        # This creates the tables, and outlasts the grace period of a new Redis.
        for program in programs:
            _run([program.binary, "lock", "first", "-u", url, "-w", "60", "--", "true"], directory)
        yield Store(name, url, directory)


def start_agent(stack: contextlib.ExitStack, store: Store, program: Program) -> str:
    """Starts an agent that ends with `stack`, and returns its URL."""
    port = _reserve_port(stack)
    command = [str(program.binary), "agent", "-u", store.url, "--http", f"127.0.0.1:{port}"]
    _start_server(stack, command, store.directory, lambda: _is_listening(port))
    return f"http://127.0.0.1:{port}"


def environment(directory: Path) -> dict[str, str]:
    """Keeps the user's settings, proxies and locale away from a child process."""
    homes = dict.fromkeys(["HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR"], str(directory))
    return {**homes, "PATH": os.environ["PATH"], "TENURE_CLIENT_ENV": os.devnull}


def _start_postgres(stack: contextlib.ExitStack, directory: Path) -> int:
    port, data, user = _reserve_port(stack), directory / "postgres", _unprivileged()
    data.mkdir()
    if user:
        os.chown(data, user["user"], user["group"])
    initdb = _find("initdb", "postgresql")
    _run([initdb, "-D", data, "-U", "app", "-A", "trust", "--no-sync"], directory, **user)
    address = ["-h", "127.0.0.1", "-p", str(port)]
    command = [str(initdb.with_name("postgres")), "-D", str(data), *address, "-k", ""]
    command += ["-N", str(MAX_CONNECTIONS)]

    def is_ready() -> bool:
        probe = [str(initdb.with_name("pg_isready")), "-q", "-U", "app", *address]
        return subprocess.run(probe, env=environment(directory)).returncode == 0

    _start_server(stack, command, directory, is_ready, signal.SIGINT, **user)
    return port


def _start_pgbouncer(stack: contextlib.ExitStack, directory: Path, postgres_port: int) -> int:
    port = _reserve_port(stack)
    files = {
        "users": '"app" ""\n',
        "pgbouncer.ini": (
            f"[databases]\npostgres = host=127.0.0.1 port={postgres_port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            "auth_type = trust\nauth_file = users\npool_mode = transaction\n"
            f"max_client_conn = {MAX_CONNECTIONS}\n"
        ),
    }
    for name, text in files.items():
        (directory / name).write_text(text)
        (directory / name).chmod(0o644)
    command = [str(_find("pgbouncer", "pgbouncer")), "pgbouncer.ini"]
    _start_server(stack, command, directory, lambda: _is_listening(port), **_unprivileged())
    return port


def _start_redis(stack: contextlib.ExitStack, directory: Path) -> int:
    port = _reserve_port(stack)
    command = [str(_find("redis-server", "redis-server")), "--port", str(port)]
    command += ["--bind", "127.0.0.1", "--save", ""]
    _start_server(stack, command, directory, lambda: _is_listening(port))
    return port


def _start_server(
    stack: contextlib.ExitStack,
    command: list[str],
    directory: Path,
    is_ready: Callable[[], bool],
    stop_signal: int = signal.SIGTERM,
    **user: Any,
) -> None:
    descriptor, log = tempfile.mkstemp(".log", dir=directory)
    with open(descriptor, "w") as output:
        process: Process = subprocess.Popen(
            command,
            cwd=directory,
            env=environment(directory),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            **user,
        )
    stack.callback(stop, [process], stop_signal)
    deadline = time.monotonic() + START_TIMEOUT
    while not is_ready():
        if process.poll() is not None or time.monotonic() > deadline:
            raise BenchError(f"{command[0]} did not start:\n{Path(log).read_text()}")
        time.sleep(0.02)


def _run(command: Sequence[str | Path], directory: Path, **user: Any) -> None:
    result = subprocess.run(
        command,
        cwd=directory,
        env=environment(directory),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        **user,
    )
    if result.returncode:
        raise BenchError(f"{command[0]} exited with {result.returncode}:\n{result.stderr}")


def _unprivileged() -> dict[str, Any]:
    """Arguments of `Popen` for PostgreSQL and PgBouncer, which refuse to run as root."""
    if os.geteuid() != 0:
        return {}
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


def _find(program: str, package: str) -> Path:
    """Also searches the directories that Debian leaves out of an ordinary user's `PATH`."""
    versions = Path("/usr/lib/postgresql").glob("*/bin")
    newest_first = sorted(versions, key=lambda path: float(path.parent.name), reverse=True)
    path = os.pathsep.join([*map(str, newest_first), os.environ["PATH"], "/usr/sbin"])
    if found := shutil.which(program, path=path):
        return Path(found)
    raise BenchError(f"cannot find {program}; install the package {package}")


def _reserve_port(stack: contextlib.ExitStack) -> int:
    """Binds a port without listening, so that only a server with `SO_REUSEADDR` can take it."""
    reservation = stack.enter_context(socket.socket())
    reservation.bind(("127.0.0.1", 0))
    # Only after binding: otherwise two reservations could share a port.
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return int(reservation.getsockname()[1])


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
