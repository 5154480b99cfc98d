"""The in-memory port behind mem:// and `testing.Store`."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qsl, unquote

from ._errors import Error, Refused, Unavailable
from ._features import NEWEST_FEATURE
from ._io_thread import RequestTimeout, log, timeout_after
from ._notify import clock

_KEEPALIVE_INTERVAL = 15


class _Stream:
    """An in-memory connection: of a candidate, of an observer, or for one request."""

    def __init__(self, memory: MemoryPort) -> None:
        self.id = ""
        self.query: dict[str, str] = {}
        self._memory = memory
        self._election: _Election | None = None
        self._lines: asyncio.Queue[str | None] = asyncio.Queue()
        self._entry: asyncio.Future[None] | None = None

    @property
    def ttl(self) -> float:
        return int(self.query["ttl_ms"]) / 1000

    def send(self, event: str, **fields: object) -> None:
        self._lines.put_nowait(json.dumps({"event": event, **fields}))

    def send_event(self, event: dict[str, Any]) -> None:
        self._lines.put_nowait(f"data: {json.dumps(event)}")
        self._lines.put_nowait("")

    async def request(self, method: str, path: str, last_event: str = "") -> None:
        election, rest, self.query = self._memory.find(path)
        self._election = election
        if method == "PUT":
            self.id = rest[1]
            if "lock" in self.query:
                self.send("waits")
                self._entry = asyncio.ensure_future(self._enter_in_turn(election))
                return
            if wait := int(self.query.get("wait_ms", 0)) / 1000:
                with contextlib.suppress(RequestTimeout), timeout_after(wait, self._memory):
                    await self._wait_for_turn(election)
            election.enter(self)
        elif rest == ["events"]:
            election.observers.append(self)
            self.send_event(election.view("now"))

    async def _enter_in_turn(self, election: _Election) -> None:
        try:
            await self._wait_for_turn(election)
            election.enter(self)
        except Error as error:
            self.send("refused", why=str(error))

    async def _wait_for_turn(self, election: _Election) -> None:
        """Waits for the id in order of arrival. A single attempt also waits for a vacancy."""
        async with election.id_queues[self.id]:
            while True:
                self._memory.ensure_up()
                is_busy = election.leader and "wait_ms" in self.query
                if not (is_busy or election.candidate(self.id)):
                    return
                await asyncio.sleep(0.01)

    async def json(self) -> dict[str, Any]:
        return self._election.view("now") if self._election else {}

    async def line(self) -> bytes:
        loop = asyncio.get_running_loop()
        keepalive = loop.call_later(_KEEPALIVE_INTERVAL, self._lines.put_nowait, "")
        try:
            line = await self._lines.get()
        finally:
            keepalive.cancel()
        if line is None:
            raise Unavailable(f"{self._memory} closed the connection")
        return line.encode()

    def close(self) -> None:
        self._lines.put_nowait(None)
        if self._entry:
            self._entry.cancel()
        if self._election:
            self._election.drop(self)


@dataclass
class _Election:
    name: str
    leader: _Stream | None = None
    token: int = 0
    # The leader's deadline. It is no longer extended after `revoke` or a broken connection.
    deadline: float = 0.0
    expiry: asyncio.TimerHandle | None = None
    successor: str | None = None
    slot: bytes | None = None
    waiting: list[_Stream] = field(default_factory=list)
    observers: list[_Stream] = field(default_factory=list)
    id_queues: dict[str, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))

    def view(self, event: str) -> dict[str, Any]:
        leader = self.leader and {
            "id": self.leader.id,
            "token": self.token,
            "value": self.leader.query.get("value", self.leader.id),
        }
        view = "led" if leader else "vacant"
        return {"event": event, "election": self.name, "view": view, "leader": leader}

    def candidate(self, name: str) -> _Stream | None:
        return next((s for s in (self.leader, *self.waiting) if s and s.id == name), None)

    def enter(self, stream: _Stream) -> None:
        if self.candidate(stream.id):
            what = f"{stream.id} is already a candidate of {self.name}; use a unique id"
            raise Refused(what, "duplicate")
        slot = stream.query.get("slot")
        if self.leader and "wait_ms" in stream.query:
            raise Refused("another candidate leads", "not_elected")
        if slot is not None:
            if self.slot is not None and self.slot >= slot.encode():
                if _by_number(slot.encode()) > _by_number(self.slot):
                    message = f"slot {slot} sorts before {self.slot.decode()}, byte by byte"
                    raise Refused(message, "slot_order")
                refused = Refused("the slot is taken", "slot_taken")
                refused.slot = self.slot.decode()
                raise refused
            self.slot = slot.encode()
        position = len(self.waiting) if self.leader else None
        stream.send("contends", ttl_ms=int(stream.query["ttl_ms"]), position=position)
        self.waiting.append(stream)
        self._elect()

    def check(self, stream: _Stream) -> dict[str, Any]:
        if stream is not self.leader or self.expiry:
            return {"leads": False}
        self.deadline = clock() + stream.ttl
        return {"leads": True, "token": self.token, "valid_ms": int(stream.ttl * 1000)}

    def release(self, stream: _Stream, token: str | None) -> None:
        if token != (str(self.token) if stream is self.leader else None):
            raise Refused("the tenure has another token", "token_changed")
        if stream is self.leader:
            self._vacate("resigned")
        stream.close()

    def drop(self, stream: _Stream) -> None:
        for streams in (self.waiting, self.observers):
            if stream in streams:
                streams.remove(stream)
        if stream is self.leader:
            self._schedule_expiry()

    def hand_over(self, to: str | None) -> None:
        leader = self._leader()
        if to is not None and self.candidate(to) not in self.waiting:
            raise Error(f"{to} does not wait for {self.name}; start its campaign first")
        self.successor = to
        leader.send("hand_over", token=self.token)

    def revoke(self) -> None:
        self._leader().send("lost", token=self.token, reason="evicted")
        self._schedule_expiry()

    def _leader(self) -> _Stream:
        if self.leader is None:
            raise Error(f"nobody leads {self.name}; wait until a body has started")
        return self.leader

    def _schedule_expiry(self) -> None:
        if not self.expiry:
            left = self.deadline - clock()
            self.expiry = asyncio.get_running_loop().call_later(left, self._vacate, "expired")

    def _vacate(self, event: str) -> None:
        if self.expiry:
            self.expiry.cancel()
        self.leader = self.expiry = None
        self._broadcast(event)
        self._elect()

    def _elect(self) -> None:
        def precedence(stream: _Stream) -> tuple[bool, int, int]:
            return (
                stream.id == self.successor,
                int(stream.query.get("priority", 0)),
                int(stream.query.get("rank", 0)),
            )

        if self.waiting and not self.leader:
            self.leader = max(self.waiting, key=precedence)
            self.waiting.remove(self.leader)
            self.token += 1
            self.deadline = 0.0
            self.successor = None
            self.leader.send("elected", token=self.token)
            self._broadcast("elected")

    def _broadcast(self, event: str) -> None:
        for observer in self.observers:
            observer.send_event(self.view(event))


class MemoryPort:
    """An in-memory port. Only the I/O thread uses it, so it needs no lock."""

    def __init__(self) -> None:
        self.is_down = False
        self._elections: dict[str, _Election] = {}

    def __str__(self) -> str:
        return "tenure.testing.Store"

    def election(self, name: str) -> _Election:
        return self._elections.setdefault(name, _Election(name))

    def ensure_up(self) -> None:
        if self.is_down:
            raise Unavailable(f"{self} simulates an outage")

    def find(self, target: str) -> tuple[_Election, list[str], dict[str, str]]:
        """The election of a request, the rest of its path, and its parameters."""
        self.ensure_up()
        path, _, query = target.partition("?")
        name, *rest = map(unquote, path.split("/")[3:])
        return self.election(name), rest, dict(parse_qsl(query, keep_blank_values=True))

    def disconnect_all(self) -> None:
        self.is_down = True
        for election in self._elections.values():
            for stream in (*election.waiting, *election.observers, election.leader):
                if stream:
                    stream.close()

    def connection(self) -> _Stream:
        return _Stream(self)

    async def call(self, method: str, path: str) -> dict[str, Any]:
        if path == "/v1":
            return {"can": [NEWEST_FEATURE]}
        if "/runs?" in path:
            return {}
        election, rest, query = self.find(path)
        stream = election.candidate(rest[1])
        if stream is None:
            raise Refused(f"{rest[1]} does not contend", "no_candidate")
        if method == "POST":
            return election.check(stream)
        election.release(stream, query.get("token"))
        return {}


class _ProcessPort(MemoryPort):
    """The port of mem://. A forked child starts empty: its parent's leaders would never release."""

    def __init__(self) -> None:
        super().__init__()
        self._pid: int | None = None
        # Kept, because finalising their tasks would run the parent's code in the child.
        self._inherited: list[dict[str, _Election]] = []

    def __str__(self) -> str:
        return "mem://"

    def election(self, name: str) -> _Election:
        if self._pid != os.getpid():
            self._pid = os.getpid()
            self._inherited.append(self._elections)
            self._elections = {}
            log.warning("using mem://, so every process leads; use it only for development")
        return super().election(name)


process_port = _ProcessPort()


def _by_number(slot: bytes) -> bytes:
    return re.sub(rb"\d+", lambda digits: digits[0].zfill(32), slot)
