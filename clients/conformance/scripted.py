"""A scripted port, which can also send what no real node would."""

import contextlib
import json
import select
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from fixture import PATH, Fixture

TOKEN = 2**62 + 1
"""Neither 32 bits nor a double hold it."""
PREFIX = "/behind/a/gateway"
FEATURES = [
    *("candidates", "pid", "hang_ms", "wait_ms", "slot", "grant", "port", "timeout_ms", "result"),
    *("slot_since", "jobs", "service", "crashed", "lock", "died"),
]
"""What a port lists on every store that has candidates."""
UNKNOWN = {"of_a_later_version": {"token": 1, "valid_ms": [None, '"}\n']}}


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Scripted
    query: dict[str, str]

    def handle(self) -> None:
        with contextlib.suppress(OSError):  # The worker may hang up at any time.
            super().handle()

    def route(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        parts, port = urlsplit(self.path), self.server
        self.query = dict(parse_qsl(parts.query))
        candidate = f"{PREFIX}{PATH}/candidates/a"
        routes = {
            ("GET", f"{PREFIX}/v1"): port.on_can,
            ("PUT", candidate): port.on_put,
            ("POST", f"{candidate}/check"): port.on_check,
            ("DELETE", candidate): port.on_delete,
        }
        port.requests.append((self.command, self.query))
        if serve := routes.get((self.command, parts.path)):
            serve(self)
        else:
            self.send_problem(400, "unscripted", f"{self.command} {self.path} is not in the script")

    do_GET = do_PUT = do_POST = do_DELETE = route

    def log_message(self, format: str, *args: object) -> None:
        pass

    def send(self, status: int, body: bytes, kind: str, missing: int = 0) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body) + missing))
        self.end_headers()
        self.wfile.write(body)
        self.close_connection |= missing > 0

    def send_json(self, **fields: object) -> None:
        self.send(200, json.dumps({**fields, **UNKNOWN}).encode(), "application/json")

    def send_problem(self, status: int, code: str, detail: str = "the script says so") -> None:
        fields = {"title": code, "detail": detail, "next": "see the case", "code": code}
        problem = {**fields, "status": status, "retryable": status >= 500, **UNKNOWN}
        self.send(status, json.dumps(problem).encode(), "application/problem+json")

    def grant(self, seconds: float, token: int = TOKEN, **more: object) -> None:
        ttl = round(self.server.ttl * 1000)
        self.send_json(leads=True, token=token, valid_ms=round(seconds * 1000), ttl_ms=ttl, **more)

    def deny(self) -> None:
        self.send_json(leads=False, token=None, valid_ms=0)

    def begin(self, **more: object) -> None:
        """Starts the response to a PUT."""
        self.close_connection = True
        self.send_response(200)
        self.send_header("Content-Type", "application/x-ndjson")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        self.send_event("contends", ttl_ms=round(self.server.ttl * 1000), position=0, **more)

    def chunk(self, data: bytes) -> None:
        self.wfile.write(b"%x\r\n%b\r\n" % (len(data), data))

    def send_event(self, event: str, **fields: object) -> None:
        """Sends a line in two halves."""
        line = json.dumps({"event": event, **fields, **UNKNOWN}).encode() + b"\n"
        self.chunk(line[:25])
        time.sleep(0.02)
        self.chunk(line[25:])

    def is_connected(self, seconds: float = 0.25) -> bool:
        """Waits, and returns whether the worker is still connected."""
        return not select.select([self.connection], [], [], seconds)[0]

    def elect(self, ends: Callable[[], object] = lambda: False) -> None:
        """Grants a tenure that is renewed until the worker releases or `ends` returns true."""
        released = self.server.count("DELETE")
        self.begin()
        self.send_event("of_a_later_version", token=TOKEN + 1)
        self.send_event("elected", token=TOKEN)
        self.server.has_elected = True
        while not ends() and self.is_connected():
            if self.server.count("DELETE") > released:
                self.send_event("left")
                self.chunk(b"")
                return
            self.send_event("renewed", token=TOKEN)


class Scripted(ThreadingHTTPServer):
    """Elects the candidate `a` until a case puts something else into an `on_` field."""

    def __init__(self, fixture: Fixture, ttl: float) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.ttl, self.has_elected = ttl, False
        self.url = f"http://127.0.0.1:{self.server_port}{PREFIX}"
        self.requests: list[tuple[str, dict[str, str]]] = []
        can = [*FEATURES, "resume", "of_a_later_version"]
        self.on_can: Callable[[Request], None] = lambda r: r.send_json(version="9.0.0", can=can)
        self.on_put: Callable[[Request], None] = Request.elect
        self.on_check: Callable[[Request], None] = lambda r: r.grant(0.9 * ttl)
        self.on_delete: Callable[[Request], None] = lambda r: r.send_json(left=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        fixture.cleanup.callback(self.server_close)
        fixture.cleanup.callback(self.shutdown)

    def count(self, method: str) -> int:
        return sum(seen_method == method for seen_method, _ in self.requests)

    def queries(self, method: str) -> list[dict[str, str]]:
        return [query for seen_method, query in self.requests if seen_method == method]


def in_sequence(*steps: Callable[[Request], None]) -> Callable[[Request], None]:
    """Handles each request with the next step, and all later ones with the last."""
    first = iter(steps)
    return lambda request: next(first, steps[-1])(request)
