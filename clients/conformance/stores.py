"""PostgreSQL and Redis servers that belong to one case."""

import os
import shutil
import signal
import tempfile
from pathlib import Path
from typing import NamedTuple

from fixture import Fixture, Port
from processes import Process, expect, until


class Store(NamedTuple):
    url: str
    server: Process

    def agent(self, fixture: Fixture, name: str = "agent") -> Port:
        return fixture.port(name, "agent", "--url", self.url).start().ready()


def redis(fixture: Fixture, max_ttl: float) -> Store:
    expect(shutil.which("redis-server"), "redis-server is not installed")
    number = fixture.reserve()
    options = ("--bind", "127.0.0.1", "--port", str(number), "--save", "")
    server = fixture.run("redis", "redis-server", *options, "--dir", str(fixture.home))
    until("Redis is ready", lambda: "Ready to accept" in server.out.read_text())
    url = f"redis://127.0.0.1:{number}?longest="
    # The first use starts a grace period of `longest=`. So it declares a short one, and is then
    # backdated, because a later and higher value would prolong it.
    first_use = ("lock", "first", "--url", f"{url}2s", "--ttl", "2s", "--wait", "30s", "--", "true")
    fixture.run("first", fixture.program, *first_use).wait_exit(0)
    backdate = ("HINCRBY", "{tenure}:server", "since", str(-round(max_ttl * 1e6)))
    fixture.run("backdate", "redis-cli", "-e", "-p", str(number), *backdate).wait_exit(0)
    return Store(f"{url}{max_ttl:.0f}s", server)


def postgres(fixture: Fixture) -> Store:
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
    initdb = shutil.which("initdb", path=f"{programs}:{os.environ['PATH']}")
    expect(initdb, "PostgreSQL is not installed")
    # Not in the case's directory, which is in memory and private.
    data = fixture.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="tenure-postgres-"))
    user: tuple[str, ...] = ()
    if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
        shutil.chown(data, "nobody")
        user = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")
    create = (str(initdb), "-D", data, "-U", "postgres", "-A", "trust", "--no-sync")
    fixture.run("initdb", *user, *create).wait_exit(0)
    number = fixture.reserve()
    options = ("-D", data, "-h", "127.0.0.1", "-p", str(number), "-k", "", "-c", "fsync=off")
    server = fixture.run("postgres", *user, str(Path(str(initdb)).with_name("postgres")), *options)
    server.quit_signal = signal.SIGQUIT  # After SIGKILL, its shared memory would stay.
    until("PostgreSQL is ready", lambda: "ready to accept connections" in server.errors())
    return Store(f"postgres://postgres@127.0.0.1:{number}/postgres?sslmode=disable", server)
