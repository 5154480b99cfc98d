import sys
from pathlib import Path

import pytest

from test_packages import HERE, PROGRAM, build, run


@pytest.fixture(scope="session")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("dist")
    build(out, PROGRAM)
    run(sys.executable, "-m", "build", "--no-isolation", "--wheel", "-o", out, HERE / "../python")
    return out
