"""One try for one tenure: a `PUT`, those that resume it, its checks and its `DELETE`."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from dataclasses import dataclass
from typing import Any, Callable
from urllib.parse import quote, urlencode

from ._errors import Error, Refused, Unavailable, is_retryable
from ._http import parse_json
from ._io_thread import RequestTimeout, cancel_all, timeout_after
from ._notify import Notifier, clock
from ._ports import Port, PortSelector, Stream, election_path

# A port waits 5 s for its store's first word, and before that 2 s for an id to become free.
FIRST_WORD = 10.0
# Checks in a row that the only port may leave unanswered: for a leader, two leases.
MOST_SILENCES = 8


@dataclass(frozen=True)
class Config:
    """What a campaign asks for."""

    election: str
    id: str | None
    ttl: float
    hang: float
    value: str | None
    priority: int | None
    rank: int | None
    ends_with_process: bool
    kills: bool
    waits: bool = True
    slot: str | None = None


class Candidacy:
    """What ports have said of one tenure. Calls `changed` after each word. Runs on the engine."""

    def __init__(self, config: Config, selector: PortSelector, changed: Callable[[], None]) -> None:
        self.token: int | None = None
        self.deadline = 0.0
        self.ttl = self._hang = config.ttl
        self.lost = self.hands_over = self.has_asked = False
        # Why no port holds it any more.
        self.failure: BaseException | None = None
        self._config, self._selector, self._changed = config, selector, changed
        name = config.id or f"{socket.gethostname()}-{os.getpid()}"
        self._path = f"{election_path(config.election)}/candidates/{quote(name, safe='')}"
        self._port: Port | None = None
        self._connected = self._leaves = self._check_now = False
        self._key: str | None = None
        # After a loss the port contends on, and may win a tenure that this candidacy never uses.
        self._latest: int | None = None
        self._notifier = Notifier()
        self._holding = asyncio.ensure_future(self._hold())

    @property
    def stop_time(self) -> float:
        return self.ttl / 5

    @property
    def goes_on(self) -> bool:
        return not (self.lost or self.hands_over or self.failure)

    async def leave(self) -> None:
        """Says that no body runs, or ever will. If no port hears it, the lease runs out."""
        self._leaves = True
        try:
            if not self._connected:
                await cancel_all(self._holding)
            if self._port and (self._connected or self._latest is not None):
                with contextlib.suppress(Error), timeout_after(self._patience, self._port):
                    await self._delete(self._port)
        finally:
            await cancel_all(self._holding)

    @property
    def _patience(self) -> float:
        """For a request that may have to connect first."""
        return max(self.ttl / 4, 1.0)

    async def _delete(self, port: Port) -> None:
        token = self._latest
        try:
            await port.call("DELETE", self._path + ("" if token is None else f"?token={token}"))
        except Refused as refused:
            if refused.code != "token_changed":
                raise
            # Only a token from this connection's own lines: another process may have the same id.
            elected = await self._notifier.wait_async(lambda: self._latest != token, 0.1)
            if self._connected and (elected or token is not None):
                query = f"?token={self._latest}" if elected else ""
                await port.call("DELETE", self._path + query)

    async def _hold(self) -> None:
        try:
            while True:
                try:
                    await self._attend(self._selector.port)
                except Error as error:
                    if isinstance(error, Refused) and error.code == "tenure_over":
                        self.lost = True
                        return
                    if not self._key or self.lost or self._leaves or not is_retryable(error):
                        raise
                    await self._selector.failed(error)
        except Exception as error:
            self.failure = error
        finally:
            self._changed()

    async def _attend(self, port: Port) -> None:
        """Holds the candidacy at one port, until that fails."""
        with timeout_after(self._patience, port):
            can = await _abilities(port)
        if self._key and "resume" not in can:
            self.lost = clock() >= self.deadline
            raise Unavailable(f"{port} is too old to go on with a tenure")
        with contextlib.closing(port.connection()) as stream:
            self.has_asked = True
            with timeout_after(2 * self._patience if self._key else FIRST_WORD, port):
                await stream.request("PUT", f"{self._path}?{self._query(port, can)}")
            self._port, self._connected = port, True
            self._hang, self._check_now = self.ttl, self.token is not None
            both = [asyncio.ensure_future(it) for it in (self._listen(stream), self._check(port))]
            try:
                done, _ = await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
                done.pop().result()
            finally:
                self._connected = False
                await cancel_all(*both)

    def _query(self, port: Port, can: list[Any]) -> str:
        config = self._config
        query: dict[str, object] = {"checks": "true", "ttl_ms": round(config.ttl * 1000)}
        query.update(value=config.value, priority=config.priority, rank=config.rank)
        if "pid" in can and config.ends_with_process:
            query.update(_process())
        if "hang_ms" in can:
            query["hang_ms"] = round(max(config.hang, config.ttl) * 1000)
        if self._key:
            query["resume"] = self._key
        elif "resume" in can:
            query["resumable"] = "true"
        if not config.waits and not self._key:
            name, value = ("wait_ms", "0") if config.slot is None else ("slot", config.slot)
            if name not in can:
                raise Error(f"{port} does not offer `{name}`, which try_lead needs; upgrade it")
            query[name] = value
        given = {name: value for name, value in query.items() if value is not None}
        return urlencode(given, quote_via=quote)

    async def _listen(self, stream: Stream) -> None:
        while True:
            if line := await stream.line():
                self._hear(parse_json(line, self._port))
                if self._check_now:
                    self._notifier.notify()
                self._changed()
            await asyncio.sleep(0)  # A flood of lines must not hold up other campaigns.

    def _hear(self, line: dict[str, Any]) -> None:
        event, token = line.get("event"), _count(line, "token")
        if event == "contends":
            self._selector.succeeded()
            self.ttl = _seconds(line, "ttl_ms") or self.ttl
            self._hang = _seconds(line, "hang_ms") or self.ttl
        elif event == "elected" and token is not None:
            self._latest, self._check_now = token, True
            if self.token is None:
                self.token = token
            self.lost = self.lost or token != self.token
        elif event == "renewed":
            # With more time than that, the next check comes soon enough.
            self._check_now = self._check_now or self._is_short()
        elif event == "hand_over" and self.token is not None and token in (self.token, None):
            self.hands_over = True
        elif event == "lost" and self.token is not None and token in (self.token, None):
            self.lost = True
        elif event == "refused":
            raise Refused(f"{self._port} does not let it contend: {line.get('why')}", "banned")
        elif event == "left":
            raise Unavailable(f"{self._port} has let the candidate go")

    def _is_short(self) -> bool:
        return self.token is not None and not self.lost and self.deadline - clock() < self.ttl / 2

    async def _check(self, port: Port) -> None:
        sent, silences = clock(), 0
        while True:
            # Reckoned anew after the wait, since `contends` may have slowed the pace.
            while not self._check_now and (left := sent + self._pause() - clock()) > 0:
                await self._notifier.wait_async(lambda: self._check_now, min(left, self._pause()))
            self._check_now = False
            # Counted from before the question, so that no delay makes it believe too long.
            sent, token = clock(), self.token
            try:
                with timeout_after(self.ttl / 4, port):
                    answer = await port.call("POST", f"{self._path}/check")
            except Error as error:
                silences += 1
                if isinstance(error, RequestTimeout) and self._bears(silences):
                    continue
                # If a refusal is for good, the next PUT hears it too.
                raise Unavailable(str(error)) from None
            silences = 0
            if token is not None and not self.lost and answer.get("leads") is True:
                self._renew(sent, answer)

    def _bears(self, silences: int) -> bool:
        """Whether to stay with a port that is slow. Only checks give time, so that is safe."""
        if not self._selector.has_alternatives:
            # It may be overloaded, and a new PUT from each of its clients would keep it so.
            return silences < MOST_SILENCES
        return not self._key and clock() < self.deadline  # This tenure cannot move.

    def _pause(self) -> float:
        if self._latest is None:
            return self._hang / 4
        return self.ttl / (32 if self._is_short() else 8)

    def _renew(self, sent: float, answer: dict[str, Any]) -> None:
        if _count(answer, "token") == self.token:
            # An answer that was long on its way takes nothing back that an earlier one promised.
            self.deadline = max(self.deadline, sent + _seconds(answer, "valid_ms"))
            if isinstance(key := answer.get("resume"), str):
                self._key = key
            self._changed()


async def _abilities(port: Port) -> list[Any]:
    try:
        can = (await port.call("GET", "/v1")).get("can")
    except Refused as refused:
        if refused.status != 404:
            raise
        return []
    return can if isinstance(can, list) else []


def _process() -> dict[str, object]:
    """This process, as the kernel can confirm it. Nothing where there is no /proc."""
    try:
        with open("/proc/self/stat", "rb") as file:
            started = int(file.read().rpartition(b")")[2].split()[19])
        with open("/proc/sys/kernel/random/boot_id", "rb") as file:
            host = f"{file.read().decode().strip()}.{os.readlink('/proc/self/ns/pid')}"
    except (OSError, ValueError, IndexError):
        return {}
    return {"pid": os.getpid(), "pid_started": started, "pid_host": host}


def _count(fields: dict[str, Any], name: str) -> int | None:
    found = fields.get(name)
    return found if type(found) is int and 0 <= found < 1 << 64 else None


def _seconds(fields: dict[str, Any], name: str) -> float:
    return (_count(fields, name) or 0) / 1000
