"""Work that logs its token and the time 20 times a second, for the random store faults.

With a number of seconds, it is a command. Without one, it campaigns through its agent: for one
service, for many tenants that log less often, for a stream of locks, and for one lock under
changing ids.
"""

import contextlib
import functools
import itertools
import os
import signal
import sys
import threading
import time

INTERVAL = 0.05
STOP_TIME = 1
TENANT_INTERVAL = 2
TENANT_TTL = 10
ORDERS = 5000
SHIFT_TIME = 0.3
LOG = os.open("work.log", os.O_WRONLY | os.O_APPEND)


def log(election, token, now):
    replica, tick = os.environ["REPLICA"], os.environ.get("TENURE_SLOT") or "-"
    os.write(LOG, f"{election} {token} {replica} {os.getpid()} {tick} {now}\n".encode())
    time.sleep(INTERVAL)


def run_command(seconds):
    deadlines = [time.monotonic() + seconds]
    signal.signal(signal.SIGTERM, lambda *_: deadlines.append(time.monotonic() + STOP_TIME))
    while (now := time.monotonic()) < min(deadlines):
        log(os.environ["TENURE_ELECTION"], os.environ["TENURE_TOKEN"], now)


def lead(election, pause, leadership):
    # The clock is read before the check, so a stall cannot move a line past the lease.
    while (now := time.monotonic()) and leadership.check():
        log(election, leadership.token, now)
        leadership.sleep(pause)


def hold(election, leadership):
    for _ in range(3):
        if (now := time.monotonic()) and leadership.check():
            log(election, leadership.token, now)


def log_identity(election, own_id, leadership):
    leadership.sleep(SHIFT_TIME)
    stored = tenure.leader(election)
    if stored and stored.token == leadership.token:
        with open(f"{os.environ['REPLICA']}.identities", "a") as file:
            file.write(f"{own_id} http://{own_id} is stored as {stored.id} {stored.value}\n")


def work_in_shifts():
    # The request of one client can arrive while the next leads. Among the tenants' sessions, which
    # no other lock uses, the agent gives them all the same one.
    election = f"shift/{os.environ['REPLICA']}"
    for number in itertools.count():
        own_id = f"client-{os.getpid()}-{number}"
        campaign = tenure.campaign(election, id=own_id, value=f"http://{own_id}", ttl=TENANT_TTL)
        with contextlib.suppress(tenure.Error):
            campaign.try_lead(functools.partial(log_identity, election, own_id), timeout=1)
        time.sleep(SHIFT_TIME)


if len(sys.argv) > 1:
    run_command(float(sys.argv[1]))
else:
    import tenure

    tenure.campaign("program").start(functools.partial(lead, "program", 0))
    for tenant in [*range(int(os.environ["TENANTS"])), f"last-{os.environ['REPLICA']}"]:
        name = f"tenant/{tenant}"
        campaign = tenure.campaign(name, service=False, ttl=TENANT_TTL)
        campaign.start(functools.partial(lead, name, TENANT_INTERVAL))
    threading.Thread(target=work_in_shifts, daemon=True).start()
    while True:
        # The replicas want the same order at the same time.
        name = f"order/{int(time.time()) % ORDERS + 1}"
        with contextlib.suppress(tenure.Error):
            tenure.campaign(name).try_lead(functools.partial(hold, name), wait=1)
        time.sleep(INTERVAL)
