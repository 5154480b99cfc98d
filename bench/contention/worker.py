"""A contender's process: worker.py KIND URL BINARY LOCK HOLD LOG

It prints a line when it is ready, and then serves one request for each line of its input:

  loop   take the lock and hold it for HOLD seconds, again and again until the next request
  pause  print a line
  once   take and release the lock, and print how many seconds that took
  block  take the lock, print a line, and hold the lock until the next line of input

Each attempt of `loop` and `block` adds a line to LOG: the time of the request and then, after the
release, the start and the end of the hold. These are wall-clock times, because bash has no other.
"""

import contextlib
import functools
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

WAIT_LIMIT = 600.0
REDIS_PY_LEASE = 5.0

Lock = Callable[[str], AbstractContextManager[object]]
Hold = tuple[float, float]


def connect(kind: str, url: str) -> Lock:
    """Imports only the library in use, since dozens of workers start at once."""
    if kind != "peer":
        import tenure

        wait = WAIT_LIMIT if kind == "python" else None
        return lambda name: tenure.campaign(name, at=url).leadership(wait=wait)
    if url.startswith("redis:"):
        import redis

        client = redis.Redis.from_url(url)
        return lambda name: client.lock(name, timeout=REDIS_PY_LEASE)

    import psycopg

    # Older versions of PgBouncer do not support prepared statements.
    connection = psycopg.connect(url, autocommit=True, prepare_threshold=None)

    @contextlib.contextmanager
    def advisory_lock(name: str) -> Iterator[None]:
        with connection.transaction():
            connection.execute("SELECT pg_advisory_xact_lock(hashtext(%s))", [name])
            yield

    return advisory_lock


def hold_in_process(lock: Lock, name: str, seconds: float) -> Hold:
    with lock(name):
        start = time.time()
        if seconds:
            time.sleep(seconds)
        return start, time.time()


def hold_until_input(lock: Lock, name: str) -> Hold:
    with lock(name):
        start = time.time()
        print("holding", flush=True)
        sys.stdin.readline()
        return start, time.time()


def hold_in_command(binary: str, url: str, name: str, seconds: float) -> Hold:
    work = f"sleep {seconds}" if seconds else ":"
    script = f"start=$EPOCHREALTIME; {work}; echo $start $EPOCHREALTIME"
    command = [binary, "lock", name, "-u", url, "--", "bash", "-c", script]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if result.returncode:
        sys.exit(f"tenure lock exited with {result.returncode}:\n{result.stderr}")
    start, end = map(float, result.stdout.split())
    return start, end


def exit_after_child(*_: object) -> None:
    """The signal went to the whole process group, so a running command is about to exit too."""
    with contextlib.suppress(ChildProcessError):
        os.wait()
    os._exit(0)


def main() -> None:
    kind, url, binary, name, seconds, log_path = sys.argv[1:]
    if kind == "command":
        signal.signal(signal.SIGTERM, exit_after_child)
        take = functools.partial(hold_in_command, binary, url)
    else:
        lock = connect(kind, url)
        take = functools.partial(hold_in_process, lock)
    # Opens the connections, and shows that the lock works.
    take(f"{name}-{os.getpid()}", 0)

    with open(log_path, "w", buffering=1) as log:

        def record(attempt: Callable[[], Hold]) -> None:
            print(time.time(), end=" ", file=log, flush=True)
            print(*attempt(), file=log)

        print("ready", flush=True)
        while request := sys.stdin.readline().strip():
            if request == "loop":
                while not select.select([sys.stdin], [], [], 0)[0]:
                    record(lambda: take(name, float(seconds)))
            elif request == "pause":
                print("paused", flush=True)
            elif request == "once":
                start = time.perf_counter()
                take(name, 0)
                print(time.perf_counter() - start, flush=True)
            elif request == "block":
                record(lambda: hold_until_input(lock, name))


if __name__ == "__main__":
    main()
