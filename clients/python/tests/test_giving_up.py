"""Callers that are cancelled, or whose wait ends, while a port is slow or failing."""

import asyncio
import signal
from urllib.parse import parse_qsl

import pytest
from support import LONG_TTL, TIMEOUT, Harness, free_address, until
from test_ports import CONTENDS, ELECTED, LEADS, NO_RESPONSE, puts, scripted

import tenure

WAIT_ENDED = "the wait ended before the store answered"


def problem(status: int, code: str, detail: str) -> bytes:
    body = f'{{"code":"{code}","title":"refused","detail":"{detail}","next":"retry"}}'
    return f"HTTP/1.1 {status} No\r\n\r\n{body}".encode()


def query(request: str) -> dict[str, str]:
    return dict(parse_qsl(request.split()[1].partition("?")[2]))


@pytest.mark.parametrize(("wait", "grant"), [(0, "true"), (TIMEOUT, None), (None, None)])
def test_only_a_request_that_cannot_wait_asks_for_a_grant(
    wait: float | None, grant: str | None
) -> None:
    with (
        scripted(CONTENDS + ELECTED, LEADS) as (url, requests),
        tenure.campaign("jobs", at=url, ttl=LONG_TTL).leadership(wait),
    ):
        assert query(puts(requests)[0]).get("grant") == grant


def test_a_job_asks_for_a_grant_although_it_waits() -> None:
    with scripted(CONTENDS + ELECTED, LEADS) as (url, requests):
        tenure.campaign("jobs", at=url, ttl=LONG_TTL).try_lead(print, slot="1", wait=TIMEOUT)
    assert query(puts(requests)[0]).get("grant") == "true"


def test_the_next_call_waits_for_the_release_of_a_cancelled_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("tenure._runner.PENDING_RELEASE_TIMEOUT", 3600)

    async def take(wait: float) -> None:
        async with tenure.campaign("jobs", at=url, ttl=8).aleadership(wait):
            pass

    async def main() -> None:
        task = asyncio.ensure_future(take(TIMEOUT))
        await asyncio.to_thread(until, "the check", lambda: len(requests) > 2)
        task.cancel()
        await asyncio.wait([task])
        await asyncio.wait_for(take(0), TIMEOUT)

    with scripted(CONTENDS + ELECTED, LEADS, None, None, NO_RESPONSE) as (url, requests):
        asyncio.run(main())
    methods = [request.split()[0] for request in requests if not request.startswith("GET")]
    assert methods[:4] == ["PUT", "POST", "DELETE", "PUT"]


def test_a_cancelled_caller_releases_although_its_check_gets_no_response() -> None:
    def sent(method: str) -> list[str]:
        return [request for request in requests if request.startswith(method)]

    async def take() -> None:
        async with (
            tenure.campaign("jobs", at=url, ttl=8) as campaign,
            campaign.aleadership(TIMEOUT),
        ):
            pytest.fail("it led")

    async def main() -> None:
        task = asyncio.ensure_future(take())
        await asyncio.to_thread(until, "the check", lambda: sent("POST"))
        task.cancel()
        await asyncio.wait([task])

    # The release waits for the pending check, which times out after a quarter of the lease.
    with scripted(CONTENDS + ELECTED, b"{}", None, None, NO_RESPONSE) as (url, requests):
        asyncio.run(main())
        assert query(until("the release", lambda: sent("DELETE"))[0])["token"] == str(2**64 - 1)
    assert requests[-1].startswith("DELETE")


def test_an_interrupted_process_releases_before_it_exits(harness: Harness) -> None:
    source = """if True:
        import signal, tenure, tenure._runner
        signal.signal(signal.SIGINT, signal.default_int_handler)
        tenure._runner.EXIT_TIMEOUT = 60
        tenure.campaign("jobs", ttl=4).try_lead(print, wait=60)
    """
    with scripted(CONTENDS + ELECTED, b"{}", None, None, NO_RESPONSE) as (url, requests):
        process = harness.python("-c", source, TENURE_HTTP=url)
        until("the check", lambda: len(requests) > 2)
        process.send(signal.SIGINT)
        process.exit_code()
    assert query(requests[-1])["result"] == "failed"


@pytest.mark.parametrize("slot", [None, "1"])
def test_a_wait_that_ends_in_an_outage_names_the_last_error(slot: str | None) -> None:
    outage = [None, problem(503, "no_quorum", "Redis is full")] * 100
    with scripted(b"", b"", *outage) as (url, requests):
        campaign = tenure.campaign("jobs", at=[url, free_address()], ttl=LONG_TTL)
        with pytest.raises(tenure.Unavailable, match=f"{WAIT_ENDED}.*Redis is full"):
            campaign.try_lead(print, slot=slot, wait=3, timeout=3600)
    assert int(query(puts(requests)[0])["timeout_ms"]) <= 1500


def test_the_end_of_a_wait_is_named_once() -> None:
    outage = [None, problem(503, "no_quorum", WAIT_ENDED)] * 100
    with scripted(b"", b"", *outage) as (url, _), pytest.raises(tenure.Unavailable) as error:
        tenure.campaign("jobs", at=url).try_lead(print, wait=1)
    assert str(error.value).count(WAIT_ENDED) == 1


def test_after_its_wait_a_call_tries_each_port_once() -> None:
    outage = [None, problem(503, "no_quorum", "down")] * 100
    with (
        scripted(b"", b"", *outage) as (url, requests),
        pytest.raises(tenure.Unavailable, match=WAIT_ENDED),
    ):
        tenure.campaign("jobs", at=url).try_lead(print, wait=1e-6)
    assert [int(query(put)["timeout_ms"]) <= 750 for put in puts(requests)] in ([True], [])


def test_an_id_that_is_in_use_until_the_wait_ends_is_a_skip() -> None:
    in_use = [None, problem(409, "duplicate", "in use")] * 200
    with scripted(b"", b"", *in_use) as (url, _):
        assert not tenure.campaign("jobs", at=url, ttl=LONG_TTL).try_lead(print, wait=2)


def test_a_slot_in_doubt_is_retried_beyond_the_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenure._wait_limit.MARGIN", TIMEOUT)
    with scripted(CONTENDS + ELECTED, LEADS, None, b"") as (url, _):
        campaign = tenure.campaign("jobs", at=url, ttl=LONG_TTL)
        assert campaign.try_lead(lambda _: None, slot="1", wait=1e-6, timeout=TIMEOUT)


def test_not_elected_has_the_reason_of_the_port() -> None:
    with (
        scripted(b"", b"", None, problem(409, "not_elected", "it is paused")) as (url, _),
        pytest.raises(tenure.NotElected, match="it is paused"),
        tenure.campaign("jobs", at=url).leadership(wait=0),
    ):
        pass
