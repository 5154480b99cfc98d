"""Plays a fixed scene with a `tenure` program, and prints what other programs can rely on.

    scene.py PROGRAM [VERSION]

The output has the exit codes, HTTP statuses, JSON keys with their types, metrics, and everything
that /openapi.json declares. Steps newer than VERSION are skipped. Never change or remove a step:
the recordings refer to it by its text. Record only what does not depend on timing.
"""

import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from processes import Events, Recorder, free_address, wait_until

# Longer than any stall of a busy machine.
TTL = "--ttl 60s"
# A view can lag behind the leader's own events.
HAS_LEADER = r'"since":\s*"'
ELECTION = "{node}/v1/elections/billing"

Version = tuple[int, ...]
# Added the node's HTTP and etcd ports, settings, backups, checks and the lab.
V0_1_1 = (0, 1, 1)
V0_1_2 = (0, 1, 2)
# Added run records and the state of services.
V0_1_3 = (0, 1, 3)
V0_1_4 = (0, 1, 4)
# Added crontabs, missed ticks and eligibility.
V0_1_5 = (0, 1, 5)
# Added derived job names, the scheduler's events and HTTP port, and service records.
V0_1_6 = (0, 1, 6)
# Added verdicts on all work, counts of failed runs, the failure hook, and services over HTTP.
V0_1_7 = (0, 1, 7)
# Added retrying, acknowledged and removed jobs, and an application's own agent.
V0_1_8 = (0, 1, 8)
# Added jobs that have not run yet, and pauses by prefix.
V0_1_9 = (0, 1, 9)
# Added crash reports, and the removal of old lock names.
V0_1_10 = (0, 1, 10)

CRONTAB = r"""
SHELL=/bin/sh
GREETING = "good morning"
CRON_TZ=Europe/Berlin

# tenure: team/weekdays --time-limit 2h --attempts 3 --expect-every 4d
*/20 3-5,22 * jan-nov mon-fri  date +\%F >/dev/null

# An ordinary comment.
# tenure: yearly --ttl 60s
@yearly  env >cron.env; test "$GREETING" = "good morning"
"""

UNNAMED_CRONTAB = r"""
0 3 * * mon-fri  /srv/app/report --date "$TENURE_SLOT"
CRON_TZ=Europe/Berlin
0  3 * * MON-FRI  /srv/app/report --date "$TENURE_SLOT"
@hourly  cd /srv && LANG=C ./clean >/dev/null 2>&1
# tenure: --attempts 2
@every 10s  (date +\%F) &
0 0/5 * L * ? *  /srv/a-program-whose-name-is-longer-than-the-limit
"""


def schema_facts(document: Any, schema: Any, path: str) -> Iterator[str]:
    while "$ref" in schema:
        schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    types = schema.get("type", [])
    yield from (f"{path or '.'} {name}" for name in ([types] if isinstance(types, str) else types) if name != "null")
    yield from (f"{path} ={value}" for value in schema.get("enum", []))
    for part in schema.get("allOf", []) + schema.get("anyOf", []):
        yield from schema_facts(document, part, path)
    for key, child in schema.get("properties", {}).items():
        yield from schema_facts(document, child, f"{path}.{key}")
    if "items" in schema:
        yield from schema_facts(document, schema["items"], f"{path}[]")


def record_openapi(scene: Recorder) -> None:
    """Another test checks that the server does what this document says."""
    document = json.load(scene.open("GET {node}/openapi.json")[1])
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            step = f"openapi {method.upper()} {path}"
            scene.add(step, (f"{each['in']} {each['name']}" for each in operation.get("parameters", [])))
            scene.add(step, (f"status {status}" for status in operation["responses"]))
            for name, message in (
                ("request", operation.get("requestBody", {})),
                ("response", operation["responses"].get("200", {})),
            ):
                for content in message.get("content", {}).values():
                    scene.add(step, schema_facts(document, content.get("schema", {}), name))


def record_metrics(scene: Recorder, request: str) -> None:
    text = scene.request(request)
    scene.add(request, (f"metric {line}" for line in re.findall(r"^# TYPE (.*)", text, re.MULTILINE)))


def record_environment(scene: Recorder, file: str) -> None:
    names = set(re.findall(r"^TENURE_\w+", (scene.directory / file).read_text(), re.MULTILINE))
    # These two depend on whether the watch has seen the change yet.
    scene.add(file, (f"has {name}" for name in names - {"TENURE_LEADER", "TENURE_PREV_LEADER"}))


def start_cluster(scene: Recorder, version: Version) -> None:
    addresses = {f"n{number}": free_address() for number in (1, 2, 3)}
    scene.placeholders["peers"] = ",".join(f"{name}={address}" for name, address in addresses.items())
    scene.placeholders["etcd"] = free_address()
    nodes = []
    for name in addresses:
        arguments = f"node --id {name} --data-dir {name} --peers {{peers}}"
        if version >= V0_1_1:
            arguments += " --http 127.0.0.1:0" + (" --etcd {etcd}" if name == "n1" else "")
        nodes.append(scene.start("node", arguments)[1])
    started = nodes[0].expect("node_started")
    if version >= V0_1_1:
        scene.placeholders["node"] = started["http"].removeprefix("http://").rstrip("/")
    scene.environment["TENURE_URL"] = "tenure://" + addresses["n1"]
    # Only the quorum leader knows every field, so all requests go to it.
    wait_until("n2 leads the quorum", lambda: scene.succeeds("cluster transfer n2"))
    scene.run("cluster transfer n1")
    nodes[0].expect("quorum_leader")
    nodes[0].expect("role", role="leader")


def backups(scene: Recorder) -> None:
    """Runs before the first campaign, because a restore waits out the longest lease."""
    scene.run("cluster backup backup --data-dir n1")
    scene.run("cluster inspect backup")
    scene.run("cluster restore backup --id r1 --data-dir r1 --longest-lease 300ms --yes")
    scene.run("cluster recover --data-dir r1 --moved r1=127.0.0.1:1")


def elections(scene: Recorder, version: Version) -> None:
    _, watch = scene.start("watch", "watch billing")
    watch.expect("now")
    streams = [watch, scene.stream("GET {node}/v1/events")] if version >= V0_1_1 else [watch]
    campaigns = {}
    for name in "abc":
        campaigns[name] = scene.start("campaign", f"campaign billing --id {name} {TTL}")[1]
        campaigns[name].expect("campaigning")
        campaigns[name].expect("elected" if name == "a" else "waiting")
    scene.run("transfer billing --to b")
    campaigns["a"].expect("handover")
    campaigns["b"].expect("elected")
    scene.run("resign billing")
    scene.run("evict billing --ban 1h --yes")
    scene.run("leader billing --wait")
    campaigns["c"].expect("lost")
    for stream in streams:
        stream.expect("candidate_joined", election="billing", candidates=3)
        # The first leader, and one that has a predecessor.
        stream.expect("elected", election="billing")
        stream.expect("elected", election="billing")
    for command in (
        "leader billing",
        "leader billing --all",
        "ls",
        "status",
        "status billing",
        "history billing",
        "leader missing",
        "status missing",
        "resign billing --if-token 1",
        "transfer billing --to nobody",
        "history missing",
        "ls --no-such-flag",
    ):
        scene.run(command)
    if version >= V0_1_1:
        scene.run("history billing --timing")
        for command in ("check", "check billing", "check billing --standbys 5", "check missing"):
            scene.run(command)
        for path in ("", "?confirm=1", "?from=leader", "/history", "?unknown=1"):
            scene.request(f"GET {ELECTION}{path}")
        scene.stream(f"GET {ELECTION}/events").expect("now")
    scene.run("unban billing c")
    scene.run("pause billing")
    scene.run("resume billing")


def http_operations(scene: Recorder) -> None:
    scene.request(f"POST {ELECTION}/transfer", {"if_token": 1}, note="stale token")
    scene.request(f"POST {ELECTION}/transfer", {})
    for operation in ("keep", "pause", "resume", "evict", "forget"):
        scene.request(f"POST {ELECTION}/{operation}", {})
    scene.request(f"POST {ELECTION}/unban", {"candidate": "c"})


def http_candidates(scene: Recorder, version: Version) -> None:
    path = "{node}/v1/elections/web/candidates"
    first = scene.stream(f"PUT {path}/a?ttl_ms=60000&checks=true&value=v&priority=1")
    first.expect("contends")
    scene.placeholders["token"] = first.expect("elected")["token"]
    second = scene.stream(f"PUT {path}/b?ttl_ms=60000")
    second.expect("contends")
    scene.request(f"POST {path}/a/check", {})
    scene.request(f"POST {path}/b/check", {})
    scene.request(f"POST {path}/nobody/check", {})
    scene.wait_for_body("{node}/leader?election=web&id=a", HAS_LEADER)
    scene.request("GET {node}/leader?election=web&id=a")
    scene.request("GET {node}/leader?election=web&id=b")
    if version >= V0_1_2:
        scene.request("GET {node}/v1")
        scene.request(f"PUT {path}/c?wait_ms=0")
    scene.request("POST {node}/v1/elections/web/transfer", {"to": "b"})
    first.expect("hand_over")
    scene.request(f"DELETE {path}/a?token={{token}}")
    first.expect("left")
    second.expect("elected")


def jobs(scene: Recorder, version: Version) -> None:
    scene.run("run job --dry-run", "true")
    scene.run("run job --once-per v2 --events-file job.events", "sh", "-c", "env >job.env")
    scene.run("run job --once-per v2 --events-file job.events", "false")
    if version >= V0_1_1:
        # Version 0.1.0 reported an earlier slot as taken; the changelog lists the change.
        scene.run("run job --once-per v1 --events-file job.events", "true")
    scene.run("run job --events-file job.events", "sh", "-c", "exit 42")
    scene.run("run job", "sh", "-c", "kill -9 $$")
    scene.run("run job", "./missing")
    scene.run("run job", "./job.env")
    if version >= V0_1_1:
        # Version 0.1.0 exited with 2; the changelog lists the change.
        scene.run("run job --no-such-flag", "true")
    scene.run("run billing --no-wait", "true")
    scene.run("lock job", "true")
    script = "env >temporary && mv temporary partition.env && exec sleep 600"
    scene.start("partitions", f"run shards --partitions 1 --settle 0s {TTL}", "sh", "-c", script)
    wait_until("a partition runs", (scene.directory / "partition.env").exists)
    record_environment(scene, "partition.env")
    record_environment(scene, "job.env")
    events = Events(scene, "run", (scene.directory / "job.events").read_bytes().splitlines())
    for event in ("campaigning", "elected", "child_started", "child_exited", "resigned", "exiting", "slot_taken"):
        events.expect(event)
    if version >= V0_1_1:
        events.expect("slot_passed")
    scene.run("forget job --yes")


def run_records(scene: Recorder) -> None:
    retry = f"run report --once-per v1 --attempts 2 --expect-every 1d {TTL} --events-file report.events"
    scene.run(retry, "sh", "-c", "env >report.env; test $TENURE_ATTEMPT = 2")
    record_environment(scene, "report.env")
    events = Events(scene, "run", (scene.directory / "report.events").read_bytes().splitlines())
    for event in ("stepping_aside", "retrying"):
        events.expect(event)
    scene.run(f"run slow --time-limit 1s {TTL}", "sleep", "600")
    scene.run(f"run killed --once-per v1 {TTL}", "sh", "-c", "kill -9 $$")
    for command in ("jobs", "jobs --prefix rep", "jobs report", "jobs killed", "jobs missing"):
        scene.run(command)
    for command in ("status report", "check report", "check slow"):
        scene.run(command)
    for path in ("", "?limit=1", "/report", "/missing"):
        scene.request(f"GET {{node}}/v1/jobs{path}")
    scene.run("run report --once-per v1 --url file://{files}", "true")
    for command in ("jobs", "jobs report", "status report"):
        scene.run(command + " --url file://{files}")


def http_runs(scene: Recorder) -> None:
    path = "{node}/v1/elections/tick/candidates/a"
    for slot, result in ((1, "&result=failed&error=text"), (2, "")):
        stream = scene.stream(f"PUT {path}?ttl_ms=60000&slot={slot}&run=true&checks=true&grant=true&timeout_ms=30000")
        scene.placeholders["token"] = stream.expect("contends")["token"]
        scene.request(f"POST {path}/check?port=1", {})
        scene.request(f"DELETE {path}?token={{token}}{result}")
        stream.expect("left")
    scene.request(f"POST {path}/result?token={{token}}&result=ok&slot=2&duration_ms=1", {})
    scene.wait_for_body("{node}/v1/jobs/tick", "succeeded")
    scene.request("GET {node}/v1/jobs/tick")
    scene.request(f"PUT {path}?slot=3&slot_since=2")


def reruns(scene: Recorder) -> None:
    scene.run(f"run rerun --once-per v2 {TTL}", "./missing")
    scene.run("jobs rerun")
    scene.run(f"run rerun --once-per v2 {TTL}", "false")
    scene.run(f"run rerun --once-per v2 --rerun {TTL}", "true")
    scene.run(f"run rerun --once-per v2 --rerun v1 {TTL}", "true")
    scene.request("GET {node}/v1/jobs/rerun")
    scene.request("POST {node}/v1/elections/task/candidates/a/runs?result=ok&duration_ms=1", {})
    scene.run("forget report --yes --url file://{files}")


def crontabs(scene: Recorder) -> None:
    (scene.directory / "crontab").write_text(CRONTAB)
    (scene.directory / "invalid").write_text("# tenure: job\n61 * * * * true\n")
    for arguments in ("crontab --dry-run", "invalid --dry-run", "crontab --rerun missing"):
        scene.run(f"cron {arguments}")
    output, _ = scene.spawn("cron crontab --dry-run", stderr=subprocess.DEVNULL).communicate()
    for job in json.loads(output)["jobs"]:
        scene.add(f"crontab {job['election']}", (f"{key} ={job[key]}" for key in ("schedule", "zone", "command")))
    scene.run("cron crontab --rerun yearly 2020-01-01")
    record_environment(scene, "cron.env")
    scene.add("cron.env", re.findall(r"^TENURE_SLOT=.*", (scene.directory / "cron.env").read_text(), re.MULTILINE))


def derived_names(scene: Recorder) -> None:
    """Replicas of different releases must derive the same names. Runs before a URL is set."""
    (scene.directory / "unnamed").write_text(UNNAMED_CRONTAB)
    # Without --name, the names depend on the file's path. This one is the same in every run.
    for arguments in ("cron unnamed --name shop --dry-run", "cron /proc/self/cwd/unnamed --dry-run"):
        scene.run(arguments)
        output, _ = scene.spawn(arguments, stderr=subprocess.DEVNULL).communicate()
        jobs = json.loads(output)["jobs"]
        scene.add(f"tenure {arguments}", (f"job {index} ={job['election']}" for index, job in enumerate(jobs)))


def scheduler(scene: Recorder) -> None:
    scene.run("run skipped --once-per v1", "true")
    scene.run("pause skipped")
    (scene.directory / "paused").write_text(f"# tenure: skipped {TTL}\n@every 2s true\n")
    scene.placeholders.update(cron=free_address(), probes=free_address())
    process = scene.spawn("cron paused --watch --http {cron} --http-probes {probes}", stderr=subprocess.PIPE)
    assert process.stderr
    events = Events(scene, "cron", process.stderr)
    events.expect("notice")
    events.expect("tick_skipped", reason="paused")
    scene.wait_for_body("{cron}/readyz", r'"ready":\s*true')
    for path in ("livez", "readyz"):
        scene.request(f"GET {{cron}}/{path}")
        scene.request(f"GET {{probes}}/{path}")
    scene.wait_for_body("{cron}/metrics", "tenure_job_last_result")
    record_metrics(scene, "GET {cron}/metrics")
    process.terminate()
    process.wait()


def service_records(scene: Recorder) -> None:
    url = "--url file://{files}"
    script = "test -e crashed && exec sleep 600; touch crashed; exit 3"
    process, events = scene.start("recorded", f"run recorded --forever {TTL} --events-fd 1 {url}", "sh", "-c", script)
    for event in ("child_started", "child_exited", "child_started"):
        events.expect(event)
    process.terminate()
    process.wait()
    for command in ("status recorded", "check recorded", "forget recorded --yes"):
        scene.run(f"{command} {url}")


def failure_hook(scene: Recorder) -> None:
    (scene.directory / "notify").write_text("#!/bin/sh\nenv >notify.tmp && mv notify.tmp notify.env\n")
    (scene.directory / "notify").chmod(0o700)
    (scene.directory / "failing").write_text(f"# tenure: shop/fails {TTL}\n@every 2s false\n")
    process = scene.spawn("cron failing --on-failure ./notify --url file://{files}", stderr=subprocess.PIPE)
    assert process.stderr
    events = Events(scene, "cron --on-failure", process.stderr)
    for event in ("child_started", "child_exited"):
        events.expect(event)
    wait_until("the hook runs", (scene.directory / "notify.env").exists)
    process.terminate()
    process.wait()
    record_environment(scene, "notify.env")
    for arguments in ("--run shop/fails --label-output", "--run missing"):
        scene.run(f"cron failing {arguments} --url file://{{files}}")
    for command in ("jobs shop/fails", "check --all", "check --prefix shop/", "check --prefix missing/"):
        scene.run(command + " --url file://{files}")


def conditions(scene: Recorder) -> None:
    path = "{node}/v1/elections/shop-worker/candidates/a"
    stream = scene.stream(f"PUT {path}?ttl_ms=60000&service=true")
    scene.placeholders["token"] = stream.expect("elected")["token"]
    scene.request(f"DELETE {path}?token={{token}}&result=failed&error=text")
    stream.expect("left")
    scene.wait_for_body("{node}/v1/elections/shop-worker", r'"last_failure":\s*\{')
    scene.run(f"run shop-report --once-per v1 {TTL}", "false")
    for command in ("status shop-worker", "jobs shop-report", "check --all", "check --prefix shop-"):
        scene.run(command)
    scene.request("GET {node}/v1/conditions")


def job_states(scene: Recorder) -> None:
    scene.run(f"run repaired --once-per v1 {TTL}", "false")
    for command in ("jobs repaired --acknowledge", "jobs missing --acknowledge"):
        scene.run(command)
    retrying, _ = scene.start("retrying", f"run retried --once-per v1 --attempts 2 --backoff 1h {TTL}", "false")
    scene.wait_for_body("{node}/v1/jobs/retried", r'"state":\s*"retrying"')
    for job, state in (("dropped", "succeeded"), ("kept", "removed")):
        (scene.directory / "edited").write_text(f"# tenure: {job} {TTL}\n@every 2s true\n")
        process, _ = scene.start("edited", "cron edited --name edited")
        scene.wait_for_body("{node}/v1/jobs/dropped", rf'"state":\s*"{state}"')
        process.terminate()
        process.wait()
    for job in ("repaired", "retried", "dropped"):
        scene.run(f"check {job}")
        request = f"GET {{node}}/v1/jobs/{job}"
        scene.add(request, [f".state ={scene.request(request)['state']}"])
    retrying.terminate()
    retrying.wait()


def scheduled_jobs(scene: Recorder) -> None:
    (scene.directory / "planned").write_text("# tenure: planned/leap\n0 0 29 2 * true\n")
    process, _ = scene.start("planned", f"cron planned --name planned {TTL}")
    scene.wait_for_body("{node}/v1/jobs?prefix=planned/", r'"state":\s*"scheduled"')
    for command in ("jobs", "check", "pause", "resume"):
        scene.run(f"{command} --prefix planned/")
    scene.run("pause --prefix missing/")
    process.terminate()
    process.wait()


def private_agent(scene: Recorder) -> None:
    scene.run("agent", "sh", "-c", "env >agent.env; exit 7")
    record_environment(scene, "agent.env")
    scene.run("agent", "./missing")


def missed_ticks(scene: Recorder) -> None:
    (scene.directory / "ticks").write_text(f"CRON_TZ=UTC\n# tenure: poll {TTL}\n@every 2s true\n")
    # The pause outlasts two ticks.
    for pause in (0, 5):
        time.sleep(pause)
        process = scene.spawn("cron ticks --url file://{files}", stderr=subprocess.PIPE)
        assert process.stderr
        events = Events(scene, "cron", process.stderr)
        for event in ("child_started", "child_exited"):
            events.expect(event)
        process.terminate()
        scene.add("cron", [f"exit {process.wait()}"])
    scene.run("jobs poll --url file://{files}")
    # With another fingerprint, the same schedule would count as new after an upgrade.
    scene.add("poll.runs", re.findall(r'"schedule":\d+', (scene.directory / "files/poll.runs").read_text()))


def eligibility(scene: Recorder) -> None:
    (scene.directory / "in-sync").write_text('#!/bin/sh\ntest "$TENURE_PARTITION" = 1\n')
    (scene.directory / "in-sync").chmod(0o700)
    arguments = f"run synced --partitions 2 --settle 0s {TTL} --eligible-check ./in-sync --events-fd 1"
    process, events = scene.start("eligibility", arguments, "sleep", "600")
    events.expect("ineligible", partitions=[0])
    # Instances of different releases read this value from each other's seats.
    scene.wait_for_body("{node}/v1/elections?prefix=synced", "weight=1 max=1 eligible=02")
    process.terminate()
    process.wait()


def crash_report(scene: Recorder) -> None:
    path = "{node}/v1/elections/crashing/candidates/a"
    stream = scene.stream(f"PUT {path}?ttl_ms=60000&checks=true&service=true")
    scene.placeholders["token"] = stream.expect("elected")["token"]
    scene.request(f"POST {path}/check?crashed=true", {})
    scene.request(f"DELETE {path}?token={{token}}")


def service(scene: Recorder, version: Version) -> None:
    scene.placeholders.update(service=free_address(), api=free_address())
    arguments = f"run service --id a {TTL} --listen {{api}} --events-fd 1 --on-demote ./hook"
    if version >= V0_1_1:
        arguments += " --http {service}"
    (scene.directory / "hook").write_text("#!/bin/sh\nenv >hook.env\n")
    (scene.directory / "hook").chmod(0o700)
    process, events = scene.start("service", arguments, "sleep", "600")
    events.expect("child_started")
    scene.wait_for_body("{api}/v1/self", r'"leader":\s*\{')
    scene.wait_for_body("{api}/v1/self", r'"child":\s*\d')
    for path in ("", "leader", "standby", "livez", "readyz", "v1/self", "missing"):
        scene.request(f"GET {{api}}/{path}")
    if version >= V0_1_1:
        scene.wait_for_body("{service}/leader", HAS_LEADER)
        for path in ("leader", "livez", "readyz"):
            scene.request(f"GET {{service}}/{path}")
        record_metrics(scene, "GET {service}/metrics")
    if version >= V0_1_3:
        scene.wait_for_body("{node}/v1/services", r'"election":\s*"service"')
        scene.request("GET {node}/v1/services")
        scene.run("status service")
    scene.run("evict service --yes")
    for event in ("lost", "demoting", "child_exited", "demoted", "exiting"):
        events.expect(event)
    scene.add("service", [f"exit {process.wait()}"])
    record_environment(scene, "hook.env")


def settings(scene: Recorder) -> None:
    scene.run("config set rate 1")
    scene.start("config watch", "config watch rate")[1].expect(None)
    for command in ("get rate", "get --prefix r", "set rate 2 --if-revision 0", "limit", "rm rate", "get missing"):
        scene.run(f"config {command}")
    scene.request("POST {etcd}/v3/kv/put", {"key": "aw==", "value": "dg=="})
    scene.request("POST {etcd}/v3/kv/range", {"key": "aw=="})
    for path in ("health", "version"):
        scene.request(f"GET {{etcd}}/{path}")
    scene.run("config import http://{etcd} --overwrite")


def node_routes(scene: Recorder) -> None:
    for path in (
        "",
        "v1/elections",
        "v1/elections/missing",
        "v1/cluster",
        "v1/operators",
        "livez",
        "readyz",
        "alerts.yml",
        "missing",
    ):
        scene.request(f"GET {{node}}/{path}")
    scene.open("GET {node}/grafana.json")
    record_metrics(scene, "GET {node}/metrics")
    record_openapi(scene)


def cluster(scene: Recorder, version: Version) -> None:
    # The exit code and the values depend on the machine.
    scene.run("doctor", keys_only=True)
    scene.run("cluster promote n2")
    for command in ("status", "add n4=127.0.0.1:1", "remove missing --yes", "remove n3 --yes"):
        scene.run(f"cluster {command}")
    if version >= V0_1_1:
        scene.run("cluster inspect n1")
        scene.request("POST {node}/v1/cluster/transfer", {"to": "n2"})


def agent(scene: Recorder, version: Version) -> None:
    _, events = scene.start("agent", "agent --http 127.0.0.1:0")
    scene.placeholders["agent"] = events.expect("agent_started")["http"].removeprefix("http://").rstrip("/")
    scene.wait_for_body("{agent}/readyz", r'"ready":\s*true')
    scene.stream("PUT {agent}/v1/elections/agent/candidates/a?ttl_ms=60000&slot=1").expect("elected")
    scene.wait_for_body("{agent}/v1/elections/agent", HAS_LEADER)
    if version >= V0_1_4:
        # The port reports the kind of work in the background, after the grant.
        scene.wait_for_body("{agent}/v1/elections/agent", r'"work":\s*\{')
    for path in ("v1", "v1/elections/agent", "livez", "readyz"):
        scene.request(f"GET {{agent}}/{path}")


def fences(scene: Recorder, version: Version) -> None:
    scene.run("fence verify mark --token 2")
    scene.run("fence verify mark --token 1")
    scene.placeholders.update(proxy=free_address(), status=free_address())
    if version < V0_1_1:
        # Only `tenure run` had an HTTP port that can be the upstream.
        scene.placeholders["node"] = free_address()
        _, events = scene.start("service", f"run upstream {TTL} --listen {{node}} --events-fd 1", "sleep", "600")
        events.expect("child_started")
    arguments = "fence proxy --upstream http://{node} --listen {proxy} --status {status} --state marks"
    scene.start("fence proxy", arguments)[1].expect("listening")
    scene.request("GET {proxy}/livez", note="no token")
    scene.request("GET {proxy}/livez", note="new token", headers={"Tenure-Token": "2"})
    scene.request("GET {proxy}/livez", note="old token", headers={"Tenure-Token": "1"})
    for path in ("livez", "readyz"):
        scene.request(f"GET {{status}}/{path}")
    record_metrics(scene, "GET {status}/metrics")


def local_commands(scene: Recorder, version: Version) -> None:
    for command in ("version", "certs init", "certs issue n1", "certs show"):
        scene.run(command)
    if version >= V0_1_1:
        scene.run("explain token")
        scene.run("lab compare --nodes 3 --faults kill --ways lease --seeds 1")
    if version >= V0_1_3:
        scene.run("install tools")
    scene.start("campaign on files", "campaign local --url file://{files}")[1].expect("elected")
    scene.run("leader local --url file://{files}")
    if version >= V0_1_1:
        scene.run("status local --url file://{files}")
        scene.run("ls --url file://{files}")
    scene.run("leader billing --url tenure+unix://{missing} --timeout 100ms")


def dev(scene: Recorder, version: Version) -> None:
    http = "--http 127.0.0.1:0" if version >= V0_1_1 else ""
    process, events = scene.start("dev", f"dev --dir dev --nodes 3 --ttl 10s {http}")
    events.expect("elected")
    for command in ("status", "resign", "kill leader", "restart", "down"):
        scene.run(f"dev {command} --dir dev")
    scene.add("dev", [f"exit {process.wait()}"])


def play(scene: Recorder, version: Version) -> None:
    scene.placeholders.update(files=scene.directory / "files", missing=scene.directory / "missing.sock")
    local_commands(scene, version)
    dev(scene, version)
    if version >= V0_1_6:
        derived_names(scene)
    start_cluster(scene, version)
    if version >= V0_1_1:
        backups(scene)
    elections(scene, version)
    if version >= V0_1_1:
        http_operations(scene)
        http_candidates(scene, version)
    jobs(scene, version)
    if version >= V0_1_3:
        run_records(scene)
        http_runs(scene)
    if version >= V0_1_4:
        reruns(scene)
    service(scene, version)
    if version >= V0_1_1:
        settings(scene)
    fences(scene, version)
    if version >= V0_1_2:
        agent(scene, version)
    if version >= V0_1_1:
        node_routes(scene)
    if version >= V0_1_5:
        crontabs(scene)
        eligibility(scene)
    if version >= V0_1_6:
        scheduler(scene)
    if version >= V0_1_7:
        conditions(scene)
    if version >= V0_1_8:
        job_states(scene)
        private_agent(scene)
    if version >= V0_1_9:
        scheduled_jobs(scene)
    cluster(scene, version)
    if version >= V0_1_5:
        missed_ticks(scene)
    if version >= V0_1_6:
        service_records(scene)
    if version >= V0_1_7:
        failure_hook(scene)
    if version >= V0_1_10:
        crash_report(scene)
        for age in ("7d", "1s"):
            scene.run(f"forget --unused-for {age}")


def main(program: str, version: str = "999") -> None:
    with tempfile.TemporaryDirectory(prefix="tnr") as directory:
        scene = Recorder(Path(program).resolve(), Path(directory))
        try:
            play(scene, tuple(map(int, version.split("."))))
        except Exception:
            print((scene.directory / "log").read_text(), file=sys.stderr)
            raise
        finally:
            scene.stop_all()
    print("\n".join(sorted(scene.facts)))


if __name__ == "__main__":
    main(*sys.argv[1:])
