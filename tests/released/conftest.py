"""The servers that the release's programs use."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import Harness
from test_agent import Database


@pytest.fixture
def harness(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Harness]:
    """Starts processes and ends them."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with Harness("", tmp_path, "").cleanup() as harness:
        yield harness


@pytest.fixture
def database_url() -> Iterator[str]:
    with tempfile.TemporaryDirectory() as folder:
        database = Database(Path(folder))
        try:
            database.start()
            yield database.url
        finally:
            database.stop()
