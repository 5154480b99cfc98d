"""Who leads, and what happens to an election."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Generator
from dataclasses import dataclass
from typing import Any

from ._engine import call, limit, submit
from ._errors import Error, Refused, Unavailable, passes
from ._http import parsed
from ._ports import At, Port, Ports, Route, Stream, election_path, find

# A port waits 5 s for its quorum, and gives a sign of life every 15 s.
ANSWER_SECONDS = 7.0
SILENT_SECONDS = 30.0


@dataclass(frozen=True)
class Leader:
    """Who led when the store was asked. Only `Leadership.check` allows to act."""

    id: str
    token: int
    value: str


def leader(election: str, *, at: At = None) -> Leader | None:
    """Who leads now; None if nobody does. Raises `Unavailable` if no port knows."""
    return call(_leader(election, find(at)))


async def aleader(election: str, *, at: At = None) -> Leader | None:
    """`leader` for asyncio."""
    return await asyncio.wrap_future(submit(_leader(election, find(at))))


def observe(election: str, *, at: At = None) -> Generator[dict[str, Any], None, None]:
    """What happens to an election, beginning with how it stands. Goes on over broken connections.

    While no port answers, the last event has the `view` "unknown".
    """
    observer = _Observer(election, find(at))
    try:
        while True:
            yield call(observer.next())
    finally:
        observer.close()


async def aobserve(election: str, *, at: At = None) -> AsyncGenerator[dict[str, Any], None]:
    """`observe` for asyncio."""
    observer = _Observer(election, find(at))
    try:
        while True:
            yield await asyncio.wrap_future(submit(observer.next()))
    finally:
        observer.close()


async def _leader(election: str, ports: Ports) -> Leader | None:
    failures = []
    for port in ports._ports:
        try:
            return await _ask_for_leader(port, election)
        except Error as error:
            if isinstance(error, Refused) and error.code == "no_election":
                return None
            if not passes(error):
                raise
            failures.append(str(error))
    raise Unavailable(f"it is not known who leads {election}: {'; '.join(failures)}")


async def _ask_for_leader(port: Port, election: str) -> Leader | None:
    # Not on a shared connection, where checks would have to wait for the quorum's answer.
    with contextlib.closing(port.connection()) as stream, limit(ANSWER_SECONDS, port):
        await stream.request("GET", f"{election_path(election)}?confirm=1")
        answer = await stream.json()
    if answer.get("view") != "unknown":
        with contextlib.suppress(KeyError, TypeError):
            found = answer["leader"]
            return None if found is None else Leader(found["id"], found["token"], found["value"])
    raise Unavailable(f"{port} does not know")


class _Observer:
    """Reads only when it is asked to, so nothing piles up for a slow reader."""

    def __init__(self, election: str, ports: Ports) -> None:
        self._election, self._route = election, Route(ports)
        self._stream: Stream | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._last, self._knows = "", False

    def close(self) -> None:
        if self._loop and self._stream:
            self._loop.call_soon_threadsafe(self._stream.close)

    async def next(self) -> dict[str, Any]:
        if self._loop is not asyncio.get_running_loop():  # The first call, or a child's first.
            self._loop, self._stream = asyncio.get_running_loop(), None
        while True:
            try:
                event = await self._read(self._route.port)
                self._knows = True
                return event
            except Error as error:
                if self._stream:
                    self._stream.close()
                self._stream = None
                if not passes(error):
                    raise
                await self._route.fails(error)
            if self._knows and self._route.exhausted:
                # Without the last id, the next port begins with how the election stands.
                self._last, self._knows = "", False
                unknown = {"event": "unknown", "view": "unknown", "leader": None}
                return {"election": self._election, **unknown}

    async def _read(self, port: Port) -> dict[str, Any]:
        if self._stream is None:
            self._stream = port.connection()
            with limit(ANSWER_SECONDS, port):
                path = f"{election_path(self._election)}/events"
                await self._stream.request("GET", path, self._last)
            self._route.works()
        number, data = self._last, b""
        while True:
            with limit(SILENT_SECONDS, port):
                name, _, value = (line := await self._stream.line()).partition(b":")
            if name == b"id":
                number = "".join(filter(str.isprintable, value.decode("ascii", "ignore").strip()))
            elif name == b"data":
                data = value
            elif not line:  # An event ends with an empty line. What was cut off comes again.
                self._last = number
                if data:
                    return parsed(data, port)
