"""The release's shell scripts and crontab in `examples/`, with today's program."""

import json
from itertools import pairwise
from pathlib import Path

from release import PROGRAM, RELEASE, ROOT, run

EXAMPLES = RELEASE / "examples"


def test_paused_leader() -> None:
    output = run("bash", EXAMPLES / "paused-leader/run.sh", TENURE=PROGRAM)
    rows = [line.split() for line in output.splitlines() if line.startswith(("wrapper-", "host-"))]
    # Each row counts the stale lines of etcdctl, and then those of Tenure.
    counts = [[a for a, b in pairwise(row) if b.startswith("lines")][1] for row in rows]
    assert counts == ["0", "0", "0"], output


def test_patroni(tmp_path: Path) -> None:
    # Patroni runs as another user than the nodes, which therefore need the changelog's step.
    node = tmp_path / "tenure"
    node.write_text(f'#!/bin/sh\nexec "{PROGRAM}" "$@" --insecure-listen\n')
    node.chmod(0o755)
    script, library = EXAMPLES / "patroni/run.sh", str(ROOT / "target/patroni")
    output = run("bash", script, TENURE=str(node), PATRONI=library, PORT="19400")
    assert "nothing was lost" in output


def test_postgres_primary() -> None:
    driver = RELEASE / "tests/e2e/system/recipes/postgres_faults.py"
    run(driver, PROGRAM, "--faults", "switchover")


def test_crontab_of_compose() -> None:
    output = run(PROGRAM, "cron", EXAMPLES / "compose/crontab", "--dry-run", "--json")
    assert [job["election"] for job in json.loads(output)["jobs"]] == ["heartbeat", "report"]
