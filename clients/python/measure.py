"""What a candidate costs with Tenure, with kazoo at ZooKeeper, and with etcd3gw at etcd.

    pip install . kazoo etcd3gw
    TENURE_PROGRAM=FILE python measure.py [tenure] [kazoo] [etcd3gw]

Each candidate is a process, forked from one that has loaded the library, as web servers do it. Its
memory is its share (PSS); a thousand need up to 8 GB. The server's is anonymous memory. All have
leases of 5 s at one server on the loopback.

The exit code is 1 if Tenure lost a leadership, or an election had no leader.
"""

import argparse
import contextlib
import importlib
import mmap
import os
import re
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

TTL = 5
LEADS, LOST = 0, 1
ENDED = os.WEXITED | os.WNOHANG | os.WNOWAIT
Note = Callable[[int], None]


def with_tenure(tenure: Any, address: str, election: str, note: Note) -> None:
    def body(leadership: Any) -> None:
        note(LEADS)
        leadership.sleep()
        note(LOST)

    tenure.campaign(election, at=address, ttl=TTL).lead(body)


def with_kazoo(kazoo: Any, address: str, election: str, note: Note) -> None:
    def body() -> None:
        note(LEADS)
        client.add_listener(lambda state: None if state == "CONNECTED" else note(LOST))
        threading.Event().wait()

    client = kazoo.KazooClient(address, timeout=TTL)
    client.start(timeout=120)
    client.Election(f"/{election}").run(body)


def with_etcd3gw(etcd3gw: Any, address: str, election: str, note: Note) -> None:
    """Its lock neither waits nor renews, so both are done here, three times a lease."""
    host, port = address.split(":")
    lock = etcd3gw.client(host, int(port), api_path="/v3/").lock(election, ttl=TTL)
    while True:
        if lock.acquire():
            note(LEADS)
            while lock.refresh() > 0:
                time.sleep(TTL / 3)
            note(LOST)
        time.sleep(TTL / 3)


LIBRARIES = {
    "tenure": ("tenure", with_tenure),
    "kazoo": ("kazoo.client", with_kazoo),
    "etcd3gw": ("etcd3gw", with_etcd3gw),
}


def free_address() -> str:
    """The socket stays bound until this process exits, so nobody else is assigned its port."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port = holder.getsockname()[1]
    holder.detach()
    return f"127.0.0.1:{port}"


def server_command(name: str, address: str, folder: str, jar: str) -> list[str]:
    if name == "tenure":
        options = f"node --id n1 --listen 127.0.0.1:0 --http {address} --data-dir"
        return [os.environ.get("TENURE_PROGRAM", "tenure"), *options.split(), folder]
    if name == "etcd3gw":
        peer = f"http://{free_address()}"
        options = (
            f"--listen-client-urls http://{address} --advertise-client-urls http://{address} "
            f"--listen-peer-urls {peer} --initial-advertise-peer-urls {peer} "
            f"--initial-cluster default={peer} --data-dir"
        )
        return ["etcd", *options.split(), folder]
    settings = Path(folder, "zoo.cfg")
    settings.write_text(
        f"dataDir={folder}\nclientPortAddress=127.0.0.1\nclientPort={address.split(':')[1]}\n"
        "tickTime=2000\nmaxClientCnxns=0\nadmin.enableServer=false\n"
    )
    return ["java", "-cp", jar, "org.apache.zookeeper.server.ZooKeeperServerMain", str(settings)]


def wait_for(server: subprocess.Popen[bytes], address: str) -> None:
    host, port = address.split(":")
    while server.poll() is None:
        with contextlib.suppress(OSError), socket.create_connection((host, int(port))):
            time.sleep(3)  # It may listen before it serves.
            return
        time.sleep(0.1)
    sys.exit(f"the server has ended; start it by hand to see why: {server.args!r}")


def processor_seconds(pids: list[int]) -> float:
    stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


def megabytes(kind: str, pids: list[int]) -> float:
    texts = [Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids]
    return sum(int(re.findall(rf"\n{kind}: +(\d+)", text)[0]) for text in texts) / 1024


def fork(work: Callable[[], None]) -> int:
    if pid := os.fork():
        return pid
    try:
        work()
    except Exception:
        traceback.print_exc()
    finally:
        os._exit(1)


def measure(name: str, options: argparse.Namespace, address: str, server: int) -> bool:
    module, contend = LIBRARIES[name]
    library = importlib.import_module(module)
    count = options.candidates
    notes = mmap.mmap(-1, 2 * count)

    def candidate(number: int) -> Callable[[], None]:
        def note(what: int) -> None:
            notes[2 * number + what] = min(notes[2 * number + what] + 1, 255)

        return lambda: contend(library, address, f"e{number % options.elections}", note)

    empty = megabytes("Anonymous", [server])
    pids = []
    try:
        for number in range(count):
            pids.append(fork(candidate(number)))
            time.sleep(0.02)
        time.sleep(2 * TTL)
        before, began = (processor_seconds(pids), processor_seconds([server])), time.monotonic()
        time.sleep(options.seconds)
        after, lasted = (
            (processor_seconds(pids), processor_seconds([server])),
            time.monotonic() - began,
        )
        tenures, lost = sum(notes[LEADS::2]), sum(notes[LOST::2])
        alive = [pid for pid in pids if os.waitid(os.P_PID, pid, ENDED) is None]
        memory, full = megabytes("Pss", alive) / len(alive), megabytes("Anonymous", [server])
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        for pid in pids:
            os.waitpid(pid, 0)
    client, served = ((b - a) / lasted / count * 1000 for a, b in zip(before, after, strict=True))
    print(
        f"{name}: {len(alive)} of {count} candidates alive, {options.elections} elections, "
        f"{tenures} tenures, {lost} lost; load {os.getloadavg()[0]:.1f}\n"
        f"  a candidate: {memory:.1f} MB, {client:.2f} ms of processor a second\n"
        f"  at the server: {(full - empty) / count * 1024:.0f} kB ({empty:.0f} to {full:.0f} MB), "
        f"{served:.2f} ms of processor a second"
    )
    return (tenures, lost, len(alive)) == (options.elections, 0, count)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("libraries", nargs="*", default=list(LIBRARIES))
    parser.add_argument("--candidates", type=int, default=1000)
    parser.add_argument("--elections", type=int, default=500)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--jar", default="/usr/share/java/zookeeper.jar")
    options = parser.parse_args()
    if not set(options.libraries) <= set(LIBRARIES):
        parser.error(f"the libraries are {', '.join(LIBRARIES)}")
    if not 0 < options.elections <= options.candidates:
        parser.error("each election needs a candidate")
    if len(options.libraries) > 1:  # Each in an interpreter that has loaded no other.
        own = [f"--{name}={value}" for name, value in vars(options).items() if name != "libraries"]
        return max(
            [subprocess.call([sys.executable, __file__, name, *own]) for name in options.libraries]
        )
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    name = options.libraries[0]
    address = free_address()
    with tempfile.TemporaryDirectory() as folder:
        command = server_command(name, address, folder, options.jar)
        with subprocess.Popen(
            command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as server:
            try:
                wait_for(server, address)
                passed = measure(name, options, address, server.pid)
            finally:
                server.kill()
    return 0 if passed or name != "tenure" else 1


if __name__ == "__main__":
    sys.exit(main())
