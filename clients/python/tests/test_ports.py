"""Port URLs, authentication, and malformed responses."""

import asyncio
import contextlib
import signal
import socket
import socketserver
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import LONG_TTL, Harness, free_address, until

import tenure
from tenure._http import Pool

SECRET = "0123456789abcdef-s3cret-0123456789abcdef"
NO_RESPONSE = b"silence"
FEATURES = b'{"can":["died","resume"]}'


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
    # As people make a CA: without the key usage that Python's strict verification demands.
    issue("ca")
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
    """A port with fixed responses. Yields its URL and the requests it has received.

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
            responses = {"GET": b"200 OK\r\n\r\n" + FEATURES, "PUT": b"200 OK\r\n\r\n" + lines}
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


def test_names_are_encoded_and_a_token_keeps_all_its_bits() -> None:
    with scripted(ELECTED, LEADS) as (url, requests):
        campaign = tenure.campaign("a/b", id="c", at=url, ttl=LONG_TTL)
        assert campaign.lead(lambda leadership: leadership.token) == 2**64 - 1
    path = "/behind/v1/elections/a%2Fb/candidates/c"
    assert f"DELETE {path}?token={2**64 - 1}&result=ok HTTP/1.1\r\n" in requests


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
    taken = b'HTTP/1.1 409 No\r\n\r\n{"code":"slot_taken","title":"","detail":"","next":""}'
    with scripted(b"", b"", None, taken, None, b"", None, taken) as (url, _):
        campaign = tenure.campaign("jobs", at=url, ttl=LONG_TTL)
        assert not campaign.try_lead(lambda _: None, slot="1")
        with pytest.raises(tenure.Unavailable, match="may have taken"):
            campaign.try_lead(lambda _: None, slot="2", timeout=60)


WAITS = b'{"event":"waits"}\n'
CONTENDS = b'{"event":"contends"}\n'


def puts(requests: list[str]) -> list[str]:
    return [request for request in requests if request.startswith("PUT")]


def test_only_an_unlimited_lock_asks_for_a_place() -> None:
    def asks(use: Callable[[tenure.Campaign], object]) -> bool:
        with scripted(CONTENDS + ELECTED, LEADS) as (url, requests):
            use(tenure.campaign("jobs", at=url, ttl=LONG_TTL, service=False))
        return "lock=true" in puts(requests)[0]

    def lock(campaign: tenure.Campaign, wait: float | None = None) -> None:
        with campaign.leadership(wait):
            pass

    assert asks(lock)
    assert not asks(lambda campaign: lock(campaign, 5))
    assert not asks(lambda campaign: campaign.lead(lambda _: None))
    assert not asks(lambda campaign: campaign.try_lead(lambda _: None))


def test_a_lock_retries_a_failed_start_and_resumes_without_a_place() -> None:
    start = b"HTTP/1.1 200 OK\r\n\r\n" + WAITS
    refused = start + b'{"event":"refused","why":"the store is down"}\n'
    lines, check = WAITS * 2 + CONTENDS + ELECTED, LEADS[:-1] + b',"resume":"key"}'
    script = (None, refused, None, start, None, None, None, b"", b"")
    with scripted(lines, check, *script) as (url, requests):
        campaign = tenure.campaign("jobs", at=url, ttl=4)
        with campaign.leadership():
            until("a resume", lambda: len(puts(requests)) == 4)
    assert [request[:3] for request in requests[:6]] == ["GET", "PUT"] * 3
    assert ["lock=true" in put for put in puts(requests)] == [True, True, True, False]
    assert "resume=key" in puts(requests)[3]


def test_a_port_that_falls_silent_before_contends_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("KEEPALIVE_INTERVAL", "STORE_TIMEOUT", "PUT_TIMEOUT_SLACK"):
        monkeypatch.setattr(f"tenure._candidacy.{name}", 0.3)
    with scripted(WAITS, LEADS) as (url, requests):
        campaign = tenure.campaign("jobs", at=url)
        with ThreadPoolExecutor() as pool, campaign:
            pool.submit(campaign.leadership().__enter__)
            until("a second request", lambda: len(puts(requests)) > 1)


@pytest.mark.parametrize("how", ["close", "cancel", "interrupt"])
def test_a_waiter_for_its_id_sends_no_check_or_release(harness: Harness, how: str) -> None:
    """They would reach the caller that has the id."""
    source = """if True:
        import asyncio, signal, sys, tenure
        campaign = tenure.campaign("jobs", ttl=1, hang=1)
        async def wait():
            async with campaign.aleadership():
                sys.exit("it led")
        async def cancel():
            task = asyncio.ensure_future(wait())
            asyncio.get_running_loop().add_signal_handler(signal.SIGINT, task.cancel)
            await task
        handlers = {"close": lambda *_: campaign.close(wait=False)}
        signal.signal(signal.SIGINT, handlers.get(sys.argv[1], signal.default_int_handler))
        try:
            asyncio.run(cancel()) if sys.argv[1] == "cancel" else campaign.leadership().__enter__()
        except (tenure.NotElected, asyncio.CancelledError, KeyboardInterrupt):
            sys.exit(7)
    """
    with scripted(WAITS, LEADS) as (url, requests):
        process = harness.python("-c", source, how, TENURE_HTTP=url)
        until("the request", lambda: puts(requests))
        time.sleep(1)  # Four intervals of a waiter's checks.
        process.send(signal.SIGINT)
        assert process.exit_code() == 7
    assert [request[:3] for request in requests] == ["GET", "PUT"]


def test_a_waiter_for_its_id_is_cancelled_without_waiting_for_a_grant(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("tenure._candidacy.PENDING_REQUEST_TIMEOUT", 3600)

    async def take() -> None:
        async with tenure.campaign("jobs", at=url).aleadership():
            pytest.fail("it led")

    async def main() -> None:
        task = asyncio.ensure_future(take())
        await asyncio.to_thread(until, "the request", lambda: puts(requests))
        task.cancel()
        done, _ = await asyncio.wait([task], timeout=5)
        assert done

    with scripted(WAITS, LEADS) as (url, requests):
        asyncio.run(main())


def test_waiters_with_one_id_send_one_request_at_a_time() -> None:
    async def take() -> None:
        async with campaign.aleadership():
            pytest.fail("it led")

    async def main() -> None:
        first, second, *others = [asyncio.ensure_future(take()) for _ in range(20)]
        await asyncio.to_thread(until, "a request", lambda: puts(requests))
        second.cancel()
        await asyncio.wait([second])
        first.cancel()
        await asyncio.to_thread(until, "the next request", lambda: len(puts(requests)) > 1)
        assert len(puts(requests)) == 2
        await campaign.aclose()
        for error in await asyncio.gather(*others, return_exceptions=True):
            assert isinstance(error, tenure.NotElected)

    with scripted(WAITS, LEADS) as (url, requests):
        campaign = tenure.campaign("jobs", at=url)
        asyncio.run(main())


def test_no_check_follows_the_release() -> None:
    """It would reach the next caller with this id."""
    with scripted(b'{"event":"contends","port":"p"}\n' + ELECTED, LEADS) as (url, requests):
        tenure.campaign("jobs", at=url, ttl=4).lead(lambda _: None)
    assert requests[-1].startswith("DELETE")


def test_the_release_after_an_uncaught_exception_reports_a_death(harness: Harness) -> None:
    source = """if True:
        import threading, tenure
        leads = threading.Event()
        tenure.campaign("jobs", ttl=30).start(lambda it: (leads.set(), it.sleep()))
        leads.wait()
        raise RuntimeError
    """
    with scripted(ELECTED, LEADS) as (url, requests):
        assert harness.python("-c", source, TENURE_HTTP=url).exit_code() == 1
    releases = [request.split()[1] for request in requests if request.startswith("DELETE")]
    assert [path.partition(f"token={2**64 - 1}")[2] for path in releases] == ["&died=true"]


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
