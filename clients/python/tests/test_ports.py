"""Port URLs, authentication, and malformed responses."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import socketserver
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import LONG_TTL, Harness, free_address, until

import tenure
from tenure._http import Pool

SECRET = "0123456789abcdef-s3cret-0123456789abcdef"
NO_RESPONSE = b"silence"


def leads(at: tenure.Ports | str) -> bool:
    return bool(tenure.campaign("jobs", at=at, ttl=LONG_TTL).lead(lambda _: True))


@pytest.mark.parametrize(
    ("urls", "message"),
    [
        (f"https://me:{SECRET},x@localhost", "TENURE_HTTP_TOKEN_FILE"),
        (f"http://localhost/?token={SECRET}", r"contains \?"),
        ("tenure://127.0.0.1:7400,127.0.0.1:7401", "not an HTTP port"),
        (f"postgres://app:{SECRET}@db/app", "^postgres:// names a store.*tenure agent"),
        (f"redis://cache?password={SECRET}", "^redis:// names a store.*tenure agent"),
        ("localhost:port", "not a valid URL"),
        ("http://", "no host"),
        (" , ", "empty"),
    ],
)
def test_a_bad_url_is_explained(urls: str, message: str) -> None:
    with pytest.raises(tenure.Error, match=message) as error:
        tenure.Ports(urls)
    assert SECRET not in str(error.value)


def test_a_bad_token_is_explained_and_not_shown(tmp_path: Path) -> None:
    (tmp_path / "empty").write_text("# no token\n")
    for token, file in [(f"{SECRET}\nX: y", None), (None, SECRET), (None, tmp_path / "empty")]:
        with pytest.raises(tenure.Error, match="token") as error:
            tenure.Ports("localhost", token=token, token_file=file)
        assert SECRET not in str(error.value)


def test_fatal_rejection_is_raised_with_its_message(node: tenure.LocalNode) -> None:
    with pytest.raises(tenure.Refused, match="ttl") as error:
        tenure.campaign("jobs", at=node, ttl=0.001).lead(lambda _: None)
    assert error.value.code == "bad_request"


def test_proxy_variables_are_ignored(harness: Harness) -> None:
    proxy = f"http://{free_address()}"
    assert harness.worker("--steps 1", http_proxy=proxy, no_proxy="").exit_code() == 0


def certificates(folder: Path) -> None:
    def issue(name: str, *more: str) -> None:
        command = "openssl req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        own = ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
        subprocess.run([*command.split(), *own, *more], cwd=folder, check=True, capture_output=True)

    leaf = ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
    issue("ca", "-addext", "keyUsage=keyCertSign")
    issue("stranger", *leaf)
    for name in ("tls", "client"):
        issue(name, "-CA", "ca.crt", "-CAkey", "ca.key", *leaf)


def test_tls_and_tokens(harness: Harness, node: tenure.LocalNode) -> None:
    folder, address = harness.folder, free_address()
    url, ca, file = f"https://{address}", folder / "ca.crt", folder / "token"
    certificates(folder)
    file.write_text(SECRET)
    file.chmod(0o600)
    harness.node(f"--http={address}", "--http-certs=.", "--http-token-file=token")

    assert leads(tenure.Ports(url, ca=ca, cert=folder / "client.crt", key=folder / "client.key"))
    for encoding in ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"):
        (folder / "saved").write_bytes(f"# mine\r\n\r\n  {SECRET} \r\n".encode(encoding))
        assert leads(tenure.Ports(url, ca=ca, token_file=folder / "saved"))
    with pytest.raises(tenure.Refused, match="TENURE_HTTP_TOKEN_FILE") as error:
        leads(tenure.Ports(url, ca=ca, token=f"wrong-{SECRET}"))
    assert SECRET not in str(error.value)
    with pytest.raises(tenure.Error, match="TENURE_HTTP_CA"):
        leads(url)
    with pytest.raises(tenure.Error, match="TENURE_HTTP_CERT"):
        leads(tenure.Ports(url, ca=ca, cert=folder / "stranger.crt", key=folder / "stranger.key"))
    with pytest.raises(tenure.Error, match="cannot be used"):
        tenure.Ports(url, cert=folder / "client.crt", key=folder / "tls.key")
    with pytest.raises(tenure.Error, match="does not use TLS"):
        leads(node.url.replace("http:", "https:"))


@contextlib.contextmanager
def scripted(lines: bytes, check: bytes, *first: bytes | None) -> Iterator[tuple[str, list[str]]]:
    """A first-release port with fixed responses. Yields its URL and the requests it has received.

    `first` overrides its first responses; None stands for the default response.
    """

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            request = self.rfile.readline().decode()
            while self.rfile.readline().strip():
                pass
            requests.append(request)
            if script and (response := script.pop(0)) is not None:
                self.rfile.read() if response == NO_RESPONSE else self.wfile.write(response)
                return
            responses = {"GET": b"404 No\r\n\r\n", "PUT": b"200 OK\r\n\r\n" + lines}
            if request.startswith("POST"):
                self.rfile.read(2)
            with contextlib.suppress(OSError):
                self.wfile.write(
                    b"HTTP/1.1 " + responses.get(request[:3], b"200 OK\r\n\r\n" + check)
                )
                if request.startswith("PUT") and lines.endswith((b"\n", b"x")):
                    self.rfile.read()

    requests: list[str] = []
    script = list(first)
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}/behind/", requests
        finally:
            server.shutdown()


ELECTED = b'{"event":"new"}\n{"event":"elected","token":18446744073709551615,"new":[]}\n'
LEADS = b'{"leads":true,"token":18446744073709551615,"valid_ms":29000,"new":1}'


def test_old_port_gets_only_supported_parameters() -> None:
    with scripted(ELECTED, LEADS) as (url, requests):
        assert (
            tenure.campaign("a/b", id="c", at=url, ttl=LONG_TTL).lead(
                lambda leadership: leadership.token
            )
            == 2**64 - 1
        )
        with pytest.raises(tenure.Error, match="does not offer `wait_ms`"):
            tenure.campaign("a/b", at=url).try_lead(lambda _: None)
    path = "/behind/v1/elections/a%2Fb/candidates/c"
    assert f"PUT {path}?checks=true&ttl_ms=30000 HTTP/1.1\r\n" in requests
    assert f"DELETE {path}?token={2**64 - 1} HTTP/1.1\r\n" in requests


@pytest.mark.parametrize(
    ("lines", "check", "seen"),
    [
        (ELECTED, b'{"leads":false,"token":null,"valid_ms":0}', "POST"),
        (ELECTED, b'{"leads":true,"token":7,"valid_ms":29000}', "POST"),
        (ELECTED, LEADS.replace(b"29000", b'"29000"'), "POST"),
        (ELECTED, LEADS.replace(b"29000", b"100"), "POST"),
        (ELECTED, LEADS[:-1], "PUT"),
        (ELECTED[:-1], LEADS, "PUT"),
        (b"x" * (2 << 20), LEADS, "PUT"),
    ],
    ids=["no", "other token", "no number", "no time", "half response", "half line", "endless line"],
)
def test_only_a_complete_check_with_the_right_token_grants_time(
    lines: bytes, check: bytes, seen: str
) -> None:
    led: list[tenure.Leadership] = []
    with scripted(lines, check) as (url, requests):
        campaign = tenure.campaign("jobs", at=url, ttl=2).start(led.append)
        until(
            "three requests",
            lambda: led or sum(request.startswith(seen) for request in requests) >= 3,
        )
        campaign.close()
    assert not led


def test_slot_taken_after_a_lost_response_is_an_error() -> None:
    can = b'HTTP/1.1 200 OK\r\n\r\n{"can":["slot"]}'
    taken = b'HTTP/1.1 409 No\r\n\r\n{"code":"slot_taken","title":"","detail":"","next":""}'
    with scripted(b"", b"", can, taken, can, b"", can, taken) as (url, _):
        campaign = tenure.campaign("jobs", at=url, ttl=LONG_TTL)
        assert not campaign.try_lead(lambda _: None, slot="1")
        with pytest.raises(tenure.Unavailable, match="may have taken"):
            campaign.try_lead(lambda _: None, slot="2", timeout=60)


def test_a_slow_port_is_kept_if_there_is_no_other() -> None:
    """A reconnect costs an overloaded port more than the check that it was late for."""
    check = LEADS.replace(b"29000", b'8000,"resume":"key"')
    with scripted(ELECTED, check, None, None, None, NO_RESPONSE) as (url, requests):
        with tenure.campaign("jobs", at=url, ttl=8).start(lambda leadership: leadership.sleep()):
            until("a request after the timeout", lambda: len(requests) > 4)
        assert requests[4].startswith("POST")


def test_last_addresses_serve_while_lookups_fail_or_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    behaviours = ["hang", "fail", "succeed"]
    test_ended = threading.Event()

    def getaddrinfo(*args: object) -> list[str]:
        behaviour = "fail" if args[-1] == socket.AI_NUMERICHOST else behaviours.pop()
        if behaviour == "hang":
            test_ended.wait(60)
        if behaviour != "succeed":
            raise socket.gaierror
        return ["address"]

    async def resolve() -> None:
        pool = Pool()
        for _ in range(4):
            assert await pool.addresses("port.test", 1) == ["address"]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    asyncio.run(resolve())
    test_ended.set()
