"""A single node that runs as a child of this process."""

from __future__ import annotations

import atexit
import collections
import concurrent.futures
import contextlib
import importlib
import json
import os
import shutil
import subprocess
import tempfile
import threading
from pathlib import Path

from ._credentials import Credentials
from ._errors import Error
from ._host import is_server_worker
from ._io_thread import log
from ._notify import Notifier, clock
from ._ports import File, Ports, _port, defaults

START_TIMEOUT = 60
# How long to wait for another process that is starting the node in the same directory.
SHARE_TIMEOUT = 3
POLL_INTERVAL = 0.2
ANY_PORT = "127.0.0.1:0"
# In the data directory: {"pid": ..., "url": ...} of the node. The Node package uses it too.
RECORD_FILE = "local.json"


class LocalNode(Ports):
    """A cluster of one node, which ends with this process at the latest.

    Pass it as `at`, or give `url` to other processes. In its `with` block, campaigns without `at`
    use it. Calls with the same directory share one node, and so do the workers of uvicorn and
    gunicorn; when the process that started it ends, another one restarts it at the same address.

    Args:
        directory: Where the node keeps its data. Without one, tokens restart with each start.
        http: The address of its port.
    """

    def __init__(self, directory: File = None, *, http: str = ANY_PORT) -> None:
        if os.environ.get("TENURE_URL", "").strip():
            log.warning(
                "local() ignores TENURE_URL, so each replica elects its own leader; to elect in "
                "that store, remove local() and run `tenure agent -- COMMAND`"
            )
        self._program = _find_program()
        self._pid = os.getpid()
        directory = directory or _directory_of_workers()
        self._temporary = not directory
        self._directory = Path(directory or tempfile.mkdtemp(prefix="tenure-")).resolve()
        self._process: subprocess.Popen[bytes] | None = None
        self._closed = False
        self._notifier = Notifier()
        self._started: concurrent.futures.Future[str] = concurrent.futures.Future()
        # The kernel ends the node with the *thread* that started it, so that thread must stay.
        self._thread = threading.Thread(None, self._supervise, "tenure-node", (http,), daemon=True)
        self._thread.start()
        atexit.register(self.close)
        try:
            if not concurrent.futures.wait([self._started], START_TIMEOUT).done:
                raise Error(f"{self._program} opened no port in {START_TIMEOUT} s; is it Tenure?")
            self.url = self._started.result()
        except BaseException:
            self.close()
            raise
        # TENURE_HTTP_TOKEN_FILE and the like are meant for another cluster.
        self._ports = [_port(self.url, Credentials(None, None, None, None, None))]

    def close(self) -> None:
        """Ends the node if this process started it. Does nothing in a forked child."""
        if self._pid != os.getpid():
            return
        atexit.unregister(self.close)
        self._closed = True
        self._notifier.notify()
        if process := self._process:
            process.kill()  # Everything that it has acknowledged is on disk.
        self._thread.join()
        if self._temporary:
            shutil.rmtree(self._directory, ignore_errors=True)

    def __enter__(self) -> LocalNode:
        defaults.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        defaults.remove(self)
        self.close()

    def _supervise(self, http: str) -> None:
        """Keeps a node running in the directory: another process's, or else its own."""
        give_up = clock() + (0 if self._temporary else SHARE_TIMEOUT)
        while not self._closed:
            url, is_running = self._read_record()
            started = self._started.done()
            if is_running and not started:
                self._started.set_result(url)
            elif not is_running:
                # Other processes may still use the recorded address, so try that for the first half
                # of SHARE_TIMEOUT. If it cannot be bound by then, take any port.
                reuse = url and http == ANY_PORT and clock() < give_up - SHARE_TIMEOUT / 2
                address = self._started.result() if started else url if reuse else http
                error = self._run_node(address.removeprefix("http://"))
                if not self._started.done() and clock() >= give_up:
                    return self._started.set_exception(error)
            self._notifier.wait(lambda: self._closed, POLL_INTERVAL)
        return None

    def _read_record(self) -> tuple[str, bool]:
        """The URL of the last node in the directory, and whether that node is running."""
        url = ""
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
            record = json.loads((self._directory / RECORD_FILE).read_bytes())
            url = str(record["url"])
            command = Path(f"/proc/{int(record['pid'])}/cmdline").read_bytes().split(b"\0")
            return url, os.fsencode(f"--data-dir={self._directory}") in command
        return url, False

    def _run_node(self, http: str) -> Error:
        """Runs a node until it exits, and returns the error to raise if it never started."""
        command = [self._program, "node", "--json", "--id=local", f"--listen={ANY_PORT}"]
        command += [f"--data-dir={self._directory}", f"--http={http}"]
        # TENURE_PEERS or TENURE_JOIN would make it a member of another cluster.
        env = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        try:
            self._process = subprocess.Popen(
                [*command, f"--die-with-parent={self._pid}"],
                bufsize=0,  # A buffer has a lock, which a forked child would find taken.
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # After Ctrl-C, campaigns still need it to release.
            )
        except OSError as error:
            return Error(f"{command[0]} cannot be started: {error.strerror}; check TENURE_PROGRAM")
        output: collections.deque[str] = collections.deque(maxlen=5)
        with self._process as process:
            if self._closed:
                process.kill()
            for line in process.stdout or ():
                output.append(line.decode(errors="replace").strip())
                log.debug("local node: %s", output[-1])
                if b'"node_started"' in line:
                    url = json.loads(line)["http"].rstrip("/")
                    record = json.dumps({"pid": process.pid, "url": url})
                    (self._directory / RECORD_FILE).write_text(record)
                    if not self._started.done():
                        self._started.set_result(url)
        return Error(f"the local node did not start: {' '.join(output)}")


def _directory_of_workers() -> Path | None:
    """In a web server's worker: a directory that all workers of that server agree on."""
    if not is_server_worker():
        return None
    parent = os.getppid()
    started = Path(f"/proc/{parent}/stat").read_bytes().rpartition(b")")[2].split()[19].decode()
    directory = Path(tempfile.gettempdir(), f"tenure-workers-{parent}-{started}")
    directory.mkdir(0o700, exist_ok=True)
    if directory.lstat().st_uid != os.getuid():
        raise Error(f"{directory} belongs to another user; pass a directory to local()")
    return directory


def _find_program() -> str:
    if named := os.environ.get("TENURE_PROGRAM"):
        return named
    with contextlib.suppress(ImportError):
        return str(importlib.import_module("tenure_node").path)
    if found := shutil.which("tenure"):
        return found
    raise Error(
        "the program `tenure` is not on PATH; install the package tenure-node (Linux only), name "
        "the program in TENURE_PROGRAM, or use tenure.testing.Store, which needs none"
    )
