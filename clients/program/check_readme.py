"""Runs the first commands of a package's README as printed, in an empty project.

    TENURE_PROGRAM=FILE python3 check_readme.py python|typescript|program

The `sh` blocks under "Install" run in a new project, next to a clone named `tenure`. Then the
README's node command and two copies of its first example run in a new network namespace, where
the default ports are free.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ["clients", "package.json", "Cargo.toml", "LICENSE-APACHE", "LICENSE-MIT", ".gitignore"]
# By package: the language of its first example, and the command that runs it.
EXAMPLES = {"python": ("python", "python bill.py"), "typescript": ("js", "node bill.mjs")}
UNSHARE = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && "$@"', "sh"]
TIMEOUT = 60


def run(*command: object, cwd: Path, env: dict[str, str] | None = None) -> str:
    args = [str(arg) for arg in command]
    done = subprocess.run(args, cwd=cwd, env=env, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"{' '.join(args)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def blocks(text: str, language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def readme(package: str) -> str:
    return (ROOT / "clients" / package / "README.md").read_text()


def make_clone(clone: Path) -> None:
    """Commits the sources as they are in the working tree, without anything that was built."""
    clone.mkdir()
    run("git", "init", "--quiet", cwd=clone)
    git = ["git", f"--git-dir={clone}/.git", "-c", "user.name=test", "-c", "user.email=test@test"]
    run(*git, f"--work-tree={ROOT}", "add", *SOURCES, cwd=ROOT)
    run(*git, "-c", "commit.gpgsign=false", "commit", "--quiet", "-m", "sources", cwd=clone)
    run(*git, "checkout", "--quiet", ".", cwd=clone)


def check_installs(package: str, installs: list[str]) -> None:
    """Runs the blocks in one new project, and the first example after each that installs."""
    with tempfile.TemporaryDirectory() as directory:
        project = Path(directory)
        make_clone(project / "tenure")
        program = os.environ["TENURE_PROGRAM"]
        scripts = project / "venv/bin"
        scripts.mkdir(parents=True)
        (project / "package.json").write_text("{}")
        if "pip " in "".join(installs):
            run(os.environ.get("PYTHON", sys.executable), "-m", "venv", "venv", cwd=project)
        if package == "program":
            (project / "tenure/target/release").mkdir(parents=True)
            run("strip", program, "-o", "tenure/target/release/tenure", cwd=project)
        else:
            (scripts / "tenure").symlink_to(program)
        # The installers keep their registry settings and caches.
        env = {name: text for name, text in os.environ.items() if not name.startswith("TENURE_")}
        env["PATH"] = f"{scripts}:{env['PATH']}"
        empty = ["env", "-i", f"PATH={env['PATH']}", f"HOME={project}"]
        first_run = [*empty, sys.executable, Path(__file__).resolve(), package, "--run"]
        has_namespaces = shutil.which("unshare") and not subprocess.call([*UNSHARE, "true"])
        for commands in installs:
            run("bash", "-ec", commands, cwd=project, env=env)
            if "npm install" in commands:
                # Otherwise the project's next `npm install` would change what is installed.
                run("npm", "ls", cwd=project, env=env)
            if " install " in commands:
                run(*(UNSHARE if has_namespaces else ()), *first_run, cwd=project)


def check_first_run(package: str) -> None:
    """Runs in the project, with an empty environment."""
    text = readme(package)
    node_command = re.findall(r"^tenure node [^#\n]*", text, re.MULTILINE)[0]
    if Path("node_modules/.bin/tenure").exists():
        node_command = f"npx {node_command}"
    with contextlib.ExitStack() as stack:

        def start(command: str, log: str) -> int:
            Path(log).unlink(missing_ok=True)
            process = subprocess.Popen(f"exec {command} >{log} 2>&1", shell=True, process_group=0)
            stack.callback(process.wait)
            stack.callback(os.killpg, process.pid, signal.SIGKILL)
            return process.pid

        def has_logged(log: str, words: str) -> bool:
            return Path(log).exists() and words in Path(log).read_text()

        start(node_command, "node.log")
        wait_for("the node", lambda: has_logged("node.log", "127.0.0.1:7480"))
        if package not in EXAMPLES:
            return
        language, command = EXAMPLES[package]
        Path(command.split()[1]).write_text(blocks(text, language)[0])
        first = start(command, "first.log")
        wait_for("the first to bill", lambda: has_logged("first.log", " token "))
        start(command, "second.log")
        time.sleep(1)
        assert not has_logged("second.log", " token "), "both processes bill"
        os.kill(first, signal.SIGKILL)
        wait_for("the second to bill", lambda: has_logged("second.log", " token "))


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            logs = "".join(log.read_text() for log in Path().glob("*.log"))
            sys.exit(f"timed out waiting for {what}:\n{logs}")
        time.sleep(0.05)


def main(package: str) -> None:
    installs = blocks(readme(package).split("## Install\n")[1].split("\n## ")[0], "sh")
    assert len(installs) >= 2, "the README lacks its install commands"
    # The blocks of `program` build on each other.
    for group in [installs] if package == "program" else [[block] for block in installs]:
        check_installs(package, group)


if __name__ == "__main__":
    (check_first_run if "--run" in sys.argv else main)(sys.argv[1])
