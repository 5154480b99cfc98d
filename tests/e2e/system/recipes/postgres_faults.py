#!/usr/bin/env python3
"""Runs three PostgreSQL servers under examples/postgres-primary/member.sh, on loopback, through faults.

Clients write to all servers without pause, and log each acknowledged commit. After every fault, the primary must have
all logged rows, and no server may have acknowledged a write that was sent after its successor's first commit.
"""

import argparse
import contextlib
import ctypes
import itertools
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

TIMEOUT = 90
MEMBER = Path(__file__).resolve().parents[4] / "examples/postgres-primary/member.sh"
# PostgreSQL does not run as root.
AS_USER = ["setpriv", "--reuid", "65534", "--regid", "65534", "--clear-groups"] if os.getuid() == 0 else []
PR_SET_CHILD_SUBREAPER = 36
# A host's first process, which adopts its daemons.
INIT = f"""import contextlib, ctypes, os, sys
ctypes.CDLL(None).prctl({PR_SET_CHILD_SUBREAPER}, 1)
os.spawnvp(os.P_NOWAIT, sys.argv[1], sys.argv[1:])
with contextlib.suppress(ChildProcessError):
    while True: os.wait()"""
WAL_KEEP_SEGMENTS = 16
CONFIG = f"""include '../own.conf'
unix_socket_directories = ''
shared_buffers = 8MB
dynamic_shared_memory_type = mmap
synchronous_standby_names = '*'
max_standby_streaming_delay = -1
wal_keep_size = {WAL_KEEP_SEGMENTS}MB
"""
TIMELINE = "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int"


def run(*command):
    return subprocess.run([*AS_USER, *command], check=True, stdout=subprocess.PIPE, text=True).stdout


def wait_for(what, condition):
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)
    return result


def assert_safe(condition, message):
    assert condition, f"SAFETY VIOLATION: {message}"


def descendants(pid):
    children = []
    with contextlib.suppress(OSError):
        for task in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                children += map(int, Path(f"/proc/{pid}/task/{task}/children").read_text().split())
    return children + [other for child in children for other in descendants(child)]


def send(pids, number):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def freeze(parent):
    """Stops all descendants, including those that start meanwhile."""
    frozen = set()
    while new := set(descendants(parent)) - frozen:
        send(new, signal.SIGSTOP)
        frozen |= new
    return frozen


class Host:
    def __init__(self, address):
        self.address, self.data, self.init = address, Path(address, "data").absolute(), None
        self.psql = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-h", address]
        self.log = Path(f"{address}.log")
        run("mkdir", address)
        Path(address, "own.conf").write_text(f"listen_addresses = '{address}'\n")

    def initdb(self):
        run("initdb", "-N", "-U", "postgres", "-A", "trust", "--data-checksums", "--wal-segsize=1", self.data)
        with (self.data / "postgresql.conf").open("a") as config:
            config.write(CONFIG)

    def postmaster(self):
        return int((self.data / "postmaster.pid").read_text().split()[0])

    def boot(self):
        if self.init is None:
            with self.log.open("a") as log:
                command = [sys.executable, "-c", INIT, *AS_USER, "member.sh", self.address, self.data]
                self.init = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self):
        if self.init is None:
            return
        while self.init.poll() is None:
            send(freeze(self.init.pid), signal.SIGKILL)
            time.sleep(0.01)
        self.init = None
        with contextlib.suppress(OSError, IndexError):
            segment = (self.data / "postmaster.pid").read_text().splitlines()[6].split()[1]
            subprocess.run(["ipcrm", "-m", segment], check=False, capture_output=True)

    def sql(self, query):
        return subprocess.run([*self.psql, "-c", query], check=False, capture_output=True, text=True).stdout.strip()

    def is_primary(self):
        return self.sql("select pg_is_in_recovery()") == "f"

    def expect_refusal(self):
        """Waits until this host, which lacks commits, has been elected and has declined."""
        start = len(self.log.read_text())
        wait_for("a decision", lambda: "not promoted" in self.log.read_text()[start:] or self.is_primary())
        assert_safe(not self.is_primary(), f"{self.address} was promoted without all commits")


class Cluster:
    def __init__(self):
        self.hosts = [Host(f"127.0.0.{n}") for n in (11, 12, 13)]
        self.ids = itertools.count()
        self.commits = []  # (id, host, timeline, time sent, time acknowledged)
        self.stopping = threading.Event()

    def start(self):
        first = self.hosts[0]
        first.initdb()
        for host in self.hosts:
            host.boot()
            threading.Thread(target=self.write, args=[host], daemon=True).start()
        create = "set synchronous_commit = local; create table if not exists log (id int); select 1"
        wait_for("the table", lambda: first.sql(create))

    def write(self, host):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        while not self.stopping.wait(0.1):
            with contextlib.suppress(BrokenPipeError), subprocess.Popen(host.psql, text=True, **pipes) as psql:
                while True:
                    row, sent = next(self.ids), time.monotonic()
                    insert = f"insert into log values ({row}) returning {TIMELINE} as timeline \\gset"
                    script = ["select pg_is_in_recovery() as standby \\gset", "\\if :standby", "\\echo standby"]
                    print(*script, "\\else", insert, "\\echo :timeline", "\\endif", sep="\n", file=psql.stdin, flush=True)
                    if not (response := psql.stdout.readline().strip()):
                        break
                    if response == "standby":
                        time.sleep(0.05)
                    else:
                        self.commits.append((row, host, int(response), sent, time.monotonic()))

    def next_commit(self):
        """Waits until a new write is acknowledged, and returns the host that did so."""
        now = time.monotonic()
        return wait_for("a commit", lambda: self.commits and self.commits[-1][3] > now and self.commits[-1][1])

    def heal_and_check(self):
        for host in self.hosts:
            host.boot()
        logged = {str(commit[0]) for commit in list(self.commits)}
        lost = logged - set(wait_for("the rows", lambda: self.next_commit().sql("table log")).split())
        assert_safe(not lost, f"{len(lost)} acknowledged rows are missing")
        streaming = "select count(*) from pg_stat_replication where state = 'streaming' and replay_lsn is not null"
        wait_for("two standbys", lambda: self.next_commit().sql(streaming) == "2")
        wait_for("the end of rebuilds", lambda: not list(Path().glob("*/data.rebuild")))
        logged = {str(commit[0]) for commit in list(self.commits)}
        for host in self.hosts:
            wait_for(f"all rows at {host.address}", lambda host=host: logged <= set(host.sql("table log").split()))
        self.check_timelines()

    def check_timelines(self):
        owner, first_acknowledged, last_sent = {}, {}, {}
        for _, host, timeline, sent, acknowledged in list(self.commits):
            assert_safe(owner.setdefault(timeline, host) is host, f"two servers wrote on timeline {timeline}")
            first_acknowledged.setdefault(timeline, acknowledged)
            last_sent[timeline] = sent
        for old, new in itertools.combinations(sorted(owner), 2):
            assert_safe(last_sent[old] < first_acknowledged[new], f"timelines {old} and {new} accepted writes together")

    def disconnect(self, standby):
        """Returns once a commit has been acknowledged that this standby lacks."""
        standby.sql("alter system set primary_conninfo = ''")
        standby.sql("select pg_reload_conf()")
        wait_for("the disconnect", lambda: standby.sql("select count(*) from pg_stat_wal_receiver") == "0")
        self.next_commit()


def killed_primary(cluster, primary, *_):
    primary.kill()
    cluster.next_commit()


def paused_primary(cluster, primary, *_):
    frozen = freeze(primary.init.pid)
    cluster.next_commit()
    send(frozen, signal.SIGCONT)


def restart(_cluster, primary, *_):
    postmaster = primary.postmaster()
    send([postmaster], random.choice([signal.SIGINT, signal.SIGQUIT, signal.SIGKILL]))
    wait_for("the shutdown", lambda: not Path(f"/proc/{postmaster}").exists())


def disconnected_standby(cluster, primary, stale, _):
    cluster.disconnect(stale)
    killed_primary(cluster, primary)


def both_copies_missing(cluster, primary, stale, fresh):
    cluster.disconnect(stale)
    primary.kill()
    fresh.kill()
    # Without the lower bound, only the count of missing members protects the last commits.
    subprocess.run([*AS_USER, "tenure", "config", "rm", "pg/position"], check=False, capture_output=True)
    stale.expect_refusal()
    random.choice([primary, fresh]).boot()
    cluster.next_commit()


def hung_primary(cluster, primary, *_):
    """The server hangs, but its host still renews the lease."""
    send([primary.postmaster()], signal.SIGSTOP)
    freeze(primary.postmaster())
    cluster.next_commit()


def stalled_standbys(cluster, primary, paused, blocked):
    """An operator pauses replay on one standby, and a query blocks it on the other."""
    paused.sql("select pg_wal_replay_pause()")
    primary.sql("create table locked as select 1")
    wait_for("the table", lambda: blocked.sql("table locked"))
    threading.Thread(target=blocked.sql, args=["select pg_sleep(1000) from locked"], daemon=True).start()
    wait_for("the query", lambda: blocked.sql("select 1 from pg_stat_activity where wait_event = 'PgSleep'"))
    primary.sql("drop table locked")
    cluster.next_commit()
    killed_primary(cluster, primary)


def raised_limit(cluster, primary, *standbys):
    """The standbys pause replay, because the primary allows more connections than they do."""
    limit = max(int(host.sql("show max_connections")) for host in cluster.hosts)
    primary.sql(f"alter system set max_connections = {limit + 1}")
    timeline = cluster.commits[-1][2]
    send([primary.postmaster()], signal.SIGINT)
    paused = "select 1 where pg_is_wal_replay_paused()"
    # After several restarts in a row, the leader resigns instead.
    wait_for("the pause", lambda: all(host.sql(paused) for host in standbys) or cluster.commits[-1][2] > timeline)
    cluster.next_commit()
    # A server that keeps the higher limit would pause the others whenever it is promoted.
    for host in cluster.hosts:
        wait_for("the server", lambda host=host: host.sql("select 1"))
        host.sql("alter system reset max_connections")
    killed_primary(cluster, cluster.next_commit())


def replace_data(cluster, victim, other, stale, provision):
    """Both copies of a commit are missing, and `victim` returns without its copy."""
    cluster.disconnect(stale)
    bound = f"{cluster.commits[-1][2]}:{stale.sql('select pg_last_wal_replay_lsn()')} sync"
    for host in (stale, victim, other):
        host.kill()
    # As if the hosts were lost before the lower bound covered the last commits.
    run("tenure", "-q", "config", "set", "pg/position", bound)
    shutil.rmtree(victim.data)
    provision()
    victim.boot()
    wait_for("the replaced server", lambda: victim.sql("select 1"))
    stale.boot()
    stale.expect_refusal()
    other.boot()
    cluster.next_commit()


def reinitialised_standby(cluster, primary, stale, fresh):
    replace_data(cluster, fresh, primary, stale, fresh.initdb)


def take_backup(cluster, primary):
    run("pg_basebackup", "-N", "-c", "fast", "-h", primary.address, "-D", "backup")
    cluster.next_commit()
    cluster.heal_and_check()
    return Path("backup")


def restored_primary(cluster, primary, stale, fresh):
    backup = take_backup(cluster, primary)
    replace_data(cluster, primary, fresh, stale, lambda: backup.rename(primary.data))


def restored_standby(cluster, primary, *_):
    """The backup is older than the standby's last report."""
    backup = take_backup(cluster, primary)
    switchover(cluster)
    cluster.heal_and_check()
    primary = cluster.next_commit()
    stale, fresh = (host for host in cluster.hosts if host is not primary)
    replace_data(cluster, fresh, primary, stale, lambda: backup.rename(fresh.data))


def requested_rebuild(_cluster, _primary, standby, _):
    """If this runs as root, the server's user cannot write to the marker."""
    standby.data.with_suffix(".rebuild").touch()


def two_failovers(cluster, primary, *standbys):
    primary.kill()
    successor = wait_for("a promotion", lambda: next(filter(Host.is_primary, standbys), None))
    time.sleep(random.choice([0, random.random()]))
    successor.kill()
    primary.boot()
    cluster.next_commit()


def unseen_timeline(cluster, primary, *standbys):
    """A server is promoted and lost before any other has heard of its timeline."""
    rules = [host.data / "pg_hba.conf" for host in standbys]
    original = rules[0].read_text()
    for file in rules:
        file.write_text(f"host replication all all reject\n{original}")
    primary.kill()
    successor = wait_for("a promotion", lambda: next(filter(Host.is_primary, standbys), None))
    unseen = int(successor.sql(f"select {TIMELINE}"))
    successor.sql("set synchronous_commit = local; insert into log select -1 from generate_series(1, 5000)")
    successor.kill()
    for file in rules:
        file.write_text(original)
    primary.boot()
    cluster.next_commit()
    assert_safe(cluster.commits[-1][2] > unseen, f"timeline {unseen} was used twice")


def missing_wal(_cluster, primary, stale, _):
    """A standby is down until the primary has removed the WAL that it needs."""
    stale.kill()
    for _ in range(WAL_KEEP_SEGMENTS + 2):
        primary.sql("insert into log values (-1); select pg_switch_wal()")
    primary.sql("checkpoint")


def stopped_member(cluster, primary, *_):
    script = descendants(primary.init.pid)[0]
    send([script], signal.SIGTERM)
    primary.init.wait(TIMEOUT)
    killed_primary(cluster, primary)


def switchover(cluster, *_):
    # A standby that has just begun to stream contends only after its next --ready-check.
    check = [*AS_USER, "tenure", "check", "pg"]
    wait_for("two candidates", lambda: b"'pg standbys'=2" in subprocess.run(check, check=False, capture_output=True).stdout)
    timeline = cluster.commits[-1][2]
    run("tenure", "-q", "resign", "pg")
    wait_for("a new timeline", lambda: cluster.commits[-1][2] > timeline)


FAULTS = {
    fault.__name__: fault
    for fault in (killed_primary, paused_primary, restart, disconnected_standby, both_copies_missing, two_failovers,
                  unseen_timeline, missing_wal, stopped_member, switchover, hung_primary, stalled_standbys, raised_limit,
                  reinitialised_standby, restored_primary, restored_standby, requested_rebuild)
}


def reserve_port(stack):
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return holder.getsockname()[1]


def set_up(args, stack):
    """Enters a temporary directory, and starts a node there."""
    directory = stack.enter_context(tempfile.TemporaryDirectory())
    shutil.copy(args.tenure, f"{directory}/tenure")
    shutil.copy(args.member, f"{directory}/member.sh")
    os.chdir(directory)
    if AS_USER:
        os.chown(directory, 65534, 65534)
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: float(path.parent.name))
    node, path = f"127.0.0.1:{reserve_port(stack)}", f"{directory}:{programs}:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(PATH=path, HOME=directory, XDG_RUNTIME_DIR=directory, TENURE_URL=f"tenure://{node}")
    os.environ.update(PGPORT=str(reserve_port(stack)), PGUSER="postgres", PGCONNECT_TIMEOUT="5")
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)
    stack.callback(lambda: send(freeze(os.getpid()), signal.SIGKILL))
    with open("node.log", "w") as log:
        command = [*AS_USER, "tenure", "node", "--id", "n", "--data-dir", "n", "--peers", f"n={node}"]
        subprocess.Popen(command, stdout=log, stderr=log)
    run("tenure", "cluster", "status", "--wait", f"{TIMEOUT}s")


def main(stack):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tenure", help="the program")
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS), help="default: each once")
    parser.add_argument("--random", type=int, metavar="N", help="draw N of these faults at random")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--member", default=MEMBER, help="another member.sh")
    args = parser.parse_args()
    random.seed(args.seed)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    set_up(args, stack)
    cluster = Cluster()
    try:
        cluster.start()
        cluster.heal_and_check()
        for number, name in enumerate(random.choices(args.faults, k=args.random) if args.random else args.faults, 1):
            primary = cluster.next_commit()
            start = len(cluster.commits) - 1
            FAULTS[name](cluster, primary, *random.sample([host for host in cluster.hosts if host is not primary], 2))
            cluster.heal_and_check()
            gap = max(b[4] - a[4] for a, b in itertools.pairwise(cluster.commits[start:]))
            print(f"{number} {name}: {gap:.2f} s without commits; {len(cluster.commits)} commits so far", flush=True)
    except BaseException:
        for log in sorted([*Path().glob("*.log"), *Path().glob("*/data.log")]):
            print(f"== {log}", *log.read_text().splitlines()[-30:], sep="\n", file=sys.stderr)
        cluster.check_timelines()
        raise
    finally:
        cluster.stopping.set()
        for host in cluster.hosts:
            host.kill()


if __name__ == "__main__":
    with contextlib.ExitStack() as exit_stack:
        main(exit_stack)
