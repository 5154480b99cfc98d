"""The package leaves its host process as it is: signals, exit, event loops and reloaders."""

from __future__ import annotations

import os
import re
import time
from signal import SIGKILL, SIGTERM

import pytest
from support import HERE, Stage, assert_no_stale_work, free_address, until

import tenure

GREEN = """
import asyncio, contextlib, subprocess, common, tenure
def body(leadership):
    leadership.sleep(0.2)
    with contextlib.suppress(RuntimeError):
        common.say("sees_a_loop", bool(asyncio.get_running_loop()))
    subprocess.run(["true"])
    common.body(leadership)
tenure.campaign(common.ELECTION).lead(body)
"""


@pytest.mark.parametrize(
    "patch",
    ["from gevent import monkey; monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"],
    ids=["gevent", "eventlet"],
)
def test_green_threads_keep_signals_and_see_no_event_loop(stage: Stage, patch: str) -> None:
    process = stage.python("-Wignore", "-c", patch + GREEN)
    process.says("work")
    process.send(SIGTERM)
    assert process.exit_code() == -SIGTERM
    assert not process.said("sees_a_loop")


SIGNAL_WHILE_LOGGING = """
import logging, signal, threading, common, tenure
logging.basicConfig(level=logging.INFO)
leads = threading.Event()
def body(leadership):
    leads.set()
    leadership.sleep()
    logging.info("stopping")
campaign = tenure.campaign(common.ELECTION).start(body)
HANDLER
class Interrupts:
    def __str__(self):
        signal.raise_signal(signal.SIGTERM)
        return ""
leads.wait()
logging.info("%s", Interrupts())
"""


def test_the_documented_signal_handler_does_not_deadlock(stage: Stage) -> None:
    handler = re.findall(r"`(signal\.signal[^`]+)`", (HERE.parent / "README.md").read_text())[0]
    process = stage.python("-c", SIGNAL_WHILE_LOGGING.replace("HANDLER", handler))
    assert process.exit_code() == 0 and "stopping" in process.other


CRASHES = """
import threading, common, tenure
leads = threading.Event()
tenure.campaign(common.ELECTION, ttl=2, hang=600).start(lambda _: (leads.set(), threading.Event().wait()))
leads.wait()
raise RuntimeError
"""  # noqa: E501


def test_a_crashed_program_exits_although_its_body_is_stuck(stage: Stage) -> None:
    process = stage.python("-c", CRASHES)
    assert process.exit_code() == 1 and "is still running" in process.other


FLASK_APP = """
import os, flask, common, tenure
def body(leadership):
    while leadership.sleep(0.1):
        common.say("pid", os.getpid())
tenure.campaign(common.ELECTION).start(body)
flask.Flask("app").run(port=int(os.environ["PORT"]), use_reloader=True)
"""


def test_the_parent_of_a_reloader_does_not_lead(stage: Stage) -> None:
    (stage.folder / "app.py").write_text(FLASK_APP)
    server = stage.python("app.py", PORT=free_address().split(":")[1])
    until(
        "the child to lead",
        lambda: {line.token for line in server.said("pid")} - {server.popen.pid},
    )


def test_the_parent_of_runserver_never_leads(stage: Stage) -> None:
    settings = "SECRET_KEY = 'x'; DEBUG = True; ROOT_URLCONF = 'app'; urlpatterns = []"
    slow_start = f"import time; time.sleep(1); {settings}"
    (stage.folder / "app.py").write_text(FLASK_APP.split("flask.Flask")[0] + slow_start)
    server = stage.python("-m", "django", "runserver", free_address(), "--settings=app")
    assert server.says("pid").token != server.popen.pid


LOCAL_APP = """
import os, common, tenure
node = tenure.local()
def body(leadership):
    common.say("pid", os.getpid())
    common.body(leadership)
tenure.campaign(common.ELECTION, at=node, **common.OPTIONS).start(body)
print("node at", node.url, "is up", flush=True)
async def app(*_): pass
"""


@pytest.mark.parametrize("server", ["uvicorn --uds=web.sock", "gunicorn --bind=unix:web.sock"])
def test_the_workers_of_a_server_share_a_local_node(stage: Stage, server: str) -> None:
    (stage.folder / "app.py").write_text(LOCAL_APP)
    home = {"TMPDIR": str(stage.folder), "HOME": str(stage.folder)}
    process = stage.python("-m", *server.split(), "--workers=3", "app:app", **home)
    until("three workers", lambda: process.other.count("node at") == 3)
    assert len(set(re.findall(r"node at (\S+)", process.other))) == 1


def test_another_process_restarts_a_shared_local_node(stage: Stage) -> None:
    program = LOCAL_APP.replace("local()", "local('data')") + "import time; time.sleep(600)"
    first = stage.python("-c", program)
    first.says("work")
    second = stage.python("-c", program)
    until("the second", lambda: "node at" in second.other)
    assert second.other == first.other and not second.said("work")
    os.kill(first.popen.pid, SIGKILL)
    assert second.says("work", after=time.time_ns()).token > first.said("work")[0].token
    assert_no_stale_work(first, second)


def test_the_test_double_needs_no_import_of_its_own(stage: Stage) -> None:
    assert stage.python("-c", "import tenure; tenure.testing.Store()").exit_code() == 0


def test_a_waiting_candidate_is_not_warned_about_its_own_id(stage: Stage) -> None:
    address = free_address()
    stage.url = f"http://{address}"
    node = stage.node(f"--http={address}")
    with tenure.campaign(stage.election, at=address, ttl=8).leadership():
        waiting = stage.worker("--ttl-ms 3000")
        stage.waits()
        node.close()
        stage.node(f"--http={address}")
    waiting.says("work")
    assert "contends" not in waiting.other
