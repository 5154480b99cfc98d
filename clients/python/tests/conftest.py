import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import Harness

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
def harness(node: tenure.LocalNode, tmp_path: Path, election: str) -> Iterator[Harness]:
    with Harness(node.url, tmp_path, election).cleanup() as harness:
        yield harness


@pytest.fixture(params=["node", "double"])
def at(request: pytest.FixtureRequest, node: tenure.LocalNode) -> tenure.Ports:
    """Runs a test at both, to show that the test double behaves like a node."""
    return node if request.param == "node" else tenure.testing.Store()
