"""The packages, installed as a new user would, with no registry and no other `tenure` around."""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
PROGRAM = os.environ["TENURE_PROGRAM"]


def run(*command: object, cwd: Path = HERE, path: object = None, code: int = 0) -> str:
    env = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
    env["PATH"] = str(path or os.environ["PATH"])
    args = [str(arg) for arg in command]
    done = subprocess.run(args, cwd=cwd, env=env, capture_output=True, text=True)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def build(out: Path, *programs: object, code: int = 0) -> str:
    return run(sys.executable, HERE / "build", *programs, "--out", out, "--level=1", code=code)


A_TEST = """
import tenure
with tenure.local():
    print("token", tenure.campaign("jobs").lead(lambda leadership: leadership.token))
"""


def test_two_wheels_are_all_that_a_test_needs(dist: Path, tmp_path: Path) -> None:
    run(sys.executable, "-m", "venv", "--without-pip", tmp_path)
    scripts = tmp_path / "bin"
    run("pip", "--python", scripts / "python", "install", "--no-index", *dist.glob("*.whl"))
    assert run("tenure", "--version", path=scripts) == run(PROGRAM, "--version")
    assert re.fullmatch(r"token \d+\n", run(scripts / "python", "-I", "-c", A_TEST, path="/none"))


def test_the_wheels_work_in_a_folder_too(dist: Path, tmp_path: Path) -> None:
    run("pip", "install", "--no-index", "--target", tmp_path, *dist.glob("*.whl"))
    assert "token" in run(sys.executable, "-S", "-c", A_TEST, cwd=tmp_path, path="/none")


def npm_install(folder: Path, *packages: Path) -> None:
    (folder / "package.json").write_text("{}")
    options = ["--offline", "--no-audit", "--no-fund", "--ignore-scripts", "--cache=cache"]
    run("npm", "install", *options, *packages, cwd=folder)


def test_npm_gives_the_path_and_a_command_that_is_the_program(dist: Path, tmp_path: Path) -> None:
    npm_install(tmp_path, *dist.glob("*.tgz"))
    path = run("node", "-p", "require('tenure-node').path", cwd=tmp_path)
    imports = "import { path } from 'tenure-node'; console.log(path)"
    assert run("node", "--input-type=module", "-e", imports, cwd=tmp_path) == path
    assert run(path.strip(), "--version") == run(PROGRAM, "--version")

    command = ["node_modules/.bin/tenure", "node", "--json", "--id=n1", "--data-dir=data"]
    command += ["--listen=127.0.0.1:0", f"--die-with-parent={os.getpid()}"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as node:
        try:
            assert node.stdout and json.loads(node.stdout.readline())["pid"] == node.pid
        finally:
            node.kill()


def test_npm_names_the_missing_package(dist: Path, tmp_path: Path) -> None:
    npm_install(tmp_path, *dist.glob("tenure-node-[0-9]*.tgz"))
    assert "--omit=optional" in run("node_modules/.bin/tenure", cwd=tmp_path, code=127)


def compiled(folder: Path, source: str, *options: str) -> Path:
    (folder / "main.c").write_text(source)
    run("cc", "main.c", "-o", "program", *options, cwd=folder)
    return folder / "program"


def test_the_tag_is_the_newest_glibc_that_readelf_sees(dist: Path) -> None:
    minors = re.findall(r"Name: GLIBC_2\.(\d+)", run("readelf", "--version-info", PROGRAM))
    (wheel,) = dist.glob("tenure_node-*.whl")
    assert f"-manylinux_2_{max([17, *map(int, minors)])}_{platform.machine()}." in wheel.name
    assert ("musllinux" in wheel.name) == (not minors)


@pytest.mark.parametrize("how", ["-static", "-static-pie"])
def test_a_static_program_is_for_every_linux(tmp_path: Path, how: str) -> None:
    machine = platform.machine()
    made = build(tmp_path, compiled(tmp_path, "int main() {}", how))
    assert f"-manylinux_2_17_{machine}.musllinux_1_1_{machine}.whl" in made


def test_unportable_programs_are_rejected(tmp_path: Path) -> None:
    shutil.move(compiled(tmp_path, "void own() {}", "-shared"), tmp_path / "libown.so")
    program = compiled(tmp_path, "void own(); int main() { own(); }", "-L.", "-lown")
    assert "needs libown.so" in build(tmp_path, program, code=1)
    assert "no program for Linux" in build(tmp_path, HERE / "check", code=1)
    assert "same processor" in build(tmp_path, PROGRAM, PROGRAM, code=1)
