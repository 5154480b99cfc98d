"""The two programs, the release's files, and helpers that run commands."""

import os
import re
import subprocess
from pathlib import Path

from support import Harness, free_address, until

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = os.environ["TENURE_PROGRAM"]
RELEASED_PROGRAM = os.environ["TENURE_RELEASED_PROGRAM"]
RELEASE = Path(os.environ["TENURE_RELEASED_SOURCE"])


def run(*command: object, cwd: Path = ROOT, **variables: str) -> str:
    """Returns the standard output of a command, which must succeed."""
    args = [str(arg) for arg in command]
    env = {**os.environ, **variables}
    done = subprocess.run(args, cwd=cwd, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{done.stdout}{done.stderr}"
    return done.stdout


def start_node(harness: Harness, program: str = PROGRAM) -> str:
    """Returns the URL of its HTTP port, which later processes of the harness use."""
    address = free_address()
    flags = ["--json", "--listen=127.0.0.1:0", f"--http={address}", f"--data-dir={address}"]
    node = harness.start(program, "node", "--id=n1", *flags)
    until("the node", lambda: "node_started" in node.output)
    harness.url = f"http://{address}"
    return harness.url


def code_blocks(language: str, *patterns: str) -> list[str]:
    """The code blocks of one language in those pages of the release that match a pattern."""
    pages = sorted(page for pattern in patterns for page in RELEASE.glob(pattern))
    fence = re.compile(rf"^```{language}\n(.*?)^```", re.DOTALL | re.MULTILINE)
    blocks = [block for page in pages for block in fence.findall(page.read_text())]
    assert blocks, f"no {language} in {patterns}"
    return blocks
