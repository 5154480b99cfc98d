"""The three measurements: contenders in a loop, killed waiters, and a lone lock."""

import contextlib
import dataclasses
import statistics
import subprocess
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from contenders import Contender, collect, new_lock, running_contenders
from processes import BenchError, Process, kill
from servers import Program, Store, environment
from turns import Figures, Window, gaps, summarize

MIN_WARM_UP = 1.0
MAX_WARM_UP = 3.0
SURVIVORS = 4
# Time for a group of waiters to start and reach the store.
QUEUE_TIME = 1.2
# Time between the kill and the window that shows the lasting effect. Longer than the stall's goal.
RECOVERY_TIME = 6.0
# A gap of this many seconds counts as a stall.
MIN_STALL = 1.0


class Caller(NamedTuple):
    kind: str
    program: Program

    @property
    def version(self) -> str:
        return "" if self.kind == "peer" else self.program.name


@dataclasses.dataclass(frozen=True)
class Recovery:
    """The effect of killed waiters on the contenders that remain."""

    before: Figures
    after: Figures
    longest_stall: float
    stalls: int


def contend(store: Store, caller: Caller, count: int, seconds: float) -> Figures:
    with running_contenders(store, caller.program, caller.kind, count, new_lock()) as contenders:
        _start_loops(contenders)
        window = _observe(seconds)
        return summarize(collect(contenders), window)


def kill_waiters(store: Store, program: Program, count: int, seconds: float) -> Recovery:
    """Kills `count` waiting commands beside Python loops."""
    lock = new_lock()
    with running_contenders(store, program, "python", SURVIVORS + 1, lock) as contenders:
        *loops, blocker = contenders
        _start_loops(loops)
        before = _observe(seconds)
        # The worst case: the commands die while the blocker holds the lock, ahead of all loops.
        for loop in loops:
            loop.send("pause")
        for loop in loops:
            loop.receive()
        blocker.send("block")
        blocker.receive()
        with _waiting_commands(store, program, lock, count):
            for loop in loops:
                loop.send("loop")
            time.sleep(QUEUE_TIME)
        blocker.send("release")
        recovery = _observe(RECOVERY_TIME)
        after = _observe(seconds)
        logs = collect(contenders)
    idle = gaps(logs, Window(recovery.start, after.end))
    return Recovery(
        before=summarize(logs[:SURVIVORS], before),
        after=summarize(logs[:SURVIVORS], after),
        longest_stall=max(idle),
        stalls=sum(gap >= MIN_STALL for gap in idle),
    )


def lone_lock(store: Store, callers: Sequence[Caller], seconds: float) -> dict[Caller, float]:
    """The median time to take and release a free lock. The callers alternate after each lock."""
    with contextlib.ExitStack() as stack:
        contenders = {
            caller: stack.enter_context(
                running_contenders(store, caller.program, caller.kind, 1, new_lock())
            )[0]
            for caller in callers
        }
        samples: dict[Caller, list[float]] = {caller: [] for caller in callers}
        order, deadline = list(callers), time.monotonic() + seconds
        while time.monotonic() < deadline:
            for caller in order:
                contenders[caller].send("once")
                samples[caller].append(float(contenders[caller].receive()))
            order.reverse()
    return {caller: statistics.median(times) for caller, times in samples.items()}


def _start_loops(contenders: Sequence[Contender]) -> None:
    """Returns when each has had a turn, or has had ample time to reach the store."""
    for contender in contenders:
        contender.send("loop")
    deadline = time.monotonic() + MAX_WARM_UP
    time.sleep(MIN_WARM_UP)
    for contender in contenders:
        while len(contender.attempts()) < 2 and time.monotonic() < deadline:
            time.sleep(0.05)


def _observe(seconds: float) -> Window:
    start = time.time()
    time.sleep(seconds)
    return Window(start, start + seconds)


@contextlib.contextmanager
def _waiting_commands(store: Store, program: Program, lock: str, count: int) -> Iterator[None]:
    """Queues commands for a lock that is held, and kills them at the end of the block."""
    log = store.directory / f"{lock}-waiters.log"
    waiters: list[Process] = []
    try:
        with log.open("a") as output:
            for _ in range(count):
                waiter = subprocess.Popen(
                    [program.binary, "lock", lock, "-u", store.url, "--", "true"],
                    env=environment(store.directory),
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    text=True,
                    start_new_session=True,
                )
                waiters.append(waiter)
        time.sleep(QUEUE_TIME)
        yield
        codes = [waiter.poll() for waiter in waiters]
    finally:
        kill(waiters)
    if 0 in codes:
        raise BenchError("SAFETY VIOLATION: a command ran while another process held its lock")
    if any(codes):
        raise BenchError(f"a command failed instead of waiting:\n{log.read_text()}")
