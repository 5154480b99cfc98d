"""The package leaves its host process as it is: signals, exit, event loops and reloaders."""

import os
import re
import time
from signal import SIGKILL, SIGTERM

import pytest
from support import HERE, Harness, assert_no_stale_work, free_address, request_json, until

import tenure

GREEN = """
import asyncio, contextlib, subprocess, common, tenure
def body(leadership):
    leadership.sleep(0.2)
    with contextlib.suppress(RuntimeError):
        common.emit("sees_a_loop", bool(asyncio.get_running_loop()))
    subprocess.run(["true"])
    common.body(leadership)
tenure.campaign(common.ELECTION).lead(body)
"""


@pytest.mark.parametrize(
    "patch",
    ["from gevent import monkey; monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"],
    ids=["gevent", "eventlet"],
)
def test_green_threads_keep_signals_and_see_no_event_loop(harness: Harness, patch: str) -> None:
    process = harness.python("-Wignore", "-c", patch + GREEN)
    process.wait_for("work")
    process.send(SIGTERM)
    assert process.exit_code() == -SIGTERM
    assert not process.events("sees_a_loop")


SIGNAL_WHILE_LOGGING = """
import logging, signal, threading, common, tenure
logging.basicConfig(level=logging.INFO)
leads = threading.Event()
def body(leadership):
    leads.set()
    leadership.sleep()
    logging.info("stopping")
campaign = tenure.campaign(common.ELECTION).start(body)
class Interrupts:
    def __str__(self):
        signal.raise_signal(signal.SIGTERM)
        return ""
leads.wait()
with campaign.close_on_signal():
    logging.info("%s", Interrupts())
"""


def test_the_documented_signal_handler_does_not_deadlock(harness: Harness) -> None:
    process = harness.python("-c", SIGNAL_WHILE_LOGGING)
    assert process.exit_code() == 0 and "stopping" in process.output


CRASHES = """
import threading, common, tenure
leads = threading.Event()
tenure.campaign(common.ELECTION, ttl=2, hang=600).start(lambda _: (leads.set(), threading.Event().wait()))
leads.wait()
raise RuntimeError
"""  # noqa: E501


def test_a_crashed_program_exits_although_its_body_is_stuck(harness: Harness) -> None:
    process = harness.python("-c", CRASHES)
    assert process.exit_code() == 1 and "is still running" in process.output


ENDS_BESIDE_BODY = """
import sys, threading, common, tenure
def body(leadership):
    leads.set()
    leadership.sleep(600)
    common.emit("over", leadership.token)
leads = threading.Event()
tenure.campaign(common.ELECTION, ttl=30).start(body)
leads.wait()
"""


def has_alarm(harness: Harness) -> bool:
    """Starts a healthy leader, because the record of a stopped service does not say."""

    def work() -> dict[str, object] | None:
        election = request_json(f"{harness.url}/v1/elections/{harness.election}")
        is_next = (election["leader"] or {}).get("id") == "next"
        return election["work"] if is_next and "failing" in (election["work"] or {}) else None

    campaign = tenure.campaign(harness.election, at=harness.url, id="next", ttl=30)
    with campaign.start(lambda leadership: leadership.sleep()):
        record = until("the next leader", work)
    return bool(record["failing"] or record["restarting"])


@pytest.mark.parametrize(
    ("end", "is_failing"),
    [
        ("raise RuntimeError", True),
        ("raise KeyboardInterrupt", False),
        ("raise SystemExit(1)", False),
        ("sys.ps1 = '>>> '; raise RuntimeError", False),
    ],
)
def test_only_a_loop_of_uncaught_exceptions_fails_the_service(
    harness: Harness, end: str, is_failing: bool
) -> None:
    for _ in range(4):
        process = harness.python("-c", ENDS_BESIDE_BODY + end)
        process.exit_code()
        assert process.events("over")
    assert has_alarm(harness) == is_failing


def test_untidy_shutdowns_in_a_deploy_raise_no_alarm(harness: Harness) -> None:
    program = ENDS_BESIDE_BODY + "raise OSError"
    with tenure.campaign(harness.election, at=harness.url, ttl=30).leadership():
        processes = [harness.python("-c", program) for _ in range(4)]
        harness.wait_for_queue(4)
    assert [process.exit_code() for process in processes] == [1] * 4
    assert not has_alarm(harness)


PID_APP = """
import os, common, tenure
def body(leadership):
    while leadership.sleep(0.1):
        common.emit("pid", os.getpid())
tenure.campaign(common.ELECTION).start(body)
"""


def test_the_parent_of_runserver_never_leads(harness: Harness) -> None:
    settings = "SECRET_KEY = 'x'; DEBUG = True; ROOT_URLCONF = 'app'; urlpatterns = []"
    slow_start = f"import time; time.sleep(1); {settings}"
    (harness.folder / "app.py").write_text(PID_APP + slow_start)
    server = harness.python("-m", "django", "runserver", free_address(), "--settings=app")
    assert server.wait_for("pid").token != server.popen.pid


LOCAL_APP = """
import os, common, tenure
node = tenure.local()
def body(leadership):
    common.emit("pid", os.getpid())
    common.body(leadership)
tenure.campaign(common.ELECTION, at=node, **common.OPTIONS).start(body)
print("node at", node.url, "is up", flush=True)
async def app(*_): pass
"""


@pytest.mark.parametrize("server", ["uvicorn --uds=web.sock", "gunicorn --bind=unix:web.sock"])
def test_the_workers_of_a_server_share_a_local_node(harness: Harness, server: str) -> None:
    (harness.folder / "app.py").write_text(LOCAL_APP)
    home = {"TMPDIR": str(harness.folder), "HOME": str(harness.folder)}
    process = harness.python("-m", *server.split(), "--workers=3", "app:app", **home)
    until("three workers", lambda: process.output.count("node at") == 3)
    assert len(set(re.findall(r"node at (\S+)", process.output))) == 1


def test_another_process_restarts_a_shared_local_node(harness: Harness) -> None:
    program = LOCAL_APP.replace("local()", "local('data')") + "import time; time.sleep(600)"
    first = harness.python("-c", program)
    first.wait_for("work")
    second = harness.python("-c", program)
    until("the second", lambda: "node at" in second.output)
    assert second.output == first.output and not second.events("work")
    os.kill(first.popen.pid, SIGKILL)
    assert second.wait_for("work", after=time.time_ns()).token > first.events("work")[0].token
    assert_no_stale_work(first, second)


def test_the_test_double_needs_no_import_of_its_own(harness: Harness) -> None:
    assert harness.python("-c", "import tenure; tenure.testing.Store()").exit_code() == 0


def test_a_waiting_candidate_is_not_warned_about_its_own_id(harness: Harness) -> None:
    address = free_address()
    harness.url = f"http://{address}"
    node = harness.node(f"--http={address}")
    with tenure.campaign(harness.election, at=address, ttl=8).leadership():
        waiting = harness.worker("--ttl-ms 3000")
        harness.wait_for_queue()
        node.close()
        harness.node(f"--http={address}")
    waiting.wait_for("work")
    assert "contends" not in waiting.output


def test_no_stack_of_another_thread_is_read(harness: Harness) -> None:
    """Regression: that crashed Python 3.11."""
    program = "import sys, django.utils.autoreload, common, tenure; del sys._current_frames\n"
    program += "tenure.campaign(common.ELECTION).lead(common.step)"
    assert harness.python("-c", program).exit_code() == 0


def test_the_documented_guard_for_the_reloader_of_flask(harness: Harness) -> None:
    guard = re.findall(r"`(werkzeug[^`]+)`", (HERE.parent / "README.md").read_text())[0]
    app = PID_APP.replace("\ntenure.", f"\nimport flask, werkzeug\nif {guard}: tenure.")
    run = f"flask.Flask('app').run(port={free_address().split(':')[1]}, use_reloader=True)"
    (harness.folder / "app.py").write_text(app + run)
    server = harness.python("app.py")
    assert server.wait_for("pid").token != server.popen.pid


FORKS = """
import os, signal, time, tenure
from django.conf import settings
from tenure.django import LeaderCommand
class Command(LeaderCommand):
    def lead(self, leadership, **options):
        # The signal arrives both before and after the child has begun to run.
        for delay in (0, 0, 0, 0, 0.2):
            if not (child := os.fork()):
                time.sleep(10)
                os._exit(0)
            time.sleep(delay)
            os.kill(child, signal.SIGTERM)
            assert os.waitpid(child, 0)[1] == signal.SIGTERM
        signal.raise_signal(signal.SIGTERM)
        leadership.sleep()
settings.configure(TENURE={"ttl": 120})
Command().handle(election=os.environ["ELECTION"])
"""


def test_sigterm_ends_a_forked_child(harness: Harness) -> None:
    assert harness.python("-Wignore", "-c", FORKS).exit_code() == 0


LAST_STEP = """
import concurrent.futures, queue, common, tenure
started = queue.Queue()
def body(leadership):
    started.put(True)
    leadership.sleep()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(common.emit, "over").result()
tenure.campaign(common.ELECTION, ttl=120).start(body)
idle_pool = concurrent.futures.ThreadPoolExecutor()
idle_pool.submit(started.get).result()
"""


def test_the_last_step_can_use_a_thread_pool(harness: Harness) -> None:
    process = harness.python("-c", LAST_STEP)
    assert process.exit_code() == 0 and process.events("over")


OUTLIVES_MAIN = """
import threading, common, tenure
worked = threading.Event()
def body(leadership):
    threading.main_thread().join()
    if leadership.sleep(0.5):
        worked.set()
tenure.campaign(common.ELECTION, ttl=120).start(body)
threading.Thread(target=worked.wait).start()
"""


def test_a_campaign_goes_on_while_another_thread_keeps_the_process(harness: Harness) -> None:
    assert harness.python("-c", OUTLIVES_MAIN).exit_code() == 0


UWSGI_APP = """
import common, tenure, uwsgidecorators
def application(*_): pass
def start():
    tenure.campaign(common.ELECTION).start(common.body)
    common.emit("started")
"""


@pytest.mark.parametrize(
    ("call", "option"),
    [
        ("start()", "--master"),
        ("start()", "--lazy-apps"),
        ("uwsgidecorators.postfork(start)", "-M"),
    ],
)
def test_only_the_master_of_uwsgi_gets_a_warning(harness: Harness, call: str, option: str) -> None:
    (harness.folder / "site_app.py").write_text(UWSGI_APP + call)
    options = f"--master {option} --enable-threads -p 2 --http-socket web.sock --module site_app"
    server = harness.python("-c", "import pyuwsgi; pyuwsgi.run()", *options.split())
    server.wait_for("started")
    assert ("uWSGI's master" in server.output) == (option == "--master")
