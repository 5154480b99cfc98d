"""`tenure agent` on PostgreSQL, with real web servers and the installed packages."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from signal import SIGINT, SIGKILL, SIGTERM, Signals

import pytest
from support import Harness, Process, assert_no_stale_work, free_address, request_json, until, work

from check_readme import ROOT, blocks, readme
from test_packages import PROGRAM, npm_install, run

# Longer than any wait, so a takeover proves a release.
TTL = 120
APP = """
import os, time
def emit(word, token): os.write(1, f"{word} {token} {time.time_ns()}\\n".encode())
def bill(leadership):
    while leadership.check():
        if os.path.exists("fail"):
            os.remove("fail")
            emit("fails", leadership.token)
            raise RuntimeError("the query failed")
        emit("work", leadership.token)
        leadership.sleep(0.1)
    time.sleep(0.3)
    emit("over", leadership.token)
def app(environ, respond):
    respond("200 OK", [])
    return [b"ok"]
"""
ASGI = f"""
import fastapi, tenure.asgi
from app import bill
app = fastapi.FastAPI(lifespan=tenure.asgi.lifespan(tenure.campaign("billing", ttl={TTL}), bill))
app.get("/")(lambda: "ok")
"""
DJANGO = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"], SECRET_KEY="test")
urlpatterns = [path("", lambda request: HttpResponse("ok"))]
application = get_wsgi_application()
"""
# Replaces the body of the README's Express example.
EXPRESS_BODY = f"""
  const {{ existsSync, rmSync }} = await import('node:fs');
  const emit = (word) => console.log(`${{word}} ${{token}} ${{Date.now()}}000000`);
  for (; check(); await sleep(100)) {{
    if (existsSync('fail')) {{
      rmSync('fail');
      emit('fails');
      throw new Error('the query failed');
    }}
    emit('work');
  }}
  await sleep(300);
  emit('over');
  await sleep(2);
}}, {{ ttlMs: {TTL}000 }});
"""
SERVERS = {
    "gunicorn": "gunicorn -w 2 -b ADDRESS -c hook.py app:app",
    "gevent": "gunicorn -w 2 -b ADDRESS -c hook.py -k gevent --preload app:app",
    "uvicorn": "uvicorn --workers 2 --port PORT asgi:app",
    "django": "gunicorn -w 2 -b ADDRESS wsgi",
    "express": "node express.mjs",
}
SCRIPT = """
import app, sys, tenure
campaign = tenure.campaign("billing", ttl=float(sys.argv[1]))
with campaign.close_on_signal():
    campaign.lead(app.bill)
sys.exit(7)
"""


class Database:
    def __init__(self, folder: Path) -> None:
        self._bin = max(Path("/usr/lib/postgresql").glob("*/bin"))
        self._folder = folder
        self._user = None if os.geteuid() else "nobody"
        self._server: subprocess.Popen[bytes] | None = None
        self._port = free_address().split(":")[1]
        self.url = f"postgres://app@127.0.0.1:{self._port}/postgres?sslmode=disable"
        if self._user:
            shutil.chown(folder, self._user)
        assert self._spawn("initdb", "-N", "-U", "app", "-A", "trust").wait() == 0

    def _spawn(self, name: str, *options: str) -> subprocess.Popen[bytes]:
        command = [str(self._bin / name), "-D", "data", *options]
        return subprocess.Popen(command, cwd=self._folder, user=self._user)

    def start(self) -> None:
        self._server = self._spawn("postgres", "-h", "127.0.0.1", "-p", self._port, "-k", "", "-F")
        probe = [str(self._bin / "pg_isready"), "-q", "-d", self.url]
        until("PostgreSQL", lambda: subprocess.call(probe) == 0)

    def stop(self) -> None:
        if self._server:
            self._server.send_signal(SIGINT)
            self._server.wait()


@pytest.fixture
def database() -> Iterator[Database]:
    with tempfile.TemporaryDirectory() as folder:
        database = Database(Path(folder))
        yield database
        database.stop()


@pytest.fixture(scope="module")
def project(dist: Path) -> Iterator[Path]:
    """Has both wheels in `site`, and both npm packages in `node_modules`."""
    source = ROOT / "clients/typescript"
    run(source / "worker", "--build")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        run("pip", "install", "--no-index", "--target", folder / "site", *dist.glob("*.whl"))
        run("npm", "pack", "--ignore-scripts", "--pack-destination", folder, cwd=source)
        npm_install(folder, *dist.glob("*.tgz"), *folder.glob("*.tgz"))
        (folder / "node_modules/express").symlink_to(source / "node_modules/express")
        yield folder


def example(text: str, language: str, words: str) -> str:
    return next(block for block in blocks(text, language) if words in block)


class Host(Harness):
    """Starts replicas in a directory of the project."""

    def __init__(self, project: Path, url: str) -> None:
        super().__init__("", Path(tempfile.mkdtemp(dir=project)), "billing")
        self._project, self._url = project, url
        self._replicas: dict[Process, str] = {}

        def python(name: str) -> str:
            block = example(readme("python"), "python", f"# {name}")
            return block.replace('"billing"', f'"billing", ttl={TTL}')

        express = example(readme("typescript"), "js", "start('outbox'")
        express = express.replace("?? 3000,", "?? 3000, '127.0.0.1',")
        head, _, body = express.partition("\n  while (check())")
        files = {"app.py": APP, "asgi.py": ASGI, "script.py": SCRIPT}
        files["hook.py"] = python("gunicorn.conf.py")
        files["wsgi.py"] = DJANGO + python("wsgi.py")
        files["express.mjs"] = head + EXPRESS_BODY + body.partition("\n});\n")[2]
        for name, text in files.items():
            (self.folder / name).write_text(text)

    def replica(self, line: str, **variables: str) -> Process:
        programs = "node_modules/.bin" if " node " in line else "site/bin"
        path = f"{self._project / programs}:{os.environ['PATH']}"
        mark = f"{self.folder}/{len(self._replicas)}"
        defaults = {
            "PATH": path,
            "TENURE_URL": self._url,
            "REPLICA": mark,
            "HOME": str(self.folder),
        }
        defaults["PYTHONPATH"] = str(self._project / "site")
        process = self.start("sh", "-c", f"exec {line}", **{**defaults, **variables})
        self._replicas[process] = f"REPLICA={mark}"
        return process

    def processes(self, replica: Process) -> dict[int, list[str]]:
        """The environment of each of its processes."""
        found = {}
        for file in Path("/proc").glob("[0-9]*/environ"):
            with contextlib.suppress(OSError):
                variables = file.read_text(errors="replace").split("\0")
                if self._replicas[replica] in variables:
                    found[int(file.parent.name)] = variables
        return found

    def signal_all(self, replica: Process, number: Signals) -> None:
        for pid in self.processes(replica):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def port(self, replica: Process) -> str:
        def find() -> str | None:
            variables = self.processes(replica).get(replica.popen.pid, [])
            return dict(each.partition("=")[::2] for each in variables).get("TENURE_HTTP")

        return f"http://{until('the command', find)}"

    def helpers(self, replica: Process) -> list[int]:
        """Waits for the agent and its standby, and returns them in that order."""

        def find() -> list[int] | None:
            found = self.processes(replica)
            pairs = ([agent, standby] for agent in found for standby in found)
            return next((it for it in pairs if f"TENURE_AGENT_ROLE={it[0]}" in found[it[1]]), None)

        return until("an agent and its standby", find)


@pytest.fixture
def host(project: Path, database: Database) -> Iterator[Host]:
    host = Host(project, database.url)
    with host.cleanup():
        yield host


def get(url: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with contextlib.suppress(OSError), opener.open(url, timeout=60) as response:
        return str(response.read().decode())
    return ""


@pytest.mark.parametrize("server", SERVERS)
def test_deploy_database_restart_and_failing_body(
    host: Host, database: Database, server: str
) -> None:
    sites: dict[Process, str] = {}

    def start() -> Process:
        address = free_address()
        port = address.split(":")[1]
        line = SERVERS[server].replace("ADDRESS", address).replace("PORT", port)
        replica = host.replica(f"tenure agent -- {line}", PORT=port)
        sites[replica] = f"http://{address}/"
        until("the site", lambda: get(sites[replica]))
        return replica

    old = start()
    until("the cause", lambda: "store is unavailable: " in old.output)
    assert "port is reachable" not in old.output
    database.start()
    token = old.wait_for("work").token
    new = start()
    old.wait_for("work", after=time.time_ns() + 10**9)
    assert not new.events("work")

    until("its agent", lambda: "listening" in old.output)
    host.signal_all(old, SIGTERM)
    returned, resumed = old.wait_for("over"), new.wait_for("work")
    assert resumed.nanos > returned.nanos and resumed.token > token
    print(f"{server} handed over in {(resumed.nanos - returned.nanos) // 10**6} ms")
    assert old.exit_code() in (0, -SIGTERM)
    until("the end of its agent", lambda: not host.processes(old))

    live = [new, start()]
    database.stop()
    assert all(get(sites[replica]) for replica in live)
    database.start()
    new.wait_for("work", after=time.time_ns())

    (host.folder / "fail").touch()
    failed = new.wait_for("fails")
    until("another tenure", lambda: any(line.token > failed.token for line in work(*live)))
    until("the error", lambda: "the query failed" in new.output)
    assert all(get(sites[replica]) for replica in live)
    assert_no_stale_work(old, *live)


@pytest.mark.parametrize("programs", ["site/bin", "node_modules/.bin"])
def test_the_guide_runs_as_printed(
    host: Host, database: Database, project: Path, programs: str
) -> None:
    guide = (ROOT / "docs/programs.md").read_text()
    (host.folder / "bill.py").write_text(example(guide, "python", "# bill.py"))
    line = example(guide, "sh", "tenure agent --")
    path = f"{project / programs}:{os.environ['PATH']}"
    database.start()
    first = host.replica(line, PATH=path)
    until("the first to bill", lambda: "billing with token" in first.output)
    second = host.replica(line, PATH=path)
    first.send(SIGKILL)
    until("the second to bill", lambda: "billing with token" in second.output)
    until("the end of its agent", lambda: not host.processes(first))


def test_agent_and_standby_replace_each_other(host: Host, database: Database) -> None:
    database.start()
    replica = host.replica("tenure agent -- python3 script.py 5")

    def kill(victim: int) -> None:
        token = replica.wait_for("work", after=time.time_ns()).token
        helpers = host.helpers(replica)
        os.kill(helpers[victim], SIGKILL)
        until("its end", lambda: helpers[victim] not in host.processes(replica))
        assert helpers[1 - victim] == host.helpers(replica)[0]
        if victim == 0:
            until("work", lambda: work(replica)[-1].token > token)

    for victim in (1, 0, 0):
        kill(victim)
    assert "balancer" not in replica.output
    replica.send(SIGTERM)
    assert replica.exit_code() == 7


def test_the_command_takes_over_the_process(host: Host) -> None:
    script = "import os; print('pid', os.getpid(), 1, flush=True); os.wait()"
    replica = host.replica(f'tenure agent -- python3 -c "{script}"')
    assert replica.exit_code() == 1 and "ChildProcessError" in replica.output
    assert replica.wait_for("pid").token == replica.popen.pid

    missing = host.replica("tenure agent -- ./missing")
    assert missing.exit_code() == 127 and "cannot run ./missing" in missing.output
    for scheme in ("mysql", "mongodb+srv"):
        refused = host.replica(f"tenure agent --url {scheme}://127.0.0.1/app -- echo started")
        assert refused.exit_code() == 2 and "elect in Redis" in refused.output
        assert "started" not in refused.output


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can be another user")
def test_other_users_need_the_token(host: Host) -> None:
    (host.folder / "token").write_text("0123456789abcdef")

    def status(replica: Process, *options: str) -> str:
        until("the agent", lambda: get(f"{host.port(replica)}/v1"))
        command = ["curl", "-q", "-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}"]
        command += [*options, f"{host.port(replica)}/v1"]
        return subprocess.check_output(command, user=3001, cwd="/", text=True)

    private = host.replica("tenure agent -- sleep 1000")
    assert status(private) == "403"
    shared = host.replica("tenure agent --http 127.0.0.1:0 --http-token-file token -- sleep 1000")
    assert status(shared, "-H", "Authorization: Bearer 0123456789abcdef") == "200"
    variables = host.processes(shared)[shared.popen.pid]
    assert f"TENURE_HTTP_TOKEN_FILE={host.folder}/token" in variables


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can be another user")
@pytest.mark.parametrize(("namespace", "status"), [("", "200"), ("unshare --user", "403")])
def test_nobody_is_a_user_unless_it_stands_for_unmapped_ones(
    host: Host, namespace: str, status: str
) -> None:
    nobody = f"setpriv --reuid=65534 --regid=65534 --clear-groups {namespace}"
    if subprocess.call([*nobody.split(), "true"]):
        pytest.skip("users cannot create namespaces")
    # The agent responds with 503 while it starts.
    script = 'curl -qs --noproxy "*" --retry 4 -w "status=%{http_code}\\n" $TENURE_HTTP/v1'
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        program = shutil.copy(PROGRAM, folder)
        replica = host.replica(f"{nobody} {program} agent -- sh -c '{script}'")
        assert replica.exit_code() == 0 and f"status={status}" in replica.output


def test_a_fixed_port_is_taken_over_after_a_crash(host: Host, database: Database) -> None:
    database.start()
    line = f"tenure agent --http {free_address()} -- python3 script.py {TTL}"
    replica = host.replica(line)
    for _ in range(3):
        replica.wait_for("work")
        replica.send(SIGKILL)
        replica = host.replica(line)
    replica.wait_for("work")
    assert host.replica(line).exit_code() == 4


def test_a_shared_agent_serves_the_release_before_it_exits(host: Host, database: Database) -> None:
    database.start()
    address = free_address()
    agent = host.start(PROGRAM, "agent", "--url", database.url, "--http", address)
    first = host.replica(f"python3 script.py {TTL}", TENURE_HTTP=address)
    first.wait_for("work")
    second = host.replica(f"tenure agent -- python3 script.py {TTL}")
    agent.send(SIGTERM)
    assert second.wait_for("work").nanos > first.wait_for("over").nanos
    assert agent.exit_code() == 0


def test_a_leader_that_never_releases_delays_the_agent_for_one_lease(
    host: Host, database: Database
) -> None:
    database.start()
    address = free_address()
    agent = host.start(PROGRAM, "agent", "--url", database.url, "--http", address)
    until("the agent", lambda: get(f"http://{address}/readyz"))
    path = "/v1/elections/billing/candidates/a"
    with socket.create_connection(("127.0.0.1", int(address.split(":")[1])), 60) as connection:
        connection.sendall(f"PUT {path}?ttl_ms=8000 HTTP/1.1\r\nHost: {address}\r\n\r\n".encode())
        with connection.makefile() as events:
            port_id = next(json.loads(line) for line in events if '"contends"' in line)["port"]
            assert any('"elected"' in line for line in events)
            signalled = agent.send(SIGTERM)
            assert any('"hand_over"' in line for line in events)
        assert agent.exit_code() == 0 and time.time_ns() - signalled > 7 * 10**9

    # The port that the client knew is gone, and no load balancer is to blame.
    host.start(PROGRAM, "agent", "--url", database.url, "--http", address)
    until("the agent", lambda: get(f"http://{address}/readyz"))
    problem = request_json(f"http://{address}{path}/check?port={port_id}", {})
    assert problem["title"] == "the agent or node has restarted"
