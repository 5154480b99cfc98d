"""Leads and observes elections of Tenure over HTTP. Python 3.15 or later, no dependencies.

    with tenure.campaign("http://127.0.0.1:7480", "billing", "worker-1") as campaign:
        for leadership in campaign:             # waits for each tenure
            while leadership.check():           # by this machine's clock, without a request
                write(token=leadership.token)   # let the resource refuse lower tokens

A body that ends while it leads has done its work: the next one leads at once. After a loss, a hand-over or a
broken connection it contends again. `campaign.close()` makes `check` false; the next one leads when the body
has ended. A forked child never leads by its parent's campaign.
"""

from __future__ import annotations

import http.client
import json
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Any
from urllib.parse import quote, urlencode, urlsplit


def clock() -> float:
    """Seconds that go on while the machine sleeps; those of `time.monotonic` do not everywhere."""
    kind = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    return time.monotonic() if kind is None else time.clock_gettime(kind)


class Refused(Exception):
    """The server said no: what happened, why, and what to do next."""

    def __init__(self, problem: dict[str, Any]) -> None:
        super().__init__(f"{problem['title']}: {problem['detail']}. {problem['next']}")
        self.code: str = problem["code"]
        self.retryable: bool = problem["retryable"]
        # An id is free again when its former lease is over.
        self.passes = self.retryable or self.code == "duplicate"


def problem(response: http.client.HTTPResponse) -> dict[str, Any]:
    """What went wrong, also when something on the way says so, which has words of its own."""
    other = {"title": f"{response.status} {response.reason}", "detail": "the response is not from Tenure", "next": "Check the URL and any proxy", "code": "other", "retryable": response.status >= 500}
    try:
        return {**other, **json.loads(response.read())}
    except (ValueError, TypeError):
        return other


class Server:
    """Where to ask, and with which token."""

    def __init__(self, url: str, token: str | None = None) -> None:
        parts = urlsplit(url if "//" in url else f"http://{url}")
        secure = parts.scheme == "https"
        self.connect = http.client.HTTPSConnection if secure else http.client.HTTPConnection
        self.authority = parts.netloc
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}

    def request(self, method: str, path: str, timeout: float | None, **headers: str) -> http.client.HTTPResponse:
        connection = self.connect(self.authority, timeout=timeout)
        body = "{}" if method == "POST" else None
        kind = {"Content-Type": "application/json"} if body else {}
        connection.request(method, path, body, {**self.headers, **kind, **headers})
        response: http.client.HTTPResponse = connection.getresponse()
        if response.status != 200:
            raise Refused(problem(response))
        return response


class Leadership:
    """One tenure. Ask `check` before each effect."""

    def __init__(self, token: int) -> None:
        self.token = token
        self.until = 0.0
        self.is_over = False
        self.asked_to_hand_over = threading.Event()
        self._pid = os.getpid()

    def check(self) -> bool:
        """Whether this process may still act: compares two numbers. What is over stays over."""
        if clock() >= self.until or self.asked_to_hand_over.is_set() or os.getpid() != self._pid:
            self.is_over = True
        return not self.is_over


class Contest:
    """Contends for as long as one connection lives."""

    def __init__(self, server: Server, path: str, options: dict[str, Any]) -> None:
        self._server, self._path = server, path
        # A check that fails to come for a ttl ends the tenure: a process that hangs does not lead on.
        query = urlencode({**options, "checks": "true"})
        self._ttl = options["ttl_ms"] / 1000
        # The server is silent for 15 s at most, or until a lease is over.
        self._lines = server.request("PUT", f"{path}?{query}", 30 + self._ttl)
        self._changed = threading.Condition()
        self._current: Leadership | None = None
        self._open = True
        for work in (self._listen, self._check):
            threading.Thread(target=work, daemon=True).start()

    def _listen(self) -> None:
        try:
            for line in self._lines:
                event = json.loads(line)
                with self._changed:
                    if event["event"] == "elected":
                        self._current = Leadership(event["token"])
                    elif event["event"] == "lost" and self._current:
                        self._current.until, self._current = 0.0, None
                    elif event["event"] == "hand_over" and self._current:
                        self._current.asked_to_hand_over.set()
                    self._changed.notify_all()
        except (OSError, ValueError, http.client.HTTPException):
            pass  # The connection broke: what was told last counts until its end.
        with self._changed:
            self._open = False
            self._changed.notify_all()

    def _check(self) -> None:
        """Counts from before each request, so that no delay makes it believe too long."""
        responded = clock()
        while self._open:
            current, sent = self._current, clock()
            try:
                # The next one still comes within the ttl when this one gets no response.
                response = json.load(self._server.request("POST", f"{self._path}/check", self._ttl / 2))
                responded = clock()
                with self._changed:
                    if self._open and current and self._current is current and response["token"] == current.token:
                        if current.is_over and not current.asked_to_hand_over.is_set():
                            # It was checked late, and lasts: the work may begin anew.
                            self._current = current = Leadership(current.token)
                        # A response that was long on its way takes nothing back that an earlier one promised.
                        current.until = max(current.until, sent + response["valid_ms"] / 1000)
                        self._changed.notify_all()
            except (OSError, ValueError, http.client.HTTPException, Refused):
                pass  # The next one may get through; until then the deadline stays.
            with self._changed:
                # A machine that vanishes closes no connection.
                self._open = self._open and clock() - responded < 2 * self._ttl
                self._changed.notify_all()
                # A tenure that has just begun is checked at once. After a silence of the store, little of the lease
                # may be left to hear that it was renewed.
                is_short = current is not None and current.until - clock() < self._ttl / 2
                pause = self._ttl / (32 if is_short else 8)
                self._changed.wait_for(lambda: self._current is not current or not self._open, pause)

    def _leads(self) -> Leadership | None:
        """The tenure, once the server has said until when."""
        current = self._current
        return current if current and not current.is_over and clock() < current.until else None

    def __iter__(self) -> Iterator[Leadership]:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: not self._open or self._leads() is not None)
                current = self._leads()
            if not current:
                return
            yield current

    def stop_checks(self) -> None:
        """Checks no more, so that the lease runs out."""
        self._open = False

    def close(self) -> None:
        """Says that the work has stopped, and leaves."""
        with self._changed:
            self._open, current = False, self._current
            if current:
                current.is_over = True  # Before it is said: then another one may lead.
            self._changed.notify_all()
        query = f"?token={current.token}" if current else ""
        try:
            self._server.request("DELETE", self._path + query, self._ttl).read()
        except (OSError, http.client.HTTPException, Refused):
            pass  # Then the lease runs out.


class Campaign:
    """Contends for as long as it is open."""

    def __init__(self, begin: Callable[[], Contest]) -> None:
        self._begin, self._pid = begin, os.getpid()
        self._closed = threading.Event()
        self._contest: Contest | None = None
        # While the body of the loop runs: its thread, its leadership, and what says that it has ended.
        self._body: tuple[int, Leadership, threading.Event] | None = None
        self._in_with = False
        try:
            self._contest = begin()
        except (ConnectionRefusedError, Refused) as error:
            if isinstance(error, Refused) and not error.passes:
                raise
            logging.getLogger("tenure").warning("cannot join the election yet, retrying: %s", error)

    def __iter__(self) -> Iterator[Leadership]:
        while os.getpid() == self._pid and not self._closed.is_set():
            for leadership in self._contest or ():
                ended = threading.Event()
                try:
                    self._body = (threading.get_ident(), leadership, ended)
                    if not self._closed.is_set():
                        yield leadership
                finally:
                    self._body = None
                    if os.getpid() == self._pid:
                        if self._closed.is_set():
                            self._leave()
                        ended.set()
                if leadership.check() or self._closed.is_set() or os.getpid() != self._pid:
                    return  # If the work has stopped by itself, `close` says so.
                if leadership.asked_to_hand_over.is_set():
                    break
            self._leave()
            self._begin_again()

    def _leave(self) -> None:
        contest, self._contest = self._contest, None
        if contest:
            contest.close()

    def _begin_again(self) -> None:
        while not self._closed.wait(0.5):
            try:
                self._contest = self._begin()
                break
            except (OSError, http.client.HTTPException):
                pass
            except Refused as refused:
                if not refused.passes:
                    raise
        if self._closed.is_set():
            self._leave()

    def close(self) -> None:
        """Leaves; if the body runs, tells it to stop and leaves after it. Another thread waits 5 s for that."""
        if os.getpid() != self._pid:
            return
        self._closed.set()
        body, contest = self._body, self._contest
        if body is None:
            return self._leave()
        thread, leadership, ended = body
        leadership.asked_to_hand_over.set()
        if thread != threading.get_ident():
            ended.wait(5)
        if contest and not self._in_with:
            contest.stop_checks()  # Who holds the iterator may never come back to it.

    def __enter__(self) -> Campaign:
        self._in_with = True
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        body, self._in_with = self._body, False
        if body and body[0] == threading.get_ident():
            self._body = None  # This thread has left the loop, even if its iterator lives on.
        self.close()


def campaign(url: str, election: str, id: str, *, token: str | None = None, ttl_ms: int = 4800, **options: Any) -> Campaign:
    """Contends; `value`, `priority` and `rank` as in `tenure campaign`."""
    path = f"/v1/elections/{quote(election, safe='')}/candidates/{quote(id, safe='')}"
    given = {name: value for name, value in options.items() if value is not None}
    return Campaign(lambda: Contest(Server(url, token), path, {"ttl_ms": ttl_ms, **given}))


def observe(url: str, election: str, *, token: str | None = None) -> Iterator[dict[str, Any]]:
    """What happens to an election, beginning with how it stands. Goes on over broken connections."""
    path, last = f"/v1/elections/{quote(election, safe='')}/events", ""
    while True:
        try:
            headers = {"Last-Event-ID": last} if last else {}
            number, data = last, ""
            for line in Server(url, token).request("GET", path, 30, **headers):
                name, _, value = line.decode().rstrip("\n").partition(": ")
                if name == "id":
                    number = value
                elif name == "data":
                    data = value
                elif not name:  # An event ends with an empty line. What was cut off comes again.
                    complete, last, data = data, number, ""
                    if complete:
                        yield json.loads(complete)
        except (OSError, http.client.HTTPException):
            pass
        except Refused as refused:
            if not refused.retryable:
                raise
        time.sleep(0.5)
