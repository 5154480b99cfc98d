"""What the applications of the plug-ins' tests share."""

import os
import signal
import time
from typing import Any

import tenure

ELECTION = os.environ["ELECTION"]
OPTIONS: dict[str, Any] = {"ttl": 3, "hang": 3}


def emit(word: str, token: int = 0, nanos: int = 0) -> None:
    os.write(1, f"{word} {token} {nanos or time.time_ns()}\n".encode())


def freeze_if_asked() -> None:
    """Lets a test freeze this process at the worst moment."""
    if os.path.exists("freeze"):
        os.remove("freeze")
        emit("freezes")
        signal.raise_signal(signal.SIGSTOP)


def step(leadership: tenure.Leadership) -> bool:
    now = time.time_ns()
    if leads := leadership.check():
        emit("work", leadership.token, now)
    return leads


def body(leadership: tenure.Leadership) -> None:
    while step(leadership):
        leadership.sleep(0.1)
    time.sleep(0.3)
    emit("over", leadership.token)
