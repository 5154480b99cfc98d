"""Reading an election without contending: its leader and its events."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Generator
from dataclasses import dataclass
from typing import Any

from ._errors import Error, Refused, Unavailable, is_access_error, is_retryable
from ._http import parse_json
from ._io_thread import call, submit, timeout_after
from ._ports import At, Port, Ports, PortSelector, Stream, election_path, resolve_ports

# A port waits 5 s for its quorum, and sends a keepalive every 15 s.
RESPONSE_TIMEOUT = 7.0
STREAM_IDLE_TIMEOUT = 30.0


@dataclass(frozen=True)
class Leader:
    """The leader at the time of the request. Only `Leadership.check` permits acting as one."""

    id: str
    token: int
    value: str


def leader(election: str, *, at: At = None) -> Leader | None:
    """Who leads now; None if nobody does. Raises `Unavailable` if no port knows."""
    return call(_leader(election, resolve_ports(at)))


async def aleader(election: str, *, at: At = None) -> Leader | None:
    """`leader` for asyncio."""
    return await asyncio.wrap_future(submit(_leader(election, resolve_ports(at))))


def observe(election: str, *, at: At = None) -> Generator[dict[str, Any], None, None]:
    """The events of an election, beginning with its current state. Reconnects as needed.

    While no port responds, the last event has the `view` "unknown".
    """
    observer = _Observer(election, resolve_ports(at))
    try:
        while True:
            yield call(observer.next())
    finally:
        observer.close()


async def aobserve(election: str, *, at: At = None) -> AsyncGenerator[dict[str, Any], None]:
    """`observe` for asyncio."""
    observer = _Observer(election, resolve_ports(at))
    try:
        while True:
            yield await asyncio.wrap_future(submit(observer.next()))
    finally:
        observer.close()


async def _leader(election: str, ports: Ports) -> Leader | None:
    failures = []
    rejections = 0
    for port in ports._ports:
        try:
            return await _get_leader(port, election)
        except Error as error:
            if isinstance(error, Refused) and error.code == "no_election":
                return None
            rejections += is_access_error(error)
            if rejections == len(ports._ports) or not (
                is_access_error(error) or is_retryable(error)
            ):
                raise
            failures.append(str(error))
    raise Unavailable(f"the leader of {election} is unknown: {'; '.join(failures)}")


async def _get_leader(port: Port, election: str) -> Leader | None:
    # Not on a pooled connection, where checks would queue behind the quorum read.
    with contextlib.closing(port.connection()) as stream, timeout_after(RESPONSE_TIMEOUT, port):
        await stream.request("GET", f"{election_path(election)}?confirm=1")
        response = await stream.json()
    if response.get("view") != "unknown":
        with contextlib.suppress(KeyError, TypeError):
            found = response["leader"]
            return None if found is None else Leader(found["id"], found["token"], found["value"])
    raise Unavailable(f"{port} does not know the leader")


class _Observer:
    """Reads on demand, so nothing is buffered for a slow consumer."""

    def __init__(self, election: str, ports: Ports) -> None:
        self._election = election
        self._selector = PortSelector(ports)
        self._stream: Stream | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._last_id = ""
        self._in_sync = False

    def close(self) -> None:
        if self._loop and self._stream:
            self._loop.call_soon_threadsafe(self._stream.close)

    async def next(self) -> dict[str, Any]:
        if self._loop is not asyncio.get_running_loop():  # The first call, or a child's first.
            self._loop = asyncio.get_running_loop()
            self._stream = None
        while True:
            try:
                event = await self._read(self._selector.port)
                self._in_sync = True
                return event
            except Error as error:
                if self._stream:
                    self._stream.close()
                self._stream = None
                if not self._selector.may_retry(error):
                    raise
                await self._selector.failed(error)
            if self._in_sync and self._selector.exhausted:
                # Without the last id, the next port begins with the current state.
                self._last_id = ""
                self._in_sync = False
                unknown = {"event": "unknown", "view": "unknown", "leader": None}
                return {"election": self._election, **unknown}

    async def _read(self, port: Port) -> dict[str, Any]:
        if self._stream is None:
            self._stream = port.connection()
            with timeout_after(RESPONSE_TIMEOUT, port):
                path = f"{election_path(self._election)}/events"
                await self._stream.request("GET", path, self._last_id)
            self._selector.succeeded()
        event_id = self._last_id
        data = b""
        while True:
            with timeout_after(STREAM_IDLE_TIMEOUT, port):
                name, _, value = (line := await self._stream.line()).partition(b":")
            if name == b"id":
                event_id = "".join(filter(str.isprintable, value.decode("ascii", "ignore").strip()))
            elif name == b"data":
                data = value
            elif not line:  # An event ends with an empty line. A truncated one is sent again.
                self._last_id = event_id
                if data:
                    return parse_json(data, port)
