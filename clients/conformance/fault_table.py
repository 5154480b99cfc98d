"""Counts the ticks that three replicas lose or repeat under faults.

Run by clients/fault-measurement/run.
"""

import argparse
import json
import math
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cases_faults import urls
from fixture import HERE, Fixture, Language, Port
from processes import CaseFailed, Process, interrupted, pause, until

ROOT = HERE.parents[1]
APPS = ROOT / "target/clients/fault-measurement"
PERIODS = {"short": 2, "long": 10}
LOSSLESS = ["apscheduler-ticks", "nest-ticks", "node-cron"]
PLUGINS = [*LOSSLESS, "gocron-locker", "shedlock", "apscheduler", "apscheduler-store"]
PLUGINS += ["celery", "nest", "gocron-elector", "spring"]
FAULTS = ["rolling deploy", "redeploy", "kill", "pause", "node restarts"]


def command(plugin: str, version: str) -> list[str]:
    built = APPS / version
    if plugin.startswith("gocron"):
        return [f"{built}/app"]
    if plugin.startswith(("nest", "node")):
        return ["node", f"{built}/clients/typescript/app.mjs"]
    if plugin in ("shedlock", "spring"):
        path = f"{built}/classes:{(built / 'classpath').read_text().strip()}"
        return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", path, "App"]
    path = f"PYTHONPATH={built}/clients/python/src"
    return [path, sys.executable, f"{ROOT}/clients/fault-measurement/app.py"]


def ticks(replica: Process) -> list[tuple[str, int]]:
    found = re.findall(r"^begin (\w+) (\d{13})$", replica.out.read_text(), re.MULTILINE)
    return [(task, (int(ms) + 50) // 1000 // PERIODS[task] * PERIODS[task]) for task, ms in found]


class Scenario:
    def __init__(self, fixture: Fixture, plugin: str, mixed: bool) -> None:
        self.fixture, self.plugin = fixture, plugin
        self.mixed = mixed
        self.nodes = fixture.nodes(3)
        self.replicas: list[Process] = []
        self.phases: list[tuple[float, str | None]] = []
        """When each fault began. None while no replica runs."""
        self.loss_recorded = False

    def enter(self, phase: str | None) -> None:
        self.phases.append((time.time(), phase))

    def live(self) -> list[Process]:
        return [replica for replica in self.replicas if replica.code() is None]

    def start(self) -> None:
        version = "old" if self.mixed and len(self.replicas) % 2 == 0 else "new"
        args = [*command(self.plugin, version), self.plugin, str(self.fixture.home)]
        replica = self.fixture.run(version, "env", f"TENURE_HTTP={urls(self.nodes)}", *args)
        self.replicas.append(replica)
        until("it has started", lambda: "started\n" in replica.out.read_text(), extra=60)

    def stop_all(self) -> None:
        # A tick that came just before the signal may not have started anywhere.
        self.phases.append((time.time() - 1, None))
        for replica in (live := self.live()):
            replica.terminate()
        for replica in live:
            replica.wait_exit()

    def busy_replica(self) -> Process:
        """The replica that is one second into the next run of the long task."""
        since = time.time()

        def is_busy(replica: Process) -> bool:
            return any(task == "long" and tick > since for task, tick in ticks(replica))

        replica = until("the long task runs", lambda: next(filter(is_busy, self.live()), None))
        pause(1)
        return replica

    def play(self) -> None:
        for _ in range(3):
            self.start()
        old = self.live()
        busy = self.busy_replica()
        self.enter("rolling deploy")
        for replica in sorted(old, key=lambda replica: replica is not busy):
            replica.terminate()
            self.start()
            replica.wait_exit()
        self.busy_replica()
        self.stop_all()
        self.start()
        self.enter("redeploy")
        self.start()
        self.start()
        self.busy_replica().kill()
        self.enter("kill")
        self.start()
        busy = self.busy_replica()
        self.loss_recorded = b'"lost"' in self.nodes[0].request("GET", "/v1/jobs/app%2Flong")[1]
        self.enter("pause")
        busy.freeze()
        pause(12)
        busy.thaw()
        self.busy_replica()
        self.enter("node restarts")
        for node in self.nodes[:2]:
            node.process.terminate()
            node.process.wait_exit()
            pause(2)
            node.start().ready()
            pause(3)
        self.busy_replica()
        self.stop_all()

    def count(self) -> tuple[int, int, Counter[str]]:
        """The ticks that were due, those that ran twice, and the lost ones by fault."""
        ran = Counter(tick for replica in self.replicas for tick in ticks(replica))
        due = [
            (phase, (task, second))
            for (begin, phase), (end, _) in zip(self.phases, self.phases[1:], strict=False)
            for second in range(math.ceil(begin), math.ceil(end))
            for task, period in PERIODS.items()
            if phase and second % period == 0
        ]
        lost = [(phase, tick) for phase, tick in due if tick not in ran]
        twice = [tick for tick, count in ran.items() if count > 1]
        (self.fixture.home / "ticks.out").write_text(f"{lost=}\n{twice=}\n{self.phases=}\n")
        return len(due), len(twice), Counter(phase for phase, _ in lost)

    def alerts(self) -> set[str]:
        """What Prometheus fires with the shipped rules, now that no replica runs."""
        home, number = self.fixture.home, self.fixture.reserve()
        targets = [f"127.0.0.1:{node.number}" for node in self.nodes]
        config = {
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": [f"{ROOT}/monitoring/alerts.yml"],
            "scrape_configs": [{"job_name": "tenure", "static_configs": [{"targets": targets}]}],
        }
        (home / "prometheus.yml").write_text(json.dumps(config))
        args = [f"--config.file={home}/prometheus.yml", f"--storage.tsdb.path={home}/tsdb"]
        args += [f"--web.listen-address=127.0.0.1:{number}"]
        port = Port(number, lambda: self.fixture.run("prometheus", "prometheus", *args)).start()
        expected = "ElectionLeaderless" if self.plugin == "spring" else "JobOverdue"

        def firing() -> set[str] | None:
            pause(3)
            status, body = port.request("GET", "/api/v1/alerts")
            alerts = json.loads(body)["data"]["alerts"] if status == 200 else []
            names = {each["labels"]["alertname"] for each in alerts if each["state"] == "firing"}
            return names if expected in names else None

        return until(f"{expected} fires", firing, extra=180)


def measure(plugin: str, options: argparse.Namespace) -> bool:
    with tempfile.TemporaryDirectory(prefix="tenure-faults-", dir="/dev/shm") as home:
        fixture = Fixture(Language(plugin, ()), os.environ["TENURE_PROGRAM"], False, Path(home))
        try:
            scenario = Scenario(fixture, plugin, options.mixed)
            scenario.play()
            due, twice, lost = scenario.count()
            alerts = "" if options.no_alert else ", ".join(sorted(scenario.alerts()))
            row = [plugin, due, twice, *(lost[fault] for fault in FAULTS), scenario.loss_recorded]
            print(*row, alerts, sep=" | ", flush=True)
            is_complete = not lost and scenario.loss_recorded
            return not twice and (is_complete or plugin not in LOSSLESS)
        except CaseFailed as failure:
            print(f"{plugin} failed: {failure}", flush=True)
            return False
        finally:
            fixture.close()
            (logs := APPS / "logs" / plugin).mkdir(parents=True, exist_ok=True)
            for log in (*Path(home).glob("*.out"), *Path(home).glob("*.err")):
                shutil.copy(log, logs)


def main() -> int:
    parser = argparse.ArgumentParser(prog="clients/fault-measurement/run")
    add = parser.add_argument
    add("plugins", nargs="*", metavar="PLUGIN", help=", ".join(PLUGINS))
    add("--jobs", type=int, default=4, metavar="N", help="plug-ins side by side (4)")
    add(
        "--mixed",
        action="store_true",
        help="every other replica has the package of the last release",
    )
    add("--no-alert", action="store_true", help="do not wait for Prometheus at the end")
    options = parser.parse_args()
    if unknown := set(options.plugins) - set(PLUGINS):
        parser.error(f"no plug-in {', '.join(unknown)}")
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: interrupted.set())
    print("plug-in", "ticks", "twice", *FAULTS, "killed run recorded", "alerts", sep=" | ")
    with ThreadPoolExecutor(options.jobs) as pool:
        passed = list(pool.map(lambda each: measure(each, options), options.plugins or PLUGINS))
    print(f"the logs are in {APPS / 'logs'}")
    return not all(passed)


if __name__ == "__main__":
    sys.exit(main())
