"""TENURE_HTTP=mem://, and calling a scheduled job in a test."""

import asyncio
import contextlib
from datetime import UTC, datetime

import pytest
from support import LONG_TTL, Harness

import tenure
from tenure.apscheduler import leadership, scheduled_time

WARNING = "every process leads"


def test_all_spellings_share_one_store(election: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TENURE_HTTP", " MEM://dev ")
    monkeypatch.setenv("TENURE_HTTP_TOKEN_FILE", "/only/in/production")
    with tenure.campaign(election, ttl=LONG_TTL).leadership():
        assert tenure.leader(election, at=["mem://"])
        assert not tenure.campaign(election, id="b", at="mem://other").try_lead(print)
        with tenure.testing.Store():
            assert tenure.leader(election) is None


@pytest.mark.parametrize("urls", ["mem://,127.0.0.1:1", ["127.0.0.1:1", "mem://"]])
def test_memory_is_no_fallback(urls: str | list[str]) -> None:
    with pytest.raises(tenure.Error, match="mem:// cannot be combined"):
        tenure.Ports(urls)


def test_forked_child_has_its_own_store_and_warning(harness: Harness) -> None:
    source = """if True:
        import os, tenure
        at = tenure.Ports()
        with tenure.campaign("e", at=at).leadership():
            assert tenure.leader("e")
            if os.fork() == 0:
                os._exit(not tenure.campaign("e", at=at).try_lead(print))
            assert os.wait()[1] == 0
        tenure.campaign("e").start(lambda leadership: leadership.sleep())
    """
    process = harness.python("-c", source, TENURE_HTTP="mem://")
    assert process.exit_code() == 0
    assert process.output.count(WARNING) == 2


def test_idle_observer_gets_keepalives(monkeypatch: pytest.MonkeyPatch) -> None:
    async def read() -> list[bytes]:
        with contextlib.closing(tenure.testing.Store()._ports[0].connection()) as stream:
            await stream.request("GET", "/v1/elections/e/events")
            return [await stream.line() for _ in range(4)]

    monkeypatch.setattr(tenure._memory, "_KEEPALIVE_INTERVAL", 0)
    assert asyncio.run(read())[1:] == [b""] * 3


def test_tick_lasts_for_its_block() -> None:
    async def job() -> tuple[datetime, int, bool]:
        return scheduled_time(), leadership().token, await leadership().asleep(0.001)

    time = datetime(2030, 1, 31, 3, tzinfo=UTC)
    with tenure.testing.tick(time, token=7) as outer:
        with tenure.testing.tick() as inner:
            assert scheduled_time().tzinfo
            inner.step_down()
            assert not leadership().check()
        assert asyncio.run(job()) == (time, 7, True)
    assert not outer.check()
    for function in (scheduled_time, leadership):
        with pytest.raises(tenure.Error, match=r"testing\.tick"):
            function()
