"""Campaigns inside the test's process, at a real node and at the double."""

import asyncio
import contextlib
import ctypes
import logging
import os
import queue
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import LONG_TTL, TIMEOUT, Harness, free_address, request_json, until

import tenure
from tenure import Leadership, Ports
from tenure.testing import Store

LOST_LOCK = (
    "lock was lost before the work ended; another process may have held it meanwhile "
    "(election jobs, token 1)"
)


class Body:
    """Runs until it is told to stop, and then until the test lets it return."""

    def __init__(self, slow_to_stop: bool = False) -> None:
        self.calls: queue.Queue[Leadership] = queue.Queue()
        self.may_return = threading.Event()
        if not slow_to_stop:
            self.may_return.set()

    def __call__(self, leadership: Leadership) -> None:
        self.calls.put(leadership)
        leadership.sleep()
        self.may_return.wait(TIMEOUT)

    def next(self) -> Leadership:
        return self.calls.get(timeout=TIMEOUT)


def operate(at: Ports, operation: str, election: str) -> None:
    if isinstance(at, Store):
        (at.hand_over if operation == "transfer" else at.revoke)(election)
    else:
        assert isinstance(at, tenure.LocalNode)
        url = f"{at.url}/v1/elections/{election}"
        until("a successor", lambda: request_json(url)["waiting"])
        request_json(f"{url}/{operation}", {})


def test_finished_body_returns_its_result_and_releases(at: Ports, election: str) -> None:
    first = tenure.campaign(election, at=at, ttl=LONG_TTL).lead(lambda leadership: leadership)
    assert first and not first.check() and first.remaining() == 0
    second = tenure.campaign(election, at=at, ttl=LONG_TTL).lead(
        lambda leadership: leadership.token
    )
    assert second and second > first.token


def test_an_error_of_the_body_is_raised_after_the_release(at: Ports, election: str) -> None:
    with pytest.raises(ZeroDivisionError):
        tenure.campaign(election, at=at, ttl=600).lead(lambda _: 1 // 0)
    assert tenure.campaign(election, at=at, id="next").lead(lambda _: "led") == "led"


def test_names_and_values_round_trip(at: Ports, election: str) -> None:
    name = f"eu/{election}"
    campaign = tenure.campaign(name, at=at, id="a:1", value="ü &=+%", ttl=LONG_TTL)
    found = campaign.lead(lambda leadership: (tenure.leader(name, at=at), leadership.token))
    assert found and found[0] == tenure.Leader("a:1", found[1], "ü &=+%")


def test_close_waits_for_the_body_and_keeps_others_out(at: Ports, election: str) -> None:
    slow, other = Body(slow_to_stop=True), Body()
    first = tenure.campaign(election, at=at, id="a", ttl=3).start(slow)
    leadership = slow.next()
    with tenure.campaign(election, at=at, id="b").start(other):
        closing = threading.Thread(target=first.close)
        closing.start()
        assert not leadership.sleep(TIMEOUT)
        time.sleep(4)  # Longer than the lease.
        assert closing.is_alive() and other.calls.empty() and leadership.remaining() > 0
        slow.may_return.set()
        closing.join()
        assert leadership.remaining() == 0
        assert other.next().token > leadership.token


@pytest.mark.parametrize("operation", ["transfer", "evict"])
def test_stopped_leader_contends_again(at: Ports, election: str, operation: str) -> None:
    one, other = Body(slow_to_stop=True), Body()
    with tenure.campaign(election, at=at, id="a", ttl=LONG_TTL).start(one):
        first = one.next()
        with tenure.campaign(election, at=at, id="b", ttl=LONG_TTL).start(other):
            operate(at, operation, election)
            assert not first.sleep(TIMEOUT)
            assert (first.remaining() > 0) == (operation == "transfer")
            assert other.calls.empty()
            one.may_return.set()
            assert other.next().token > first.token
        assert one.next().token > first.token


def test_close_ends_a_wait(at: Ports, election: str) -> None:
    body = Body()
    with tenure.campaign(election, at=at, id="a", ttl=LONG_TTL).start(body):
        body.next()
        waiting = tenure.campaign(election, at=at, id="b")
        threading.Timer(0.3, waiting.close).start()
        assert waiting.lead(lambda _: "led") is None
        assert waiting.lead(lambda _: "led") is None


def test_try_and_slots(at: Ports, election: str) -> None:
    one, other = (tenure.campaign(election, at=at, id=name, ttl=LONG_TTL) for name in "ab")
    inner = one.try_lead(lambda _: other.try_lead(lambda _: "led"))
    assert inner == tenure.Attempt(led=True, finished=True, result=tenure.Attempt())
    assert not inner.result
    slots = [(one, "03-02"), (other, "03-02"), (other, "03-01"), (other, "03-03")]
    led = [bool(campaign.try_lead(lambda _: None, slot=slot)) for campaign, slot in slots]
    assert led == [True, False, False, True]


def test_an_async_body_is_cancelled_and_awaited(at: Ports, election: str) -> None:
    async def main() -> None:
        began, cleaning_up, may_return = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def body(leadership: Leadership) -> None:
            began.set()
            try:
                await asyncio.Event().wait()
            finally:
                cleaning_up.set()
                while not may_return.is_set():
                    with contextlib.suppress(asyncio.CancelledError):
                        await may_return.wait()

        async def token(leadership: Leadership) -> int:
            return leadership.token

        leading = asyncio.ensure_future(tenure.campaign(election, at=at, ttl=LONG_TTL).lead(body))
        await began.wait()
        async with tenure.campaign(election, at=at, id="b") as other:
            following = asyncio.ensure_future(other.lead(lambda leadership: token(leadership)))
            for _ in range(3):
                leading.cancel()
                await cleaning_up.wait()
                await asyncio.sleep(0.2)
            assert not leading.done() and not following.done()
            may_return.set()
            assert await following
        await asyncio.wait([leading])
        assert leading.cancelled()

    asyncio.run(main())


def test_an_async_body_starts_again_after_a_loss() -> None:
    async def main(store: Store) -> None:
        async def body(leadership: Leadership) -> int:
            if leadership.token == 1:
                store.revoke("jobs")
                await asyncio.Event().wait()
            found = await tenure.aleader("jobs")
            return found.token if found else 0

        assert await tenure.campaign("jobs").lead(body) == 2

    with Store() as store:
        asyncio.run(main(store))


def test_a_body_that_fails_after_a_loss_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    def body(leadership: Leadership) -> int:
        if leadership.token == 1:
            store.revoke("jobs")
            leadership.sleep()
            raise RuntimeError("fenced off")
        return leadership.token

    with Store() as store:
        assert tenure.campaign("jobs").lead(body) == 2
    assert "fenced off" in caplog.text


def test_start_retries_after_an_error(caplog: pytest.LogCaptureFixture) -> None:
    tokens = []

    def body(leadership: Leadership) -> None:
        tokens.append(leadership.token)
        assert leadership.token > 1, "the first call fails"

    with Store(), tenure.campaign("jobs").start(body):
        until("a second call", lambda: len(tokens) == 2)
    assert "the first call fails" in caplog.text


def test_a_coroutine_that_nothing_awaits_is_an_error() -> None:
    with Store(), pytest.raises(TypeError, match="async def"):
        tenure.campaign("jobs").lead(lambda _: asyncio.sleep(0)).close()


def test_outage_is_logged_once_and_reported_as_unknown(caplog: pytest.LogCaptureFixture) -> None:
    body = Body()
    with Store() as store, tenure.campaign("jobs", ttl=2).start(body):
        first, events = body.next(), tenure.observe("jobs")
        assert next(events)["leader"]["token"] == first.token
        with store.outage():
            assert not first.sleep(TIMEOUT)
            assert next(events)["view"] == "unknown"
            with pytest.raises(tenure.Unavailable):
                tenure.leader("jobs")
            with pytest.raises(tenure.Unavailable):
                tenure.campaign("other").try_lead(body, timeout=1)
        assert body.next().token > first.token
        assert next(events)["event"] == "now"
    messages = [record.message for record in caplog.records if record.levelno == logging.WARNING]
    assert sum("no Tenure port is reachable" in message for message in messages) == 1
    assert sum("reachable again" in message for message in messages) == 1


def test_observers_see_leader_changes(at: Ports, election: str) -> None:
    async def now() -> str:
        async for event in tenure.aobserve(election, at=at):
            return str(event["leader"]["id"])
        raise AssertionError

    events = tenure.observe(election, at=at)
    assert next(events)["leader"] is None
    with tenure.campaign(election, at=at, id="a", ttl=LONG_TTL).start(Body()):
        assert next(event for event in events if event["leader"])["leader"]["id"] == "a"
        assert asyncio.run(now()) == "a"
    assert next(event for event in events if not event["leader"])["view"] == "vacant"


def hold_the_gil(seconds: float) -> None:
    ctypes.PyDLL(None).usleep(int(seconds * 1e6))


@pytest.mark.parametrize("in_task", [False, True], ids=["thread", "task"])
def test_a_body_that_stalls_past_its_lease_runs_once(
    node: tenure.LocalNode, election: str, in_task: bool
) -> None:
    calls = []

    def body(leadership: Leadership) -> int:
        calls.append(leadership.token)
        hold_the_gil(2.1 if len(calls) == 1 else 0)
        return len(calls)

    async def async_body(leadership: Leadership) -> int:
        return body(leadership)

    campaign = tenure.campaign(election, at=node, ttl=2)
    assert (asyncio.run(campaign.alead(async_body)) if in_task else campaign.lead(body)) == 1


@pytest.mark.parametrize("in_task", [False, True], ids=["thread", "task"])
def test_a_block_that_stalls_but_keeps_its_lock_succeeds(
    node: tenure.LocalNode, election: str, in_task: bool
) -> None:
    async def main() -> None:
        async with campaign.aleadership():
            hold_the_gil(2.1)

    campaign = tenure.campaign(election, at=node, ttl=2)
    if in_task:
        asyncio.run(main())
    else:
        with campaign.leadership():
            hold_the_gil(2.1)


def test_a_body_that_returns_after_a_loss_runs_again(caplog: pytest.LogCaptureFixture) -> None:
    def body(leadership: Leadership) -> int:
        if leadership.token == 1:
            store.revoke("jobs")
            until("the loss", lambda: "remaining=0.000" in repr(leadership))
        return leadership.token

    with Store() as store:
        assert tenure.campaign("jobs").lead(body) == 2
    assert caplog.messages == [LOST_LOCK]


@pytest.mark.parametrize("call", ["leadership", "aleadership", "try_lead", "atry_lead"])
@pytest.mark.parametrize(
    "event", ["nothing", "handover", "close", "seen loss", "loss", "loss and error"]
)
def test_work_fails_only_for_a_loss_that_it_has_not_seen(
    caplog: pytest.LogCaptureFixture, event: str, call: str
) -> None:
    def work(leadership: Leadership) -> None:
        if event == "handover":
            store.hand_over("jobs")
            until("the stop", leadership._stop_reason)
        elif event == "close":
            campaign.close(wait=False)
        elif event != "nothing":
            store.revoke("jobs")
            until("the loss", lambda: "remaining=0.000" in repr(leadership))
        if event == "seen loss":
            assert not leadership.check()
        if event == "loss and error":
            raise ZeroDivisionError

    async def async_work(leadership: Leadership) -> None:
        work(leadership)

    async def main() -> None:
        async with campaign.aleadership() as leadership:
            work(leadership)

    store = Store()
    campaign = tenure.campaign("jobs", at=store, ttl=LONG_TTL)
    with contextlib.ExitStack() as expected:
        if event == "loss":
            expected.enter_context(pytest.raises(tenure.LockLost, match=re.escape(LOST_LOCK)))
        elif event == "loss and error":
            expected.enter_context(pytest.raises(ZeroDivisionError))
        if call == "leadership":
            with campaign.leadership() as leadership:
                work(leadership)
        elif call == "try_lead":
            campaign.try_lead(work)
        else:
            asyncio.run(main() if call == "aleadership" else campaign.atry_lead(async_work))
    assert caplog.messages.count(LOST_LOCK) == (event == "loss and error")
    assert tenure.leader("jobs", at=store) is None


def test_a_thread_that_waits_for_its_own_lock_is_warned(caplog: pytest.LogCaptureFixture) -> None:
    campaign = tenure.campaign("jobs", at=Store(), ttl=LONG_TTL)
    with ThreadPoolExecutor(1) as pool, campaign:
        outer, inner = campaign.leadership(), campaign.leadership()
        pool.submit(outer.__enter__).result()
        try:
            assert not pool.submit(campaign.try_lead, print).result()
            assert not campaign.try_lead(print, wait=0.1)
            assert "already holds" not in caplog.text
            entered = pool.submit(inner.__enter__)
            until("a warning", lambda: "this thread is waiting for a lock" in caplog.text)
        finally:
            outer.__exit__(None, None, None)
        assert entered.result().check()
        inner.__exit__(None, None, None)
        assert pool.submit(campaign.try_lead, print, wait=TIMEOUT).result()
    assert caplog.text.count("already holds") == 1


def test_a_pool_thread_is_not_warned_if_its_other_request_soon_releases(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._runner.NESTING_WARNING_DELAY", TIMEOUT)
    campaign = tenure.campaign("jobs", at=Store(), ttl=LONG_TTL)
    with ThreadPoolExecutor(1) as pool, campaign:
        outer, inner = campaign.leadership(), campaign.leadership()
        pool.submit(outer.__enter__).result()
        entered = pool.submit(inner.__enter__)
        until("its wait", lambda: len(campaign._runners) == 2)
        outer.__exit__(None, None, None)
        assert entered.result().check()
        inner.__exit__(None, None, None)
    assert "already holds" not in caplog.text


def test_a_task_that_waits_for_its_own_lock_is_warned(caplog: pytest.LogCaptureFixture) -> None:
    async def take(_: object = None) -> None:
        with pytest.raises(tenure.NotElected):
            async with campaign.aleadership(wait=0.1):
                pass

    async def main() -> None:
        async with campaign.aleadership():
            await asyncio.ensure_future(take())
            assert "already holds" not in caplog.text
            await take()
            with pytest.raises(tenure.NotElected), campaign.leadership(wait=0.1):
                pass
        await campaign.alead(take)

    campaign = tenure.campaign("jobs", at=Store(), ttl=LONG_TTL)
    asyncio.run(main())
    assert caplog.text.count("this task is waiting for a lock that it already holds") == 2
    assert caplog.text.count("this thread is waiting") == 1


def test_a_cancelled_release_leaves_nothing_in_the_campaign() -> None:
    async def handle() -> None:
        async with campaign.aleadership():
            asyncio.get_running_loop().call_soon(task.cancel)

    campaign = tenure.campaign("jobs", at=Store(), ttl=LONG_TTL)
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        task = loop.create_task(handle())
        loop.run_until_complete(asyncio.wait([task]))
    until("the end of the runner", lambda: not campaign._runners)


def test_a_block_that_overruns_its_request_holds_up_no_other() -> None:
    store = Store()
    campaign = tenure.campaign("jobs", at=store, ttl=2)
    block = campaign.leadership()
    with ThreadPoolExecutor() as pool, campaign.leadership() as first:
        with store.outage():
            second = pool.submit(block.__enter__)
        assert second.result(TIMEOUT).token > first.token
        block.__exit__(None, None, None)
        assert not first.check()


def test_resume_waits_out_a_stall_and_step_down_ends_it() -> None:
    def body(first: Leadership) -> None:
        if first.token == 1:
            hold_the_gil(1.1)
            second = first.resume()
            assert second and second.check() and second.token == 1
            assert (first.reason, first.remaining()) == ("time_short", 0)
            second.step_down()
            reasons.extend([second.reason, second.resume()])

    reasons: list[object] = []
    with Store():
        tenure.campaign("jobs", ttl=1).lead(body)
    assert reasons == ["hand_over", None]


def test_a_block_holds_the_election_and_a_wait_is_bounded(at: Ports, election: str) -> None:
    async def wait_for_it() -> int:
        async with other.aleadership(wait=TIMEOUT) as leadership:
            return leadership.token

    other = tenure.campaign(election, at=at, id="b", ttl=LONG_TTL)
    with tenure.campaign(election, at=at, id="a", ttl=LONG_TTL).leadership() as first:
        assert first.check() and first.uncontested
        began = time.monotonic()
        with pytest.raises(tenure.NotElected), other.leadership(wait=0.3):
            pass
        assert not other.try_lead(lambda _: None, wait=0.3)
        assert time.monotonic() - began >= 0.6
    assert not first.check()
    assert asyncio.run(wait_for_it()) > first.token


def test_callers_with_one_id_get_a_lock_in_order(
    at: Ports, election: str, caplog: pytest.LogCaptureFixture
) -> None:
    order: list[int] = []

    async def take(number: int, wait: float | None = None) -> None:
        async with campaign.aleadership(wait):
            order.append(number)

    async def main() -> None:
        tasks = []
        async with campaign.aleadership() as holder:
            for number, wait in enumerate([None, TIMEOUT, None, None, TIMEOUT, None]):
                tasks.append(asyncio.ensure_future(take(number, wait)))
                await asyncio.sleep(0.3)  # Nothing shows that a request waits for its id.
            quitter = tasks.pop(2)
            quitter.cancel()
            await asyncio.wait([quitter])
            assert holder.check() and not order
        await asyncio.gather(*tasks)

    campaign = tenure.campaign(election, at=at, ttl=LONG_TTL)
    asyncio.run(main())
    # Those without `wait` queue in the process, and the others at the port.
    assert [number for number in order if number not in (1, 4)] == [0, 3, 5]
    assert [number for number in order if number in (1, 4)] == [1, 4]
    assert "already a candidate" not in caplog.text


def test_an_outage_during_a_wait_is_not_reported_as_busy() -> None:
    holder = tenure.campaign("jobs", id="a", ttl=LONG_TTL)
    with Store() as store, holder.leadership(), ThreadPoolExecutor() as pool:
        waiter = pool.submit(tenure.campaign("jobs", id="b").leadership(wait=2).__enter__)
        time.sleep(0.3)
        with store.outage():
            assert isinstance(waiter.exception(), tenure.Unavailable)


def test_an_awaited_lead_with_a_lambda_does_not_block_the_loop() -> None:
    async def bill(leadership: Leadership, account: str) -> str:
        return account

    async def main() -> None:
        campaign = tenure.campaign("jobs")
        assert await campaign.lead(lambda leadership: bill(leadership, "a")) == "a"
        assert campaign.lead(lambda _: "blocking") == "blocking"

    with Store():
        asyncio.run(main())


def test_a_candidate_whose_loop_has_stopped_does_not_keep_the_lead() -> None:
    loop = asyncio.new_event_loop()
    with Store(), contextlib.closing(loop):
        abandoned = tenure.campaign("jobs", id="a", ttl=1, hang=1)
        with tenure.campaign("jobs", id="b").leadership():
            task = loop.create_task(abandoned.alead(lambda leadership: leadership.asleep()))
            loop.run_until_complete(asyncio.sleep(0.3))
        assert tenure.campaign("jobs", id="c").lead(lambda leadership: leadership.token) == 3
        abandoned.close(wait=False)
        loop.run_until_complete(task)


def test_a_later_slot_is_logged(
    node: tenure.LocalNode, election: str, caplog: pytest.LogCaptureFixture
) -> None:
    campaign = tenure.campaign(election, at=node)
    assert [bool(campaign.try_lead(lambda _: None, slot=slot)) for slot in "221"] == [1, 0, 0]
    assert caplog.text.count("the later slot 2 is already taken") == 1


def test_a_version_that_sorts_too_low_is_an_error(at: Ports, election: str) -> None:
    campaign = tenure.campaign(election, at=at)
    assert campaign.try_lead(lambda _: None, slot="v1.9.0")
    with pytest.raises(tenure.Refused, match=r"sorts before v1\.9\.0"):
        campaign.try_lead(lambda _: pytest.fail("it ran"), slot="v1.10.0")
    for slot in ("v1.9.0", "v1.8.0"):
        assert not campaign.try_lead(lambda _: None, slot=slot)


def test_local_warns_that_it_ignores_the_store(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("TENURE_URL", "postgres://app:secret@127.0.0.1/app")
    tenure.local().close()
    assert "ignores TENURE_URL" in caplog.text and "secret" not in caplog.text


def test_single_attempts_appear_as_jobs(harness: Harness) -> None:
    address = free_address()
    listen = free_address()
    harness.node(f"--http={address}", listen=listen)
    tenure.campaign("good", at=address).try_lead(lambda _: None, slot="1")
    with pytest.raises(ZeroDivisionError):
        tenure.campaign("bad", at=address, record=True).try_lead(lambda _: 1 // 0)
    with tenure.campaign("lock", at=address).leadership(wait=1):
        pass

    def jobs() -> str | None:
        command = [os.environ["TENURE_PROGRAM"], "jobs", f"--url=tenure://{listen}"]
        table = subprocess.run(command, capture_output=True, text=True).stdout
        return table if "failed" in table and "succeeded" in table else None

    rows = {row.split()[0]: row for row in until("both results", jobs).splitlines() if row}
    assert "succeeded" in rows["good"] and "failed" in rows["bad"] and "lock" not in rows


def test_lead_and_start_record_a_service(node: tenure.LocalNode, election: str) -> None:
    def work(name: str = election) -> dict[str, object]:
        return request_json(f"{node.url}/v1/elections/{name}")["work"] or {}

    def fail(_: Leadership) -> None:
        raise RuntimeError("broken")

    async def afail(leadership: Leadership) -> None:
        fail(leadership)

    campaign = tenure.campaign(election, at=node, ttl=LONG_TTL)
    body = Body()
    with campaign.copy().start(body):
        body.next()
    assert work().get("state") == "stopped"
    for _ in range(2):
        with pytest.raises(RuntimeError):
            campaign.lead(fail)
    with pytest.raises(RuntimeError):
        asyncio.run(campaign.alead(afail))
    assert (work()["state"], work()["restarts"], work()["failing"]) == ("restarting", 2, True)
    campaign.lead(lambda _: None)
    assert not work(), "a body that has finished is no problem"

    with pytest.raises(RuntimeError):
        tenure.campaign(f"{election}-off", at=node, service=False).lead(fail)
    with tenure.campaign(f"{election}-block", at=node).leadership():
        pass
    assert not work(f"{election}-off")
    assert not work(f"{election}-block")


def test_a_background_body_that_returns_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    with Store(), tenure.campaign("billing").start(lambda _: None):
        until("a warning", lambda: "this process stops contending" in caplog.text)
