"""An application for gunicorn, and its configuration. The master leads before it forks."""

import os
import queue
from typing import Any

import common

import tenure

masters: queue.Queue[tenure.Leadership] = queue.Queue()
campaign = tenure.campaign(common.ELECTION, ttl=30)


def lead_as_master(leadership: tenure.Leadership) -> None:
    masters.put(leadership)
    leadership.sleep()


def when_ready(_server: object) -> None:
    tenure.campaign(f"{common.ELECTION}-master", ttl=30).start(lead_as_master)
    masters.put(masters.get())


def post_fork(_server: object, _worker: object) -> None:
    common.emit("inherits", int(masters.get().check()))
    campaign.start(lead_as_worker)


def lead_as_worker(leadership: tenure.Leadership) -> None:
    common.emit("pid", os.getpid())
    common.body(leadership)


def app(_request: object, _respond: object) -> Any:
    return []
