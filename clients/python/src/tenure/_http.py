"""A minimal HTTP/1.1 client. It runs on the I/O thread and ignores proxy settings."""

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
from ._errors import Error, Refused, TlsError, Unavailable
from ._io_thread import new_socket

MAX_LINE_LEN = 1 << 20
MAX_BODY_LEN = 8 << 20
MAX_HEADERS = 100
# Connections per port, shared by the checks of all campaigns in a process.
POOL_SIZE = 4
WRITE_POOL_SIZE = 16
IDLE_TIMEOUT = 30
# Seconds that a DNS lookup may take before the last addresses serve instead.
SLOW_LOOKUP = 0.25


@dataclass(frozen=True)
class HttpPort:
    """The address and credentials of a port. Equal instances share a connection pool."""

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

    async def call(self, method: str, path: str) -> dict[str, Any]:
        """Sends a short, idempotent request on a pooled connection."""
        pool = _pool(self)
        # Releases and reports wait for the store, and no check may queue behind them.
        is_write = "resume=" in path or "/runs?" in path
        async with pool.write_permits if is_write else pool.permits:
            while True:
                reused = bool(pool.idle)
                connection = pool.take() if reused else Connection(self)
                try:
                    await connection.request(method, path)
                    return await connection.json()
                except Unavailable:
                    if not reused:  # The port may have closed an idle connection: retry.
                        raise
                finally:
                    pool.release(connection)


class Pool:
    """Idle connections and the pending DNS lookup of one port."""

    def __init__(self) -> None:
        self.permits = asyncio.Semaphore(POOL_SIZE)
        self.write_permits = asyncio.Semaphore(WRITE_POOL_SIZE)
        self.idle: dict[Connection, asyncio.TimerHandle] = {}
        self.lookup: concurrent.futures.Future[Any] | None = None
        self.last_addresses: Any = None

    def take(self) -> Connection:
        connection, timer = self.idle.popitem()
        timer.cancel()
        return connection

    def release(self, connection: Connection) -> None:
        if connection.reusable:
            loop = asyncio.get_running_loop()
            self.idle[connection] = loop.call_later(IDLE_TIMEOUT, self._drop, connection)
        else:
            connection.close()

    def _drop(self, connection: Connection) -> None:
        del self.idle[connection]
        connection.close()

    async def addresses(self, host: str, number: int) -> Any:
        """Resolves a name in a thread: asyncio's executor is gone once the main thread ends."""
        with contextlib.suppress(socket.gaierror):
            return socket.getaddrinfo(host, number, 0, socket.SOCK_STREAM, 0, socket.AI_NUMERICHOST)
        max_wait = 0.0
        if self.lookup is None or self.lookup.done():
            max_wait = SLOW_LOOKUP
            lookup = self.lookup = concurrent.futures.Future()
            lookup.set_running_or_notify_cancel()  # No single waiter can cancel it.

            def resolve() -> None:
                try:
                    self.last_addresses = socket.getaddrinfo(host, number, 0, socket.SOCK_STREAM)
                    lookup.set_result(self.last_addresses)
                except OSError as error:
                    lookup.set_exception(error)

            try:
                threading.Thread(target=resolve, name="tenure-lookup", daemon=True).start()
            except RuntimeError:  # The interpreter is exiting.
                resolve()
        result = asyncio.wrap_future(self.lookup)
        if not self.last_addresses:
            return await result
        # Retrieve the error, which asyncio would log otherwise.
        result.add_done_callback(asyncio.Future.exception)
        await asyncio.wait([result], timeout=max_wait)
        return self.last_addresses


# Keyed by event loop too: a forked child has its own I/O thread.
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
        self._chunked = self._keep_alive = False
        self._remaining: int | None = None

    def close(self) -> None:
        if self._writer:
            self._writer.transport.abort()

    async def request(self, method: str, path: str, last_event: str = "") -> None:
        """Sends a request and reads the response headers. Raises for any status but 200."""
        self.reusable = False
        with self._translate_errors():
            try:
                self._token = self._port.credentials.access_token()
            except Unavailable:
                if not self._writer:  # Otherwise the file is being replaced.
                    raise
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
            status = await self._read_head()
            while status < 200:
                status = await self._read_head()
            if status != 200:
                raise _parse_error(self._port, status, await self._read_body())

    async def json(self) -> dict[str, Any]:
        with self._translate_errors():
            body = await self._read_body()
        return parse_json(body, self._port)

    async def line(self) -> bytes:
        """The next complete line of a streaming response."""
        with self._translate_errors():
            while (end := self._buffer.find(b"\n")) < 0:
                if len(self._buffer) > MAX_LINE_LEN:
                    raise ValueError
                chunk = await self._read_chunk()
                if not chunk:
                    raise EOFError
                self._buffer += chunk
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line.rstrip(b"\r")

    async def _open(self) -> asyncio.StreamWriter:
        port = self._port
        context = port.credentials.context() if port.secure else None
        failure = OSError("its name has no address")
        for family, _, _, _, address in await _pool(port).addresses(port.host, port.number):
            try:
                sock = await _connect(family, address)
            except OSError as error:
                failure = error
                continue
            self._reader, self._writer = await asyncio.open_connection(
                sock=sock, ssl=context, server_hostname=port.host if context else None
            )
            return self._writer
        raise failure

    async def _read_head(self) -> int:
        version, status, *_ = (await self._reader.readuntil()).split()
        if not version.startswith(b"HTTP/1."):
            raise ValueError
        headers = {}
        for _ in range(MAX_HEADERS):
            name, colon, value = (await self._reader.readuntil()).lower().partition(b":")
            if not colon:
                break
            headers[name] = value.strip()
        else:
            raise ValueError
        self._chunked = b"chunked" in headers.get(b"transfer-encoding", b"")
        length = b"0" if self._chunked else headers.get(b"content-length")
        self._remaining = None if length is None else int(length)
        self._keep_alive = version == b"HTTP/1.1" and headers.get(b"connection") != b"close"
        return int(status)

    async def _read_chunk(self) -> bytes:
        """The next part of the body; empty at its end."""
        if self._remaining is None:
            return await self._reader.read(1 << 16)
        if self._chunked and self._remaining == 0:
            size = (await self._reader.readuntil()).strip() or await self._reader.readuntil()
            self._remaining = int(size.partition(b";")[0], 16)
            if self._remaining == 0 and (await self._reader.readuntil()).strip():
                self._keep_alive = False  # Trailers follow.
        if self._remaining < 0:
            raise ValueError
        if self._remaining == 0:
            self.reusable = self._keep_alive
            return b""
        chunk = await self._reader.read(min(self._remaining, 1 << 16))
        if not chunk:
            raise EOFError
        self._remaining -= len(chunk)
        return chunk

    async def _read_body(self) -> bytes:
        body = bytearray()
        while chunk := await self._read_chunk():
            body += chunk
            if len(body) > MAX_BODY_LEN:
                raise ValueError
        return bytes(body)

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except ssl.SSLError as error:
            raise _tls_error(self._port, error) from None
        except ConnectionRefusedError:
            raise Unavailable(f"{self._port} refused the connection") from None
        except OSError as error:
            raise Unavailable(f"{self._port}: {str(error) or 'connection lost'}") from None
        except EOFError:
            raise Unavailable(f"{self._port} closed the connection") from None
        except (ValueError, asyncio.LimitOverrunError):
            raise Unavailable(f"the response of {self._port} is not HTTP, or is too long") from None


async def _connect(family: int, address: Any) -> socket.socket:
    sock = new_socket(family)
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(sock, address)
    except BaseException:
        # The loop unregisters the descriptor in its next iteration; do not free it before that.
        asyncio.get_running_loop().call_soon(sock.close)
        raise
    return sock


def parse_json(text: bytes, port: object) -> dict[str, Any]:
    """The JSON object that a port sent."""
    with contextlib.suppress(ValueError, RecursionError):
        if isinstance(found := json.loads(text), dict):
            return found
    raise Unavailable(f"the response of {port} is not a JSON object: is it a Tenure HTTP port?")


def _parse_error(port: HttpPort, status: int, body: bytes) -> Refused:
    transient = status >= 500 or status in (408, 429)
    try:
        problem = parse_json(body, port)
        message = f"{port}: {problem['title']}: {problem['detail']}; {problem['next']}"
        code = str(problem["code"])
    except (Unavailable, KeyError):
        message = f"{port} returned {status} without a Tenure error; check the URL and any proxy"
        return Refused(message, "other", transient, status)
    if status == 401:
        message += " (this package reads the token from the file that TENURE_HTTP_TOKEN_FILE names)"
    # 501 means that the store never supports this request.
    retryable = problem.get("retryable") is True or (transient and status != 501)
    refused = Refused(message, code, retryable, status)
    refused.slot = problem.get("slot")
    return refused


def _tls_error(port: HttpPort, error: ssl.SSLError) -> Error:
    reason = getattr(error, "reason", None) or ""
    if isinstance(error, ssl.SSLCertVerificationError):
        return TlsError(
            f"the certificate of {port} cannot be trusted: {error.verify_message}; name the file "
            "of its CA in TENURE_HTTP_CA, and use a host name that the certificate has"
        )
    if "ALERT" in reason and any(word in reason for word in ("CERTIFICATE", "_CA", "DECRYPT")):
        return TlsError(
            f"{port} rejects the client certificate ({reason}); set one signed by the port's CA in "
            "TENURE_HTTP_CERT and TENURE_HTTP_KEY"
        )
    if reason == "WRONG_VERSION_NUMBER":
        return TlsError(f"{port} does not use TLS; use http://, or start it with --http-certs")
    return Unavailable(f"{port}: {error}")
