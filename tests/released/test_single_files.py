"""`clients/tenure.py` and `clients/tenure.mjs`, which the conformance suite does not cover."""

import sys
from pathlib import Path
from signal import SIGTERM

from support import Harness, until

from release import PROGRAM, RELEASE, RELEASED_PROGRAM, ROOT, start_node


def assert_hand_over(harness: Harness, tree: Path, program: str) -> None:
    url, workers = start_node(harness, program), tree / "tests/e2e/clients"
    python = [sys.executable, str(workers / "worker.py"), url, "a"]
    first = harness.start(*python, PYTHONPATH=str(tree / "clients"))
    until("the first to work", lambda: '"acts"' in first.output)
    second = harness.start("node", str(workers / "worker.mjs"), url, "b")
    first.send(SIGTERM)
    until("the second to work", lambda: '"acts"' in second.output)
    second.send(SIGTERM)
    assert [first.exit_code(), second.exit_code()] == [0, 0]


def test_released_files_with_current_node(harness: Harness) -> None:
    assert_hand_over(harness, RELEASE, PROGRAM)


def test_current_files_with_released_node(harness: Harness) -> None:
    assert_hand_over(harness, ROOT, RELEASED_PROGRAM)
