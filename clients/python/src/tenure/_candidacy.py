"""One attempt at one tenure: a `PUT`, the `PUT`s that resume it, its checks and its `DELETE`."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ._errors import Error, Refused, Unavailable
from ._features import get_features
from ._http import parse_json
from ._io_thread import RequestTimeout, cancel_all, log, submit, timeout_after
from ._notify import Notifier, clock
from ._ports import Port, PortSelector, Stream, candidate_path, query_string
from ._report import MAX_RETRY_WAIT, NOTHING_TO_RETRY, deliver

# How long a port waits for its store by default, and in the first round over the ports.
STORE_TIMEOUT = 5.0
SHORT_STORE_TIMEOUT = 1.5
# A port may also wait 2 s for the id to become free, and 5 s to record a slot.
PUT_TIMEOUT_SLACK = 7.0
# How long before a call's deadline a port gives up on its store, so that its error arrives in time.
RESPONSE_MARGIN = 0.15
MIN_TIMEOUT = 0.05
# How long a caller that leaves waits for the response to its PUT or check.
PENDING_REQUEST_TIMEOUT = 1.0
# How often a port sends `waits`.
KEEPALIVE_INTERVAL = 15.0
# Consecutive checks that may time out at the only port: two leases for a leader.
MAX_CHECK_TIMEOUTS = 8
# In place of a service's result: its release is recorded like the death of the process.
DIED = {"died": "true"}


@dataclass(frozen=True)
class Config:
    """The options of a campaign."""

    election: str
    id: str | None
    ttl: float
    hang: float
    value: str | None
    priority: int | None
    rank: int | None
    ends_with_process: bool
    kill_on_overrun: bool
    record: bool | None = None
    expect_every: float | None = None
    #: Whether the work is recorded as a service.
    is_service: bool = False
    #: Whether it waits for a lock without limit, and so asks for a place in the queue.
    queues: bool = False
    #: For a single attempt: when it stops waiting for its turn, by `clock`.
    wait_until: float | None = None
    #: Whether that wait is above zero.
    has_wait: bool = False
    slot: str | None = None
    #: Whether the attempt is a run of a job, whose result appears in `tenure jobs`.
    is_job: bool = False
    #: For a tick of a schedule: the seconds to the next one, or infinity after the last.
    next_run: float | None = None

    @property
    def single_attempt(self) -> bool:
        return self.wait_until is not None

    @property
    def runs_once(self) -> bool:
        """Whether this is a lock or a job."""
        return self.single_attempt or self.queues

    @property
    def is_tick(self) -> bool:
        """Whether a scheduler plug-in makes the attempt."""
        return self.next_run is not None

    def deadline(self, next_run: float | None) -> dict[str, Any]:
        """The parameters that say when the job is overdue."""
        if self.expect_every is not None or next_run == math.inf:
            return {"expect_every_ms": math.ceil((self.expect_every or 0) * 1000)}
        return {} if next_run is None else {"next_run_ms": max(0, round(next_run * 1000))}

    def job_query(self) -> dict[str, Any]:
        creates_job = self.record or self.slot is not None or self.expect_every
        return {"create_job": None if creates_job else "false", **self.deadline(self.next_run)}


class Candidacy:
    """The state of one tenure as ports report it. Runs on the I/O thread."""

    def __init__(
        self, config: Config, selector: PortSelector, changed: Callable[[], None], respond_by: float
    ) -> None:
        """The port and its store get until `respond_by`, apart from any wait for a holder."""
        self.token: int | None = None
        self.deadline = 0.0
        self.ttl = self._hang = config.ttl
        self.lost = self.hand_over = self.put_sent = self.accepted = self.has_ended = False
        self.queued_since = math.inf
        #: Why no port holds this candidate any more.
        self.failure: BaseException | None = None
        self._config = config
        self._selector = selector
        self._changed = changed
        self._respond_by = respond_by
        self._path = candidate_path(config.election, config.id)
        self._port: Port | None = None
        self._port_id: object = None
        self._features: list[Any] = []
        self._connected = self._leaving = self._check_now = False
        # Whether a request is pending whose response may promise time, and so must be read.
        self._grant_pending = self._check_pending = False
        # Whether the port may have promised time. A closed connection does not end a promise.
        self._may_have_promise = False
        self._resume_key: str | None = None
        # After a loss the port contends again, and may win a token that this candidacy never uses.
        self._latest_token: int | None = None
        # Since when ports have accepted the tenure, but no check has granted time for a body.
        self._unconfirmed_since = math.inf
        # When we last left a port that did not renew. That happens at most once per lease.
        self._moved_at = -math.inf
        self._notifier = Notifier()
        self._task = asyncio.ensure_future(self._run())

    @property
    def stop_time(self) -> float:
        return self.ttl / 5

    @property
    def is_stranded(self) -> bool:
        """Whether a port has held the tenure for a whole lease without confirming it."""
        return clock() - self._unconfirmed_since > self.ttl and clock() > self.deadline

    @property
    def is_active(self) -> bool:
        return not (self.lost or self.hand_over or self.failure or self.is_stranded)

    async def leave(self, result: dict[str, str], in_background: bool = False) -> None:
        """Releases, once no body runs or will run.

        In the background nobody waits for that, so it can outwait a slow or frozen port.
        """

        def is_settled() -> bool:
            can_resume = self._resume_key and not (self.lost or self._leaving)
            return self._connected or not (
                self._grant_pending or (can_resume and clock() < self.deadline)
            )

        # Each of these requests has a timeout of its own.
        pending_timeout = None if in_background else PENDING_REQUEST_TIMEOUT
        self._leaving = in_background
        # A pending PUT may bring a grant, and only a port that holds the tenure can release it.
        if not await self._notifier.wait_async(is_settled, pending_timeout) and self.token is None:
            submit(self.leave(result, in_background=True))
            return
        self._leaving = True
        failure = None
        try:
            if self._config.runs_once:
                # A check that the DELETE overtakes would promise time to the id's next caller.
                await self._notifier.wait_async(lambda: not self._check_pending, pending_timeout)
            if not self._connected:
                await cancel_all(self._task)
            must_delete = self._connected and self._may_have_promise
            if self._port and (must_delete or self._latest_token is not None):
                timeout = self.ttl if in_background else min(self._request_timeout, 2.0)
                with timeout_after(timeout, self._port):
                    await self._delete(self._port, result, timeout if in_background else 0.1)
                # The stream ends once the store has the release. Without that wait, our next PUT at
                # another port could find our own id still in use.
                if self._port_id:
                    await asyncio.wait([self._task], timeout=min(self._request_timeout, 5.0))
        except Error as error:
            failure = error
        finally:
            await cancel_all(self._task)
        if self._config.is_service:
            result = {}  # A retry may reach another port, which would record a job.
        has_unread_promise = self._config.runs_once and self._may_have_promise and not self.deadline
        is_held = not self.lost and (clock() < self.deadline or has_unread_promise)
        if failure and self.token is not None and (is_held or result):
            await self._retry_release(failure, self._release_query(result))

    def _release_query(self, result: dict[str, str]) -> dict[str, Any]:
        query: dict[str, Any] = {"token": self.token, **result}
        if "release" in self._features and self._resume_key:
            query.update(self._config.job_query(), resume=self._resume_key, slot=self._config.slot)
        return query

    async def _retry_release(self, failure: Error, query: dict[str, Any]) -> None:
        if "resume" not in query:  # Only the port that holds the tenure can release it.
            if isinstance(failure, Refused) and failure.code in NOTHING_TO_RETRY:
                return
            query["port"] = self._port_id
        verb = "record the result and release" if "result" in query else "release"
        action = f"{verb} {self._config.election}"
        log.warning("could not %s: %s. Retrying until its lease expires", action, failure)
        path = self._path + query_string(query)
        retries = submit(deliver(self._selector.from_next(), "DELETE", path, self.ttl, action))
        await asyncio.wait([asyncio.wrap_future(retries)], timeout=MAX_RETRY_WAIT)

    @property
    def _request_timeout(self) -> float:
        return max(self.ttl / 4, 1.0)

    async def _delete(self, port: Port, result: dict[str, str], token_timeout: float) -> None:
        token = self._latest_token
        try:
            # The resume key makes the port wait for the store, which only a single attempt needs.
            is_own = token is not None and token == self.token
            fields = self._release_query(result) if is_own and self._config.single_attempt else {}
            if is_own and self._config.is_service:
                fields = result
            await self._call(port, "DELETE", "", {"token": token, **fields})
        except Refused as refused:
            if refused.code != "token_changed":
                raise
            # Use only a token from this connection's events: another process may have the same id.
            await self._notifier.wait_async(
                lambda: self._latest_token != token or self.has_ended, token_timeout
            )
            elected = self._latest_token != token
            if self._connected and (elected or token is not None):
                query = {"token": self._latest_token if elected else None}
                await self._call(port, "DELETE", "", query)

    async def _call(
        self, port: Port, method: str, suffix: str, query: dict[str, Any]
    ) -> tuple[float, dict[str, Any]]:
        """Retries until a load balancer picks the port that holds the `PUT`.

        Returns the response, and the time just before its request was sent.
        """
        path = self._path + suffix + query_string({**query, "port": self._port_id})
        give_up = clock() + min(self.ttl / 5, 2.0)
        attempts = 0
        while True:
            sent = clock()
            try:
                return sent, await port.call(method, path)
            except Refused as refused:
                if refused.code != "wrong_port" or clock() > give_up:
                    raise
            attempts += 1
            if attempts > 2:
                await asyncio.sleep(random.SystemRandom().uniform(0, 0.02))

    async def _run(self) -> None:
        try:
            while True:
                try:
                    await self._hold(self._selector.port)
                except Error as error:
                    if isinstance(error, Refused) and error.code == "tenure_over":
                        self.lost = True
                        return
                    can_resume = self._resume_key and not (self.lost or self._leaving)
                    if not (can_resume and self._selector.may_retry(error)):
                        raise
                    await self._selector.failed(error)
        except Exception as error:
            self.failure = error
        finally:
            self.has_ended = True
            self._notifier.notify()
            self._changed()

    async def _hold(self, port: Port) -> None:
        """Holds the candidacy at one port until that fails."""
        with timeout_after(self._limited(self._request_timeout), port):
            features = await get_features(port)
        if self._resume_key and "resume" not in features:
            self.lost = clock() >= self.deadline
            raise Unavailable(f"{port} has a store that cannot resume a tenure")
        query, timeout = self._put_query(features)
        with contextlib.closing(port.connection()) as stream:
            self.put_sent = True
            self._may_have_promise |= "grant" in query
            # Left open after its caller has gone, a job's request would take a slot for nobody.
            self._grant_pending = "grant" in query and query.get("slot") is None
            sent = clock()
            try:
                with timeout_after(timeout, port):
                    await stream.request("PUT", self._path + query_string(query))
                    first = parse_json(await stream.line(), port)
            finally:
                self._grant_pending = False
                self._notifier.notify()
            if "lock" in query:
                first = await _wait_for_id(stream, port, first, KEEPALIVE_INTERVAL + timeout)
            self._port = port
            self._features = features
            self._port_id = first.get("port")
            self._connected = self.accepted = True
            self._hang = self.ttl
            self._check_now = self.token is not None
            if self._resume_key or self._config.single_attempt:
                self._unconfirmed_since = min(self._unconfirmed_since, clock())
            tasks = [
                asyncio.ensure_future(self._read_events(stream, first, sent)),
                asyncio.ensure_future(self._send_checks(port)),
            ]
            try:
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                done.pop().result()
            finally:
                self._connected = False
                await cancel_all(*tasks)

    def _limited(self, timeout: float, margin: float = 0.0) -> float:
        """Shortens a timeout so that it ends by `respond_by`. A resume has no such limit."""
        if self._resume_key:
            return timeout
        return min(timeout, max(self._respond_by - margin - clock(), MIN_TIMEOUT))

    def _put_query(self, features: list[Any]) -> tuple[dict[str, Any], float]:
        """The parameters of the `PUT`, and the timeout for its first event."""
        config = self._config
        query: dict[str, Any] = {"checks": "true", "ttl_ms": round(config.ttl * 1000)}
        query.update(value=config.value, priority=config.priority, rank=config.rank)
        if config.ends_with_process:
            query.update(_process_identity())
        first_round = self._selector.in_first_round
        store_timeout = SHORT_STORE_TIMEOUT if first_round else STORE_TIMEOUT
        timeout = STORE_TIMEOUT + PUT_TIMEOUT_SLACK
        if self._resume_key:
            # The lease is running out, so leave time for the other ports.
            query["resume"] = self._resume_key
            store_timeout = min(store_timeout, self.ttl / (5 if first_round else 2))
            timeout = store_timeout + 0.5
        elif config.wait_until is not None:
            wait = max(0.0, config.wait_until - clock())
            timeout += wait
            query.update(wait_ms=math.ceil(wait * 1000), slot=config.slot)
        elif config.queues:
            query["lock"] = "true"
        query.update(
            hang_ms=round(max(config.hang, config.ttl) * 1000),
            timeout_ms=round(self._limited(store_timeout, RESPONSE_MARGIN) * 1000),
            service="true" if config.is_service else None,
        )
        # A waiter gives up by closing its request, and an unread grant would then keep the lock.
        # A job always needs one: its slot is spent even if its first check fails.
        if config.slot is not None or not (query.get("wait_ms") or "lock" in query):
            query["grant"] = "true"
        if "resume" in features and not self._resume_key:
            query["resumable"] = "true"
        if config.is_job:
            query.update(config.job_query(), run="true")
        if config.is_tick:
            query["skip_if_taken"] = "true"
        return query, timeout

    async def _read_events(self, stream: Stream, first: dict[str, Any], put_sent: float) -> None:
        self._on_event(first)
        if first.get("event") == "contends" and "valid_ms" in first:
            self._on_event({**first, "event": "elected"})
            self._renew(put_sent, first)
            self._check_now = self._is_short()
        while True:
            if self._check_now:
                self._notifier.notify()
            self._changed()
            await asyncio.sleep(0)  # A flood of events must not starve other campaigns.
            if line := await stream.line():
                self._on_event(parse_json(line, self._port))

    def _on_event(self, line: dict[str, Any]) -> None:
        event = line.get("event")
        token = _uint(line, "token")
        is_current = self.token is not None and token in (self.token, None)
        if event == "contends":
            self._selector.succeeded()
            self.ttl = _seconds(line, "ttl_ms") or self.ttl
            self._hang = _seconds(line, "hang_ms") or self.ttl
            if self.token is None and line.get("position") is not None:
                self.queued_since = clock()
        elif event == "elected" and token is not None:
            self._check_now |= token != self._latest_token
            self._latest_token = token
            if self.token is None:
                self.token = token
            self.lost |= token != self.token
        elif event == "renewed":
            # With half a lease left, the next regular check is soon enough.
            self._check_now |= self._is_short()
        elif event == "hand_over":
            self.hand_over |= is_current
        elif event == "lost":
            self.lost |= is_current
        elif event == "refused":
            raise Refused(f"{self._port} rejects the candidate: {line.get('why')}", "banned")
        elif event == "left":
            raise Unavailable(f"{self._port} dropped the candidate")

    def _is_short(self) -> bool:
        return self.token is not None and not self.lost and self.deadline - clock() < self.ttl / 2

    async def _send_checks(self, port: Port) -> None:
        sent = clock()
        timeouts = 0
        while True:
            # Recomputed after each wait, since an event may have changed the interval.
            while not self._check_now and (left := sent + self._check_interval() - clock()) > 0:
                await self._notifier.wait_async(lambda: self._check_now, left)
            if self._leaving:
                # A check after the DELETE would reach the next caller with this id. Returning
                # would close the stream, whose end confirms the release, so wait to be cancelled.
                await asyncio.Future()
            self._check_now = False
            sent = clock()
            token = self.token
            self._check_pending = self._may_have_promise = True
            try:
                with timeout_after(self.ttl / 4, port):
                    sent, response = await self._call(port, "POST", "/check", {})
            except Error as error:
                timeouts += 1
                if isinstance(error, RequestTimeout) and self._tolerates(timeouts):
                    continue
                if isinstance(error, Refused) and error.code == "wrong_port":
                    self._selector.warn_once(error.code, str(error))
                # If the error is permanent, the next PUT gets it too.
                raise Unavailable(str(error)) from None
            finally:
                self._check_pending = False
                if self._leaving:
                    self._notifier.notify()
            timeouts = 0
            if token is not None and not self.lost:
                if response.get("leads") is True:
                    self._renew(sent, response)
                self._changed()
                self._leave_port_without_quorum(port, _seconds(response, "valid_ms"))

    def _leave_port_without_quorum(self, port: Port, valid: float) -> None:
        can_move = self._resume_key and not self._leaving and clock() - self._moved_at > self.ttl
        if can_move and valid < self.ttl / 2:
            self._moved_at = clock()
            message = f"{port} is not renewing the lease for {self._config.election}"
            log.warning("%s; resuming at the next port", message)
            raise Unavailable(message)

    def _tolerates(self, timeouts: int) -> bool:
        """Whether to stay at a slow port. That is safe: only responses extend the deadline."""
        if self._leaving:
            return True
        if not self._selector.has_alternatives:
            # It may be overloaded, and a new PUT from each of its clients would keep it so.
            return timeouts < MAX_CHECK_TIMEOUTS
        return not self._resume_key and clock() < self.deadline  # This tenure cannot move.

    def _check_interval(self) -> float:
        """A standby checks to show that it is alive, and a leader to extend its deadline."""
        if self._latest_token is None:
            return self._hang / 4
        return self.ttl / (32 if self._is_short() else 8)

    def _renew(self, sent: float, response: dict[str, Any]) -> None:
        """Counts from before the request was sent, so that no delay extends the deadline."""
        if self.token is not None and _uint(response, "token") == self.token:
            # A slow response does not take back what an earlier one granted.
            self.deadline = max(self.deadline, sent + _seconds(response, "valid_ms"))
            if self.deadline - clock() > self.stop_time:
                self._unconfirmed_since = math.inf
            if isinstance(key := response.get("resume"), str):
                self._resume_key = key


async def _wait_for_id(
    stream: Stream, port: Port, line: dict[str, Any], timeout: float
) -> dict[str, Any]:
    """Reads on from `line`, and returns `contends`.

    Until then the id belongs to another caller, whom a check or a `DELETE` would reach.
    """
    while line.get("event") != "contends":
        if line.get("event") == "refused":
            message = f"{port} could not register the candidate: {line.get('why')}"
            raise Refused(message, retryable=True, status=503)
        await asyncio.sleep(0)  # A flood of events must not starve other campaigns.
        with timeout_after(timeout, port):
            line = parse_json(await stream.line() or b"{}", port)
    return line


def _process_identity() -> dict[str, object]:
    """What the port needs to verify this process with the kernel. Empty without /proc."""
    try:
        with open("/proc/self/stat", "rb") as file:
            started = int(file.read().rpartition(b")")[2].split()[19])
        with open("/proc/sys/kernel/random/boot_id", "rb") as file:
            host = f"{file.read().decode().strip()}.{os.readlink('/proc/self/ns/pid')}"
    except (OSError, ValueError, IndexError):
        return {}
    return {"pid": os.getpid(), "pid_started": started, "pid_host": host}


def _uint(fields: dict[str, Any], name: str) -> int | None:
    value = fields.get(name)
    return value if type(value) is int and 0 <= value < 1 << 64 else None


def _seconds(fields: dict[str, Any], name: str) -> float:
    return (_uint(fields, name) or 0) / 1000
