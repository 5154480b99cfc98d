"""A node as a child of this process."""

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

from ._credentials import Credentials
from ._errors import Error
from ._io_thread import log
from ._ports import File, Ports, _port, defaults

START_TIMEOUT = 60


class LocalNode(Ports):
    """A cluster of one node, which ends with this process at the latest.

    Pass it as `at`, or give `url` to other processes. In its `with` block, campaigns without `at`
    use it. Each call makes a cluster of its own: processes that contend with each other need one.

    Args:
        directory: Where the node keeps its data. Without one, tokens begin anew at each start.
        http: The address of its port.
    """

    def __init__(self, directory: File = None, *, http: str = "127.0.0.1:0") -> None:
        program = _program()
        self._pid = os.getpid()
        self._scratch = None if directory else tempfile.mkdtemp(prefix="tenure-")
        self._process: subprocess.Popen[bytes] | None = None
        command = [program, "node", "--json", "--id=local", "--listen=127.0.0.1:0"]
        command += [f"--data-dir={os.fspath(directory or self._scratch or '')}", f"--http={http}"]
        command.append(f"--die-with-parent={self._pid}")
        started: concurrent.futures.Future[str] = concurrent.futures.Future()
        # The kernel ends the node with the *thread* that started it, so that thread must stay.
        self._thread = threading.Thread(
            target=self._keep, args=(command, started), name="tenure-node", daemon=True
        )
        self._thread.start()
        atexit.register(self.close)
        try:
            if not concurrent.futures.wait([started], START_TIMEOUT).done:
                raise Error(
                    f"{program} opened no port in {START_TIMEOUT} s; is it Tenure's program?"
                )
            self.url = started.result()
        except BaseException:
            self.close()
            raise
        # TENURE_HTTP_TOKEN_FILE and its like are meant for another cluster.
        self._ports = [_port(self.url, Credentials(None, None, None, None, None))]

    def close(self) -> None:
        """Ends the node. In a forked child it does nothing."""
        if self._pid != os.getpid():
            return
        atexit.unregister(self.close)
        if self._process:
            self._process.kill()  # What it has acknowledged is on the disk.
            self._thread.join()
        if self._scratch:
            shutil.rmtree(self._scratch, ignore_errors=True)

    def __enter__(self) -> LocalNode:
        defaults.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        defaults.remove(self)
        self.close()

    def _keep(self, command: list[str], started: concurrent.futures.Future[str]) -> None:
        # TENURE_PEERS or TENURE_JOIN would make it a member of somebody's cluster.
        own = {name: it for name, it in os.environ.items() if not name.startswith("TENURE_")}
        try:
            self._process = subprocess.Popen(
                command,
                bufsize=0,  # A buffer has a lock, which a forked child would find taken.
                env=own,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # After Ctrl-C, campaigns still need it to release.
            )
        except OSError as error:
            what = f"{command[0]} cannot be started: {error.strerror}; check TENURE_PROGRAM"
            started.set_exception(Error(what))
            return
        last: collections.deque[str] = collections.deque(maxlen=5)
        with self._process as process:
            for line in process.stdout or ():
                last.append(line.decode(errors="replace").strip())
                log.debug("local node: %s", last[-1])
                if not started.done():
                    with contextlib.suppress(ValueError, KeyError, TypeError):
                        started.set_result(json.loads(line)["http"].rstrip("/"))
        if not started.done():
            started.set_exception(Error(f"the local node did not start: {' '.join(last)}"))


def _program() -> str:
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
