"""The list of ports, and the order in which they are tried."""

from __future__ import annotations

import asyncio
import os
import random
import re
import socket
from collections.abc import Sequence
from typing import Any, Protocol
from urllib.parse import quote, urlencode, urlsplit

from ._credentials import Credentials
from ._errors import Error, Refused, Unavailable, is_access_error, is_retryable, main_cause
from ._http import HttpPort
from ._io_thread import log
from ._memory import process_port

File = str | os.PathLike[str] | None
DEFAULT_ADDRESS = "127.0.0.1:7480"


class Stream(Protocol):
    """A request on a dedicated connection."""

    async def request(self, method: str, path: str, last_event: str = "") -> None: ...
    async def json(self) -> dict[str, Any]: ...
    async def line(self) -> bytes: ...
    def close(self) -> None: ...


class Port(Protocol):
    """Implemented by `HttpPort` and by the test double."""

    def connection(self) -> Stream: ...
    async def call(self, method: str, path: str) -> dict[str, Any]: ...


class Ports:
    """The HTTP ports of one cluster, and the credentials for them.

    Omitted arguments come from TENURE_HTTP, TENURE_HTTP_TOKEN_FILE, TENURE_HTTP_CA,
    TENURE_HTTP_CERT and TENURE_HTTP_KEY. The URL mem:// elects inside this process.
    """

    def __init__(
        self,
        urls: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        token_file: File = None,
        ca: File = None,
        cert: File = None,
        key: File = None,
    ) -> None:
        def file(given: File, name: str) -> str | None:
            path = given or os.environ.get(f"TENURE_HTTP_{name}")
            return os.path.abspath(path) if path else None

        if urls is None:
            urls = os.environ.get("TENURE_HTTP", "").strip() or DEFAULT_ADDRESS
        text = urls if isinstance(urls, str) else " ".join(urls)
        if _is_memory(text):
            self._ports: Sequence[Port] = [process_port]
            return
        files = file(token_file, "TOKEN_FILE"), file(ca, "CA"), file(cert, "CERT"), file(key, "KEY")
        credentials = Credentials(token, *files)
        ports = [_port(url, credentials) for url in _split(text)]
        try:
            credentials.access_token()
            if any(port.secure for port in ports):
                credentials.context()
        except Unavailable as error:
            raise Error(str(error)) from None
        self._ports = ports

    def __repr__(self) -> str:
        return f"<tenure.Ports {', '.join(map(str, self._ports))}>"


At = str | Sequence[str] | Ports | None
# Test doubles and local nodes whose `with` block is open. The last one replaces TENURE_HTTP.
defaults: list[Ports] = []


def resolve_ports(at: At) -> Ports:
    if isinstance(at, Ports):
        return at
    return defaults[-1] if at is None and defaults else Ports(at)


def _is_memory(text: str) -> bool:
    urls = text.lower().replace(",", " ").split()
    found = any(url.startswith("mem://") for url in urls)
    if found and len(urls) > 1:
        raise Error("mem:// cannot be combined with other addresses; name it alone, or remove it")
    return found


def _split(text: str) -> list[str]:
    # This comes first, because a store's URL often has a user or a query.
    if store := re.match(r"(?i)\s*(?!https?:|tenure)([a-z][a-z\d+.-]*://)", text):
        raise Error(
            f"{store[1]} names a store, not an HTTP port; run `tenure agent --url` with that URL, "
            "and name the agent's --http address here"
        )
    if "@" in text:
        raise Error(
            "a port URL contains user:password@, which would appear in logs; "
            "put the token into a file and name that in TENURE_HTTP_TOKEN_FILE"
        )
    found = text.replace(",", " ").split()
    if not found:
        raise Error(f"the list of ports is empty; name one, such as {DEFAULT_ADDRESS}")
    return found


def _port(url: str, credentials: Credentials) -> HttpPort:
    example = f"name the --http address of a node or of `tenure agent`, such as {DEFAULT_ADDRESS}"
    if re.search("[?#]", url):
        raise Error(f"a port URL contains ? or #; {example}")
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        if parts.scheme not in ("http", "https"):
            raise Error(f"{parts.scheme}:// names a store, not an HTTP port; {example}")
        secure = parts.scheme == "https"
        host = (parts.hostname or "").encode("idna").decode()
        number = parts.port or (443 if secure else 80)
        if not host:
            raise ValueError("it has no host")
    except ValueError as error:
        raise Error(f"{url} is not a valid URL: {error}; {example}") from None
    return HttpPort(secure, host, number, quote(parts.path.rstrip("/"), "/%"), credentials)


def candidate_path(election: str, id: str | None) -> str:
    name = id or f"{socket.gethostname()}-{os.getpid()}"
    return f"{election_path(election)}/candidates/{quote(name, safe='')}"


def query_string(query: dict[str, Any]) -> str:
    given = {name: value for name, value in query.items() if value is not None}
    return f"?{urlencode(given, quote_via=quote)}" if given else ""


def election_path(election: str) -> str:
    return f"/v1/elections/{quote(election, safe='')}"


# Ongoing outages that were logged, so that a hundred campaigns log an outage only once.
_logged_outages: set[tuple[int, str]] = set()


# By list of ports: the index of the one that last responded to a single attempt.
_last_good: dict[str, int] = {}


class PortSelector:
    """Tries the ports in round-robin order, and logs outages."""

    def __init__(self, ports: Ports, sticky: bool = False) -> None:
        self._ports = ports._ports
        self._failures = 0
        self._name = ", ".join(map(str, self._ports))
        self._sticky = sticky
        self._index = _last_good.get(self._name, 0) if sticky else 0
        self._refusal = ""
        self._has_connected = False
        self._rejecting: set[int] = set()
        # By index: each port's latest error since the last success, oldest first.
        self._errors: dict[int, Error] = {}
        self._warnings: set[str] = set()

    @property
    def port(self) -> Port:
        return self._ports[self._index]

    @property
    def count(self) -> int:
        return len(self._ports)

    @property
    def has_alternatives(self) -> bool:
        return len(self._ports) > 1

    @property
    def exhausted(self) -> bool:
        """Whether every port has failed since the last success. The first failure may only be a
        closed connection, so it does not count."""
        return self._failures > len(self._ports)

    @property
    def in_first_round(self) -> bool:
        return self._failures < len(self._ports)

    @property
    def tried_enough(self) -> bool:
        """Whether a single attempt may give up. One address may be a balancer for several ports."""
        return self._failures + 1 >= max(3, len(self._ports))

    def from_next(self) -> list[Port]:
        """All ports, with the current one last."""
        return [*self._ports[self._index + 1 :], *self._ports[: self._index + 1]]

    def may_retry(self, error: Error) -> bool:
        """An access error is final only if every port gives one, and none has worked before."""
        if not is_access_error(error):
            return is_retryable(error)
        self._rejecting.add(self._index)
        if not self._has_connected and len(self._rejecting) == len(self._ports):
            return False
        self.warn_once(str(error), f"{error}. Trying the next port")
        return True

    def cause(self, error: Error) -> Error:
        """The error to report when the current port has failed with `error`."""
        others = [other for index, other in self._errors.items() if index != self._index]
        return main_cause([*others, error])

    def last_cause(self) -> Error | None:
        """The error to report while a request is still pending. Safe in any thread."""
        errors = list(self._errors.copy().values())
        return main_cause(errors) if errors else None

    def warn_once(self, topic: str, message: str) -> None:
        if topic not in self._warnings:
            self._warnings.add(topic)
            log.warning("%s", message)

    def rewind(self) -> None:
        """Returns to the first port, which should be the one on this host."""
        self._index = 0

    def succeeded(self) -> None:
        self._has_connected = True
        self._failures = 0
        self._errors.clear()
        self._refusal = ""
        if self._sticky and self.has_alternatives:
            _last_good[self._name] = self._index
        if (os.getpid(), self._name) in _logged_outages:
            _logged_outages.remove((os.getpid(), self._name))
            log.warning("Tenure is reachable again at %s", self.port)

    async def failed(self, error: Error, expected: bool = False) -> None:
        """Moves to the next port, with a random delay after each round."""
        cause = self.cause(error)
        self._errors.pop(self._index, None)
        self._errors[self._index] = error
        self._failures += 1
        self._index = (self._index + 1) % len(self._ports)
        if isinstance(cause, Refused) and not cause.retryable and not is_access_error(cause):
            if cause is error and self._refusal != cause.code and not expected:
                self._refusal = cause.code
                log.warning("%s. Retrying", error)
        elif self.exhausted and (os.getpid(), self._name) not in _logged_outages:
            _logged_outages.add((os.getpid(), self._name))
            if isinstance(cause, Refused):  # The port has named the cause, and given its advice.
                log.warning("%s. Retrying", cause)
            else:
                advice = "start `tenure agent` or `tenure node --http`, or correct TENURE_HTTP"
                log.warning("no Tenure port is reachable: %s. Retrying; %s", error, advice)
        if self._index == 0:
            # Not the module's generator: applications seed that.
            await asyncio.sleep(random.SystemRandom().uniform(0.05, 0.4))
