"""Runs the README's first example twice with the given interpreter, as the README says."""

import sys
import tempfile
from pathlib import Path
from signal import SIGKILL

from support import HERE, Stage, until

import tenure

example = (HERE.parent / "README.md").read_text().split("```python\n")[1].split("```")[0]
with (
    tenure.local() as node,
    tempfile.TemporaryDirectory() as folder,
    Stage(node.url, Path(folder), "billing").cleared() as stage,
):
    first = stage.start(sys.argv[1], "-I", "-c", example)
    until("the first to bill", lambda: "billing with token" in first.other)
    second = stage.start(sys.argv[1], "-I", "-c", example)
    stage.waits()
    assert not second.other
    first.send(SIGKILL)
    until("the second to bill", lambda: "billing with token" in second.other)
