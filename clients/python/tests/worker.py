"""The worker for the shared cases. Each line of its output is `WORD TOKEN NANOS`."""

import argparse
import asyncio
import contextlib
import ctypes
import itertools
import os
import random
import selectors
import signal
import sys
import threading
import time
import warnings
from collections.abc import Iterator

import tenure

parser = argparse.ArgumentParser()
parser.add_argument("election")
for flag in ("--asyncio", "--rude", "--fork", "--kill"):
    parser.add_argument(flag, action="store_true")
parser.add_argument("--try", dest="tries", action="store_true")
parser.add_argument("--id")
parser.add_argument("--slot")
parser.add_argument("--until-file")
parser.add_argument("--cancel-file")
numbers = {
    "ttl-ms": 5000,
    "hang-ms": 30000,
    "step-ms": 50,
    "steps": 0,
    "busy-ms": 0,
    "elections": 0,
    "callers": 1,
    "wait-ms": 0,
    "impatient-ms": 0,
}
for name, default in numbers.items():
    parser.add_argument(f"--{name}", type=int, default=default)
options = parser.parse_args()
PID, STEP = os.getpid(), options.step_ms / 1000
WAIT = options.wait_ms / 1000
ONCE = options.tries or options.slot is not None


def emit(word: str, token: int = 0, nanos: int = 0) -> None:
    if os.getpid() == PID or word == "child":
        os.write(1, f"{word} {token} {nanos or time.time_ns()}\n".encode())


def fork(leadership: tenure.Leadership) -> None:
    # Python warns of every fork in a process with threads, and the library has one.
    warnings.filterwarnings("ignore", ".* is multi-threaded, use of fork", DeprecationWarning)
    task = asyncio.current_task() if options.asyncio else None
    if os.fork() == 0:
        if task:
            # A fork clears the running loop and task, without which SystemExit cannot leave the
            # loop. The child must unwind through the library, which `os._exit` would skip.
            asyncio._set_running_loop(task.get_loop())
            asyncio._enter_task(task.get_loop(), task)
        for _ in range(60):
            if leadership.check():
                emit("child", leadership.token)
            time.sleep(0.05)
        sys.exit(0)


def steps(leadership: tenure.Leadership) -> Iterator[None]:
    """Takes a step each time it is asked; the body waits in between."""
    if options.until_file:
        while not os.path.exists(options.until_file):
            time.sleep(STEP)  # Also in a task, which could otherwise be cancelled.
        return
    for step in itertools.count(1):
        now = time.time_ns()
        if not leadership.check():
            return
        if not options.elections:
            emit("work", leadership.token, now)
        if step == 1 and options.fork:
            options.fork = False
            fork(leadership)
        if step == 3 and options.busy_ms:
            busy, options.busy_ms = options.busy_ms, 0
            ctypes.PyDLL(None).usleep(busy * 1000)
        yield
        if step == options.steps:
            return


def body(leadership: tenure.Leadership) -> None:
    emit("elected", leadership.token)
    try:
        for _ in steps(leadership):
            (time.sleep if options.rude else leadership.sleep)(STEP)
    finally:
        emit("over", leadership.token)


async def async_body(leadership: tenure.Leadership) -> None:
    emit("elected", leadership.token)
    try:
        for _ in steps(leadership):
            end = time.monotonic() + STEP
            while options.rude and time.monotonic() < end:
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.sleep(end - time.monotonic())
            await asyncio.sleep(end - time.monotonic())
    finally:
        emit("over", leadership.token)


def impatient_calls() -> Iterator[tuple[float, bool]]:
    """The deadline of each call, and whether it waits for the lock."""
    end = time.monotonic() + options.impatient_ms / 1000
    while time.monotonic() < end:
        yield random.uniform(0, 0.2), random.random() < 0.75


def impatient_thread(campaign: tenure.Campaign) -> None:
    for deadline, waits in impatient_calls():
        try:
            with campaign.leadership(deadline if waits else 0) as leadership:
                emit("elected", leadership.token)
                time.sleep(0.01)
                emit("over", leadership.token)
        except tenure.NotElected:
            time.sleep(0 if waits else 0.02)
        except tenure.Unavailable as error:  # On a busy machine, the deadline can come first.
            if "the wait ended" not in str(error):
                raise


async def impatient_task(campaign: tenure.Campaign) -> None:
    for deadline, waits in impatient_calls():
        try:
            async with asyncio.timeout(deadline), campaign.aleadership(10 * waits) as leadership:
                emit("elected", leadership.token)
                try:
                    await asyncio.sleep(0.01)
                finally:
                    emit("over", leadership.token)
        except tenure.NotElected:
            await asyncio.sleep(0.02)
        except TimeoutError:
            pass


def interrupt_on_cancel_file() -> None:
    def watch() -> None:
        while not os.path.exists(options.cancel_file):
            time.sleep(0.01)
        signal.pthread_kill(main_thread, signal.SIGINT)

    main_thread = threading.get_ident()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=watch, daemon=True).start()


def until_cancelled(campaign: tenure.Campaign) -> None:
    async def attempt() -> None:
        async with campaign:
            await campaign.atry_lead(async_body, slot=options.slot, wait=WAIT)

    terminated: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: terminated.append(number))
    emit("started")
    interrupt_on_cancel_file()
    try:
        if options.asyncio:
            asyncio.run(attempt())  # It turns SIGINT into the cancellation of its task.
        else:
            campaign.try_lead(body, slot=options.slot, wait=WAIT)
    except KeyboardInterrupt:
        emit("cancelled")
    while not terminated:
        time.sleep(0.05)


def in_threads(campaigns: list[tenure.Campaign]) -> None:
    def stop(*_: object) -> None:
        for campaign in campaigns:
            campaign.close(wait=False)

    def lead(campaign: tenure.Campaign) -> None:
        try:
            if options.impatient_ms:
                impatient_thread(campaign)
            elif not ONCE:
                campaign.lead(body)
            elif not campaign.try_lead(body, slot=options.slot, wait=WAIT):
                emit("skipped")
        except tenure.Error as error:
            errors.append(error)
            stop()

    errors: list[tenure.Error] = []
    signal.signal(signal.SIGTERM, stop)
    emit("started")
    others = [threading.Thread(target=lead, args=(campaign,)) for campaign in campaigns[1:]]
    for thread in others:
        thread.start()
    lead(campaigns[0])
    for thread in others:
        thread.join()
    if errors:
        raise errors[0]


async def in_tasks(campaigns: list[tenure.Campaign]) -> None:
    async def lead(campaign: tenure.Campaign) -> None:
        async with campaign:
            if options.impatient_ms:
                await impatient_task(campaign)
            elif not ONCE:
                await campaign.lead(async_body)
            elif not await campaign.try_lead(async_body, slot=options.slot, wait=WAIT):
                emit("skipped")

    tasks = [asyncio.ensure_future(lead(campaign)) for campaign in campaigns]
    asyncio.get_running_loop().add_signal_handler(
        signal.SIGTERM, lambda: [t.cancel() for t in tasks]
    )
    emit("started")
    for outcome in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(outcome, Exception):
            raise outcome


def main() -> None:
    names = [f"{options.election}-{n}" for n in range(options.elections)] or [options.election]
    ttl, hang = options.ttl_ms / 1000, options.hang_ms / 1000
    campaigns = [
        tenure.campaign(
            name, id=options.id, ttl=ttl, hang=hang, on_overrun="kill" if options.kill else None
        )
        for name in names * options.callers
    ]
    if options.cancel_file:
        until_cancelled(campaigns[0])
    elif options.asyncio:
        # With epoll, a forked child that closes asyncio's loop makes its parent's loop deaf.
        loop = asyncio.SelectorEventLoop(selectors.PollSelector() if options.fork else None)
        with contextlib.closing(loop):
            loop.run_until_complete(in_tasks(campaigns))
    else:
        in_threads(campaigns)
    emit("left")


try:
    main()
except tenure.Error as error:
    sys.exit(str(error))
