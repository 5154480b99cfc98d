"""As much of HTTP/1.1 as a port speaks. It runs on the engine, and uses no proxy."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import json
import socket
import ssl
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from ._credentials import Credentials
from ._engine import new_socket
from ._errors import Error, Refused, Unavailable

LONGEST_LINE = 1 << 20
LONGEST_BODY = 8 << 20
MOST_HEADERS = 100
# The checks of all campaigns of a process share so many connections to a port.
SHARED = 4
IDLE_SECONDS = 30


@dataclass(frozen=True)
class HttpPort:
    """One port. Equal ones share their connections."""

    secure: bool
    host: str
    number: int
    prefix: str
    credentials: Credentials = field(repr=False)

    @property
    def authority(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.number}"

    def __str__(self) -> str:
        return f"{'https' if self.secure else 'http'}://{self.authority}{self.prefix}"

    def connection(self) -> Connection:
        return Connection(self)

    async def ask(self, method: str, path: str) -> dict[str, Any]:
        """A short request, which may be sent twice, on a shared connection."""
        pool = _pool(self)
        async with pool.places:
            while True:
                reused = bool(pool.idle)
                connection = pool.take() if reused else Connection(self)
                try:
                    await connection.request(method, path)
                    return await connection.json()
                except Unavailable:
                    if not reused:  # Else the port may merely have closed what was idle.
                        raise
                finally:
                    pool.give(connection)


class Pool:
    """What the users of one port share."""

    def __init__(self) -> None:
        self.places = asyncio.Semaphore(SHARED)
        self.idle: dict[Connection, asyncio.TimerHandle] = {}
        self.lookup: concurrent.futures.Future[Any] | None = None

    def take(self) -> Connection:
        connection, timer = self.idle.popitem()
        timer.cancel()
        return connection

    def give(self, connection: Connection) -> None:
        if connection.reusable:
            loop = asyncio.get_running_loop()
            self.idle[connection] = loop.call_later(IDLE_SECONDS, self._drop, connection)
        else:
            connection.close()

    def _drop(self, connection: Connection) -> None:
        del self.idle[connection]
        connection.close()

    async def addresses(self, host: str, number: int) -> Any:
        """Looks a name up in a thread: asyncio's executor is gone once the main thread ends."""
        with contextlib.suppress(socket.gaierror):
            return socket.getaddrinfo(host, number, 0, socket.SOCK_STREAM, 0, socket.AI_NUMERICHOST)
        if self.lookup is None or self.lookup.done():
            lookup = self.lookup = concurrent.futures.Future()
            lookup.set_running_or_notify_cancel()  # No single waiter can cancel it.

            def look() -> None:
                try:
                    lookup.set_result(socket.getaddrinfo(host, number, 0, socket.SOCK_STREAM))
                except OSError as error:
                    lookup.set_exception(error)

            try:
                threading.Thread(target=look, name="tenure-lookup", daemon=True).start()
            except RuntimeError:  # The interpreter exits.
                look()
        return await asyncio.wrap_future(self.lookup)


# By event loop too: a child has an engine of its own.
_pools: dict[tuple[asyncio.AbstractEventLoop, HttpPort], Pool] = {}


def _pool(port: HttpPort) -> Pool:
    key = (asyncio.get_running_loop(), port)
    if key not in _pools:
        _pools[key] = Pool()
    return _pools[key]


class Connection:
    """One connection, opened by its first request."""

    def __init__(self, port: HttpPort) -> None:
        self.reusable = False
        self._port = port
        self._writer: asyncio.StreamWriter | None = None
        self._reader: asyncio.StreamReader
        self._token: str | None = None
        self._buffer = bytearray()
        self._chunked = self._keeps = False
        self._left: int | None = None

    def close(self) -> None:
        if self._writer:
            self._writer.transport.abort()

    async def request(self, method: str, path: str, last_event: str = "") -> None:
        """Sends a request and reads the head of the answer. Any status but 200 is raised."""
        self.reusable = False
        with self._explained():
            writer = self._writer or await self._open()
            body = "{}" if method == "POST" else ""
            head = [f"{method} {self._port.prefix}{path} HTTP/1.1", f"Host: {self._port.authority}"]
            if method != "GET":
                head += ["Content-Type: application/json", f"Content-Length: {len(body)}"]
            if self._token:
                head.append(f"Authorization: Bearer {self._token}")
            if last_event:
                head.append(f"Last-Event-ID: {last_event}")
            writer.write("\r\n".join([*head, "", body]).encode())
            status = await self._head()
            while status < 200:
                status = await self._head()
            if status != 200:
                body_read = await self._body()
                # The next connection reads the token file anew.
                self.reusable = self.reusable and status != 401
                raise _refusal(self._port, status, body_read)

    async def json(self) -> dict[str, Any]:
        with self._explained():
            body = await self._body()
        return parsed(body, self._port)

    async def line(self) -> bytes:
        """The next whole line of an answer that is meant to go on."""
        with self._explained():
            while (end := self._buffer.find(b"\n")) < 0:
                if len(self._buffer) > LONGEST_LINE:
                    raise ValueError
                piece = await self._piece()
                if not piece:
                    raise EOFError
                self._buffer += piece
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line.rstrip(b"\r")

    async def _open(self) -> asyncio.StreamWriter:
        port = self._port
        self._token = port.credentials.bearer()
        context = port.credentials.context() if port.secure else None
        failure = OSError("its name has no address")
        for family, _, _, _, address in await _pool(port).addresses(port.host, port.number):
            try:
                plain = await _connected(family, address)
            except OSError as error:
                failure = error
                continue
            self._reader, self._writer = await asyncio.open_connection(
                sock=plain, ssl=context, server_hostname=port.host if context else None
            )
            return self._writer
        raise failure

    async def _head(self) -> int:
        version, status, *_ = (await self._reader.readuntil()).split()
        if not version.startswith(b"HTTP/1."):
            raise ValueError
        headers = {}
        for _ in range(MOST_HEADERS):
            name, colon, value = (await self._reader.readuntil()).lower().partition(b":")
            if not colon:
                break
            headers[name] = value.strip()
        else:
            raise ValueError
        self._chunked = b"chunked" in headers.get(b"transfer-encoding", b"")
        length = b"0" if self._chunked else headers.get(b"content-length")
        self._left = None if length is None else int(length)
        self._keeps = version == b"HTTP/1.1" and headers.get(b"connection") != b"close"
        return int(status)

    async def _piece(self) -> bytes:
        """Some more of the body; nothing at its end."""
        if self._left is None:
            return await self._reader.read(1 << 16)
        if self._chunked and self._left == 0:
            size = (await self._reader.readuntil()).strip() or await self._reader.readuntil()
            self._left = int(size.partition(b";")[0], 16)
            if self._left == 0 and (await self._reader.readuntil()).strip():
                self._keeps = False  # Trailers follow.
        if self._left < 0:
            raise ValueError
        if self._left == 0:
            self.reusable = self._keeps
            return b""
        piece = await self._reader.read(min(self._left, 1 << 16))
        if not piece:
            raise EOFError
        self._left -= len(piece)
        return piece

    async def _body(self) -> bytes:
        body = bytearray()
        while piece := await self._piece():
            body += piece
            if len(body) > LONGEST_BODY:
                raise ValueError
        return bytes(body)

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except ssl.SSLError as error:
            raise _tls_failure(self._port, error) from None
        except ConnectionRefusedError:
            raise Unavailable(f"nothing listens at {self._port}") from None
        except OSError as error:
            raise Unavailable(f"{self._port}: {str(error) or 'the connection broke'}") from None
        except EOFError:
            raise Unavailable(f"{self._port} closed the connection") from None
        except (ValueError, asyncio.LimitOverrunError):
            raise Unavailable(f"the answer of {self._port} is not HTTP, or is too long") from None


async def _connected(family: int, address: Any) -> socket.socket:
    plain = new_socket(family)
    try:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(plain, address)
    except BaseException:
        # The loop forgets the socket's number in its next turn; until then no other may get it.
        asyncio.get_running_loop().call_soon(plain.close)
        raise
    return plain


def parsed(text: bytes, port: object) -> dict[str, Any]:
    """The JSON object that a port sent."""
    with contextlib.suppress(ValueError, RecursionError):
        if isinstance(found := json.loads(text), dict):
            return found
    raise Unavailable(f"the answer of {port} is no JSON object: is this an HTTP port of Tenure?")


def _refusal(port: HttpPort, status: int, body: bytes) -> Refused:
    passing = status >= 500 or status in (408, 429)
    try:
        problem = parsed(body, port)
        words = f"{port}: {problem['title']}: {problem['detail']}; {problem['next']}"
        code = str(problem["code"])
    except (Unavailable, KeyError):
        words = f"{port} answers {status}, not in Tenure's words; check the URL and any proxy"
        return Refused(words, "other", passing, status)
    if status == 401:
        words += " (this package reads the token from the file that TENURE_HTTP_TOKEN_FILE names)"
    # 501 is a store's word that it will never do this.
    retryable = problem.get("retryable") is True or (passing and status != 501)
    return Refused(words, code, retryable, status)


def _tls_failure(port: HttpPort, error: ssl.SSLError) -> Error:
    reason = getattr(error, "reason", None) or ""
    if isinstance(error, ssl.SSLCertVerificationError):
        return Error(
            f"the certificate of {port} cannot be trusted: {error.verify_message}; name the file "
            "of its CA in TENURE_HTTP_CA, and use a host name that the certificate has"
        )
    if "ALERT" in reason and any(word in reason for word in ("CERTIFICATE", "_CA", "DECRYPT")):
        return Error(
            f"{port} refuses this client's certificate ({reason}); name one of the port's CA in "
            "TENURE_HTTP_CERT and TENURE_HTTP_KEY"
        )
    if reason == "WRONG_VERSION_NUMBER":
        return Error(f"{port} does not speak TLS; use http://, or start it with --http-certs")
    return Unavailable(f"{port}: {error}")
