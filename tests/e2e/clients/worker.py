"""Leads an election until it is told to stop, and says when; or, as "watcher", what it hears of it."""

import json
import signal
import sys
import threading
import time

import tenure

url, name = sys.argv[1:]
stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())


def say(event, **more):
    print(json.dumps({"event": event, **more}), flush=True)


if name.startswith("watcher"):
    for event in tenure.observe(url, "eu/jobs"):
        say("heard", what=event["event"], leader=event["leader"])

leadership = None
with tenure.campaign(url, "eu/jobs", name, ttl_ms=1500, value="from Python") as campaign:
    for leadership in campaign:
        say("leads", token=leadership.token)
        while not stop.is_set():
            now = time.monotonic_ns()
            if not leadership.check():
                break
            say("acts", mono_ns=now, token=leadership.token)
            time.sleep(0.01)
        say("stopped")
say("left", believes=leadership is not None and leadership.check())
