"""One call of `lead`: decides when a body starts, when it must stop, and when to release.

The I/O thread offers a lease. The caller's thread or task takes it, calls the body, and gives it
back. Each field has one writer, and the other side reads it after a notification.
"""

from __future__ import annotations

import asyncio
import atexit
import math
import os
import threading
import weakref
from collections import deque
from concurrent.futures import Future
from typing import TYPE_CHECKING

from ._candidacy import DIED, Candidacy, Config
from ._errors import Error, LockLost, Refused, Unavailable, is_access_error
from ._host import is_runserver_parent
from ._io_thread import log, submit
from ._leadership import Leadership, Lease
from ._notify import Notifier, clock
from ._ports import Ports, PortSelector
from ._wait_limit import WaitLimit

if TYPE_CHECKING:
    from ._timer import KillTimer

NOT_OUR_TURN = ("not_elected", "slot_taken")
REJECTED = ("duplicate", "banned")
# A store may queue a candidate briefly even if the election is vacant.
MAX_UNCONTESTED_WAIT = 0.5
NESTED = (
    "this %s is waiting for a lock that it already holds; locks are not reentrant (election %s)"
)
# A thread that waits for a lock which it holds looks like a deadlock. But a pool's thread may have
# taken that lock for another request, which will release it. So it only gets a warning, this late.
NESTING_WARNING_DELAY = 1.0
# How long the exit of the process waits for the releases of callers that have given up.
EXIT_TIMEOUT = 1.0
# How long the next caller with their id does.
PENDING_RELEASE_TIMEOUT = 1.0


class _SharedId:
    """What the callers of this process know about an id that they share in one election."""

    def __init__(self) -> None:
        #: When one of them was last seen to hold the lease.
        self.led_at = -math.inf
        #: Those that wait for a lock without limit. Each request takes a connection, of which
        #: the port has few, so only the first one sends its request.
        self.queue: deque[Runner] = deque()


_shared_ids: weakref.WeakValueDictionary[object, _SharedId] = weakref.WeakValueDictionary()
# Pairs of an election's key, and the task or thread that is running a body or block under it.
_holders: set[tuple[object, object]] = set()
# Runners whose caller has given up, and which may still be releasing.
_abandoned: set[Runner] = set()


@atexit.register
def _finish_releases() -> None:
    give_up = clock() + EXIT_TIMEOUT
    for runner in _abandoned.copy():
        runner.notifier.wait(runner.has_released, give_up - clock())


class Runner:
    def __init__(self, config: Config, ports: Ports, timeout: float = math.inf) -> None:
        self.config = config
        self.thread = threading.get_ident()
        self.notifier = Notifier()
        self.stopped = self.has_left = False
        #: Why a port has refused a single attempt, if it was not its turn.
        self.refusal: BaseException | None = None
        #: What a job or a service reports to the port.
        self.result: dict[str, str] = {}
        if config.is_job:
            self.result = {"result": "failed", "error": "the body did not start"}
        self._selector = PortSelector(ports, sticky=config.single_attempt)
        self._give_up = (config.wait_until or clock()) + timeout
        self._limit: WaitLimit | None = None
        if config.wait_until is not None and config.has_wait and not config.is_tick:
            self._limit = WaitLimit(config.wait_until, self._selector.count)
        self._pid = os.getpid()
        self._offer: Leadership | None = None
        self._candidacy: Candidacy | None = None
        self._timer: KillTimer | None = None
        self._error: BaseException | None = None
        # `_contested`: a port has accepted an earlier PUT, so no later offer counts as uncontested.
        self._started = self._ended = self._contested = False
        # Whether the caller has taken a lease for its body or block.
        self._has_begun = False
        # A PUT whose response was lost may have succeeded, and a later refusal may then be our own
        # doing. It may have taken the slot, which stays in doubt for good. And it may hold our id,
        # until two leases after the last failure, or until another caller here has led.
        self._may_have_slot = False
        self._failed_at = self._registered_until = -math.inf
        # With the process id, so that a forked child inherits no queue and no holder.
        self._election_key = (self._pid, *ports._ports, config.election)
        self._id = _SharedId()
        # Those of later callers that wait for this runner's release.
        self._successors: set[Notifier] = set()
        self._holder_keys: list[tuple[object, object]] = []

    # Called by the application's thread or task.

    def start(self) -> Future[None]:
        run = submit(self._run())
        self._started = True
        return run

    def is_inherited(self) -> bool:
        return self._pid != os.getpid()

    def has_released(self) -> bool:
        return self._ended or not self._started or self.is_inherited()

    def has_ended(self) -> bool:
        """Whether the caller may return. One that has given up leaves the release behind."""
        return self.has_released() or self._has_given_up()

    def next(self) -> Leadership | None:
        """Waits for the next leadership. Returns None at the end, or raises what caused the end."""
        self._has_begun = False
        if self._is_nested(thread := threading.get_ident()):
            self.notifier.wait(self._is_ready, min(NESTING_WARNING_DELAY, self._time_left()))
            if (self._election_key, thread) in _holders:
                log.warning(NESTED, "thread", self.config.election)
        while not self.has_ended():
            if not self.notifier.wait(self._is_ready, self._time_left()):
                self._time_out()
            if leadership := self._take():
                return leadership
        return self._raise_error()

    async def anext(self) -> Leadership | None:
        self._has_begun = False
        if self._is_nested(asyncio.current_task()):
            log.warning(NESTED, "task", self.config.election)
        while not self.has_ended():
            if not await self.notifier.wait_async(self._is_ready, self._time_left()):
                self._time_out()
            if leadership := self._take():
                return leadership
        return self._raise_error()

    def give_back(self, leadership: Leadership) -> None:
        """Reports that the body has returned."""
        _holders.difference_update(self._holder_keys)
        self._holder_keys.clear()
        leadership._lease.returned = True
        leadership._lease.stop("application")

    def stop(self) -> None:
        """Tells the body to stop, and stops contending. Safe in any thread or signal handler."""
        self.stopped = True
        if offer := self._offer:
            offer._lease.stop("application")
        if not self.is_inherited():
            self.notifier.notify()

    def report_death(self) -> None:
        """Has the release of a service recorded like the death of the process."""
        if self.config.is_service and not self.result:
            self.result = DIED

    def mark_holder(self) -> None:
        """Records that the calling thread and task hold the election, until `give_back`."""
        self._holder_keys.append((self._election_key, threading.get_ident()))
        if asyncio._get_running_loop():
            self._holder_keys.append((self._election_key, asyncio.current_task()))
        _holders.update(self._holder_keys)

    def is_decided(self, leadership: Leadership) -> bool:
        """False while only a renewal can tell whether the tenure outlasted a stall of the work."""
        lease = leadership._lease
        is_over = self.stopped or self.is_inherited() or not lease.renewable
        return lease.stop_seen or is_over or lease.remaining() > 0

    def unseen_loss(self, leadership: Leadership) -> LockLost | None:
        """The error for work that has outlasted its lease without seeing a stop."""
        lease = leadership._lease
        if lease.stop_seen or lease.remaining() > 0 or self.is_inherited():
            return None
        return LockLost(
            "lock was lost before the work ended; another process may have held it meanwhile "
            f"(election {self.config.election}, token {leadership.token})"
        )

    def leave(self) -> None:
        """Reports that no body runs or will run."""
        self.has_left = True
        if offer := self._offer:
            self.give_back(offer)
        self.stop()
        if self._has_given_up():
            _abandoned.add(self)
            if self.has_released():
                _abandoned.discard(self)

    def _has_given_up(self) -> bool:
        return self.stopped and self.config.runs_once and not self._has_begun

    def _time_left(self) -> float:
        """A job's request may take its slot, so its caller waits for the response."""
        if self._limit is None or self.config.slot is not None:
            return math.inf
        return self._limit.deadline - clock()

    def _time_out(self) -> None:
        self._error = self._error or self._wait_ended(self._selector.last_cause())
        self.stop()

    def _wait_ended(self, cause: Error | None) -> Unavailable:
        what = f"cannot determine the leader of {self.config.election}"
        why = "the wait ended before the store answered"
        if cause:
            why = str(cause) if why in str(cause) else f"{why}: {cause}"
        return Unavailable(f"{what}: {why}")

    def _is_nested(self, caller: object) -> bool:
        will_wait = self.config.wait_until is None or clock() < self.config.wait_until
        return will_wait and (self._election_key, caller) in _holders

    def _is_ready(self) -> bool:
        offer = self._offer
        return self.has_ended() or (offer is not None and not offer._lease.taken)

    def _take(self) -> Leadership | None:
        offer = self._offer
        if self.has_ended() or offer is None or offer._lease.taken:
            return None
        # Set before `stopped` is read, so that `close` never returns just as a body starts.
        offer._lease.taken = self._has_begun = True
        log.info("acquired leadership of %s with token %d", self.config.election, offer.token)
        if self.stopped or not offer.check():
            self._has_begun = False
            self.give_back(offer)
            return None
        self.mark_holder()
        return offer

    def _raise_error(self) -> Leadership | None:
        if self._error and not self.is_inherited():
            raise self._error
        return None

    # The rest runs on the I/O thread.

    async def _run(self) -> None:
        try:
            key = self._election_key, self.config.id
            self._id = _shared_ids.setdefault(key, self._id)  # Not thread-safe.
            if is_runserver_parent():
                log.info("not contending for %s in the parent of a reloader", self.config.election)
                return
            if self.config.kill_on_overrun:
                from ._timer import KillTimer  # Loads ctypes only if needed.

                self._timer = KillTimer()
            if self.config.queues:
                self._id.queue.append(self)  # Before any wait, to keep the order of arrival.
            await self._wait_for_releases()
            while await self._wait_for_turn() and await self._contend_once():
                pass
        except Exception as error:
            self._error = error
        finally:
            self._leave_queue()
            self._ended = True
            _abandoned.discard(self)
            for notifier in (self.notifier, *self._successors):
                notifier.notify()
            if self._timer:
                self._timer.close()

    async def _wait_for_releases(self) -> None:
        """A caller that has given up may still hold the id, which would look like a busy lock."""
        pending = [runner for runner in _abandoned.copy() if runner._id is self._id]
        for runner in pending:
            runner._successors.add(self.notifier)
        await self.notifier.wait_async(
            lambda: self.stopped or all(runner.has_released() for runner in pending),
            min(PENDING_RELEASE_TIMEOUT, self._limit.spare_time if self._limit else math.inf),
        )

    async def _wait_for_turn(self) -> bool:
        """Returns whether to contend. A caller keeps its turn while it retries a request."""
        queue = self._id.queue
        if self.config.queues:
            if self not in queue:
                queue.append(self)
            await self.notifier.wait_async(lambda: self.stopped or queue[0] is self)
        return not self.stopped

    def _leave_queue(self) -> None:
        queue = self._id.queue
        if self in queue:
            queue.remove(self)
            if queue:
                queue[0].notifier.notify()

    async def _contend_once(self) -> bool:
        """Runs one candidacy, and returns whether another should follow."""
        config = self.config
        limit = self._active_limit()
        respond_by = limit.start_try() if limit else math.inf
        candidacy = self._candidacy = Candidacy(config, self._selector, self._on_change, respond_by)
        try:
            await self._offer_leases(candidacy)
            failure = candidacy.failure
            stranded = candidacy.is_stranded
        finally:
            await candidacy.leave(self.result, in_background=self._has_given_up())
        if self.stopped:
            return False
        self._contested |= candidacy.accepted
        self._may_have_slot |= candidacy.accepted
        if stranded:
            failure = Unavailable(
                f"{self._selector.port} holds the tenure of {config.election}, but no check has "
                "confirmed it for a whole lease; is that address a load balancer?"
            )
            log.warning("%s Giving up the tenure", failure)
            await self.notifier.wait_async(lambda: self.stopped, candidacy.ttl)
        elif failure is None and candidacy.deadline:
            # We have led, and the tenure ended without an error. Contend again without a backoff.
            self._selector.rewind()
            return True
        failure = failure or Unavailable(f"{self._selector.port} granted no time to act")
        code = failure.code if isinstance(failure, Refused) else None
        if config.single_attempt and self._is_skipped(code, failure):
            self._selector.succeeded()
            return False
        if not isinstance(failure, Error) or not self._selector.may_retry(failure):
            raise failure
        # After a port's crash, the candidate with our id is our own until its lease expires.
        expected = code == "duplicate" and self._may_be_registered()
        if not limit and clock() >= self._give_up and self._selector.tried_enough:
            advice = "check that a port is running and can reach its store"
            why = f"{self._selector.cause(failure)}; {advice}"
            if expected:
                why = "an earlier request failed, and may still hold this id; retry in a lease"
            raise Unavailable(f"cannot determine the leader of {config.election}: {why}")
        # A rejected PUT has changed nothing, but after any other failure its outcome is unknown.
        if code not in REJECTED and not is_access_error(failure):
            self._may_have_slot |= candidacy.put_sent and code != "no_quorum"
            # A store may not expire leases while it is down, so count from the last failure.
            if candidacy.put_sent or self._failed_at > self._id.led_at:
                self._failed_at = clock()
                self._registered_until = self._failed_at + 2 * candidacy.ttl
        cause = self._selector.cause(failure)
        if self._wait_allows_retry():
            backoff = asyncio.ensure_future(self._selector.failed(failure, expected))
            backoff.add_done_callback(lambda _: self.notifier.notify())
            await self.notifier.wait_async(lambda: self.stopped or backoff.done())
            backoff.cancel()
        if self.stopped or self._wait_allows_retry():
            return True
        if self._is_skipped(code, failure):  # The id was in use until the wait ran out.
            return False
        raise self._wait_ended(cause)

    def _active_limit(self) -> WaitLimit | None:
        """A job whose slot is in doubt retries beyond its wait: nobody else will do its work."""
        return None if self.config.slot is not None and self._may_have_slot else self._limit

    def _wait_allows_retry(self) -> bool:
        limit = self._active_limit()
        return limit is None or limit.allows_retry

    def _may_be_registered(self) -> bool:
        """Whether a failed PUT may still hold the id. It cannot if another caller has led since."""
        return self._failed_at > self._id.led_at and clock() < self._registered_until

    def _is_skipped(self, code: str | None, failure: BaseException) -> bool:
        """Whether a single attempt ends because it is another candidate's turn."""
        election = self.config.election
        slot = self.config.slot
        may_retry = self._may_be_registered() or clock() < (self.config.wait_until or 0)
        is_skipped = code in NOT_OUR_TURN or (code in REJECTED and not may_retry)
        if is_skipped and slot is not None and self._may_have_slot:
            raise Unavailable(
                f"cannot tell who took slot {slot} of {election}: an earlier request of this "
                "process may have taken it; check whether another process has done the work"
            )
        taken = failure.slot if isinstance(failure, Refused) else None
        if code == "not_elected" and self.config.is_tick:
            log.warning("skipping slot %s of %s: it is paused, or still running", slot, election)
        elif taken and taken != slot:
            log.warning(
                "skipping slot %s of %s: the later slot %s is already taken. If a wrong clock "
                "or a manual run caused that, run `tenure forget %s` at Tenure's nodes, "
                "or rename the task on other stores",
                *(slot, election, taken, election),
            )
        self.refusal = failure if is_skipped else None
        return is_skipped

    async def _offer_leases(self, candidacy: Candidacy) -> None:
        """Offers the tenure whenever it has time left. Returns only while no body runs."""

        def is_over() -> bool:
            return self.stopped or not candidacy.is_active

        def has_time() -> bool:
            return candidacy.deadline - clock() > candidacy.stop_time

        while True:
            await self.notifier.wait_async(lambda: is_over() or has_time())
            if is_over() or candidacy.token is None:
                return
            self._arm_timer(candidacy)
            lease = Lease(candidacy.deadline, candidacy.stop_time, self.notifier)
            offer = Leadership(candidacy.token, lease.deadline, lease.stop_time, lease)
            has_waited = clock() - candidacy.queued_since > MAX_UNCONTESTED_WAIT
            offer.uncontested = not (self._contested or has_waited)
            self._offer = offer
            self.notifier.notify()
            await self._wait_for_body(offer, candidacy.ttl)
            if self._timer:
                self._timer.set(0)
            if lease.stepped_down:
                return

    async def _wait_for_body(self, offer: Leadership, ttl: float) -> None:
        """Waits until the body has returned. Steps down if the application does not start it."""
        lease = offer._lease
        election = self.config.election
        wait = self.notifier.wait_async

        def has_returned() -> bool:
            return lease.returned or self.has_left

        if not await wait(lambda: has_returned() or lease.taken, max(self.config.hang, ttl)):
            offer.step_down()
            if not lease.taken:  # Read after the stop: a later `_take` rejects this offer.
                log.warning("releasing %s: its event loop or thread is not running", election)
                return self.give_back(offer)
        await wait(lambda: has_returned() or lease.reason)
        if not await wait(has_returned, ttl):
            log.warning(
                "the body for %s was told to stop %g s ago and is still running; it should call "
                "check() or sleep() of its leadership",
                *(election, ttl),
            )
            await wait(has_returned)
        return self.give_back(offer)

    def _on_change(self) -> None:
        """Applies the state of the candidacy to the running body."""
        candidacy = self._candidacy
        if candidacy and not candidacy.lost and clock() < candidacy.deadline:
            self._id.led_at = clock()
        if candidacy and candidacy.has_ended and candidacy.token is not None:
            self._leave_queue()  # A body that overruns must not hold up the next caller.
        lease = self._offer._lease if self._offer else None
        if lease is None or lease.returned or candidacy is None:
            self.notifier.notify()
        elif candidacy.lost:
            lease.deadline = 0.0
            lease.renewable = False
            lease.stop("lost")
        else:
            lease.extend(candidacy.deadline)
            self._arm_timer(candidacy)
            if candidacy.failure or candidacy.is_stranded:
                lease.renewable = False
                lease.stop("disconnected")
            elif candidacy.hand_over:
                lease.stop("hand_over")

    def _arm_timer(self, candidacy: Candidacy) -> None:
        if self._timer:
            self._timer.set(candidacy.deadline - candidacy.stop_time / 10)
