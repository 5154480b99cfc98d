"""Work that logs its token and the time 20 times a second, for the random store faults.

With a number of seconds, it is a command. Without one, it campaigns through its agent.
"""

import os
import signal
import sys
import time

INTERVAL = 0.05
STOP_TIME = 1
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


def lead(leadership):
    # The clock is read before the check, so a stall cannot move a line past the lease.
    while (now := time.monotonic()) and leadership.check():
        log("program", leadership.token, now)


if len(sys.argv) > 1:
    run_command(float(sys.argv[1]))
else:
    import tenure

    tenure.campaign("program").lead(lead)
