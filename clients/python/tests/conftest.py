from __future__ import annotations

import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import Stage

import tenure
import tenure.testing


@pytest.fixture(scope="session")
def node() -> Iterator[tenure.LocalNode]:
    node = tenure.local()
    yield node
    node.close()


@pytest.fixture
def election() -> str:
    return f"e-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def stage(node: tenure.LocalNode, tmp_path: Path, election: str) -> Iterator[Stage]:
    with Stage(node.url, tmp_path, election).cleared() as stage:
        yield stage


@pytest.fixture(params=["node", "double"])
def at(request: pytest.FixtureRequest, node: tenure.LocalNode) -> tenure.Ports:
    """The same test for both shows that the double can stand in."""
    return node if request.param == "node" else tenure.testing.Store()
