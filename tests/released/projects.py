"""For each language, a project with the code of the release's README and today's library.

A function writes each block to a file, compiles or type-checks all of them, and runs the README's
unit test. A fragment gets the context that it takes for granted. The function returns the commands
of the programs that can run alone.
"""

import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from textwrap import indent

from release import RELEASE, ROOT, code_blocks, run

type Commands = dict[str, list[str]]
"""By program: `report`, `orders`, `notes`, and those that print a token while they lead."""

CLIENTS = ROOT / "clients"


def write_blocks(folder: Path, blocks: list[str], suffix: str) -> list[Path]:
    """A block's first line may name its file. Returns the files of the other blocks."""
    unnamed = []
    for number, block in enumerate(blocks):
        name = re.match(r"(?:#|//) ([\w/.]+\.\w+)\n", block)
        file = folder / (name[1] if name else "")
        if file.exists():
            file = folder / f"block{number}{suffix}"
            unnamed.append(file)
        file.parent.mkdir(exist_ok=True)
        file.write_text(block)
    return unnamed


def with_text(files: list[Path], text: str) -> str:
    return str(next(file for file in files if text in file.read_text()))


def as_coroutine(block: str) -> str:
    return f"async def main():\n{indent(block, '    ')}" if "\nasync with" in block else block


def python(folder: Path) -> Commands:
    blocks = code_blocks("python", "clients/python/README.md", "docs/**/*.md")
    # A fragment uses names that it does not define, and may be the body of a coroutine.
    unnamed = write_blocks(folder, [as_coroutine(block) for block in blocks], ".py")
    shutil.copy(RELEASE / "examples/compose/bill.py", folder / "compose.py")
    (folder / "tenure").symlink_to(CLIENTS / "python/src/tenure")
    ignored = ["name-defined", "import-untyped", "has-type"]
    flags = [f"--disable-error-code={code}" for code in ignored]
    (folder / "app.py").write_text("from bill import bill as bill\n")
    (folder / "mypy.ini").write_text("[mypy]\n[mypy-botocore.*]\nignore_missing_imports = true\n")
    run("mypy", "--check-untyped-defs", *flags, *folder.glob("*.py"), cwd=folder)
    run(sys.executable, "-m", "pytest", "test_bill.py", cwd=folder)

    def serve(example: str, module: str) -> list[str]:
        """`examples/` has the same two web applications as the README."""
        assert (RELEASE / "examples" / example / f"{module}.py").read_text() in blocks
        gunicorn = f'exec gunicorn --chdir "$0" --threads 8 --bind "$ADDRESS" {module}:app'
        return ["sh", "-c", gunicorn, str(folder)]

    return {
        "bill": [sys.executable, str(folder / "bill.py")],
        "manual": [sys.executable, with_text(unnamed, "# bill.py")],
        "compose": [sys.executable, str(folder / "compose.py")],
        "report": [sys.executable, str(folder / "report.py")],
        "orders": serve("order-lock", "orders"),
        "notes": serve("forward-to-leader", "notes"),
    }


def typescript(folder: Path) -> Commands:
    package, readme = CLIENTS / "typescript", "clients/typescript/README.md"
    run(package / "worker", "--build")
    run("npm", "install", "--prefix", folder, "--ignore-scripts", "pg")
    modules = folder / "node_modules"
    (modules / "tenure").symlink_to(package)
    for name in ("@nestjs", "@types", "express", "node-cron"):
        (modules / name).symlink_to(package / "node_modules" / name)
    # One block is a part of `package.json`.
    blocks = [block for block in code_blocks("js", readme) if not block.startswith("{")]
    unnamed = write_blocks(folder, blocks, ".mjs")
    write_blocks(folder, code_blocks("ts", readme), ".mts")
    (folder / "context.d.ts").write_text(
        "declare const Reports: any, store: import('tenure/testing').MemoryStore;\n"
        "declare const tryLead: typeof import('tenure').tryLead;\n"
        "declare module 'express';\ndeclare module 'pg';\n"
    )
    flags = "--noEmit --allowJs --checkJs --strict false --module nodenext --types node"
    flags += " --moduleDetection force --experimentalDecorators --skipLibCheck"
    files = [*folder.glob("*.m[jt]s"), "context.d.ts"]
    run(package / "node_modules/.bin/tsc", *flags.split(), *files, cwd=folder)
    run("node", "--test", "bill.test.mjs", cwd=folder)
    names = ("bill", "report", "orders", "notes")
    commands = {name: ["node", str(folder / f"{name}.mjs")] for name in names}
    # A socket file, because the example would listen on every address.
    express = 'PORT=./$$.sock exec node "$0"'
    return commands | {"express": ["sh", "-c", express, with_text(unnamed, "start('outbox'")]}


def go(folder: Path) -> Commands:
    write_blocks(folder, code_blocks("go", "clients/go/README.md"), ".go")
    program, fragment = code_blocks("go", "clients/go/gocron/README.md")
    (folder / "gocron").mkdir()
    fragment = fragment.replace("...", "_ = err")
    (folder / "gocron/main.go").write_text(f"{program}\nfunc fragment() {{\n{fragment}}}\n")
    (folder / "go.mod").write_text(
        f"module bill\nreplace tenure.example/tenure => {CLIENTS}/go\n"
        f"replace tenure.example/tenure/gocron => {CLIENTS}/go/gocron\n"
    )
    for command in ("mod tidy", "build -o bin/ ./...", "test -vet=off ."):
        run("go", *command.split(), cwd=folder)
    return {file.name: [str(file)] for file in folder.glob("bin/*")}


JAVA_CONTEXT = """
import java.time.Duration;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.context.annotation.Bean;
import org.springframework.integration.dsl.Pollers;
import org.springframework.scheduling.annotation.Scheduled;
import tenure.shedlock.*;
import tenure.spring.*;

abstract class Fragments {
    TenureLockProvider locks;
    TenureLeaderInitiator leaderInitiator;
    abstract String report();
    abstract void save(String report, long token);
"""
JAVA_TEST_RUNNER = """
void main() throws Exception {
    for (var method : BillingTest.class.getDeclaredMethods()) {
        if (method.getAnnotations().length > 0) method.invoke(new BillingTest());
    }
}
"""


def java(folder: Path) -> Commands:
    run(CLIENTS / "java/replica", "--build")
    # The plug-ins' tests have JUnit, Spring and PostgreSQL's driver on their class paths.
    built = ROOT / "target/clients/java"
    modules = [built / "tenure-shedlock", built / "tenure-spring-integration"]
    paths = [folder, built / "tenure/classes", *(module / "classes" for module in modules)]
    classpath = ":".join([*map(str, paths), *((it / "classpath").read_text() for it in modules)])
    fragments = ""
    for file in write_blocks(folder, code_blocks("java", "clients/java/README.md"), ".txt"):
        text = file.read_text()
        fragments += text if text.startswith("@") else f"Object {file.stem} = {text};\n"
    (folder / "Fragments.java").write_text(f"{JAVA_CONTEXT}{fragments}}}\n")
    (folder / "TestRunner.java").write_text(JAVA_TEST_RUNNER)
    run("javac", "-proc:none", "-cp", classpath, *folder.glob("*.java"))
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", classpath]
    run(*command, "TestRunner")
    return {name.lower(): [*command, name] for name in ("Billing", "Report", "Orders", "Notes")}


PROJECTS: list[Callable[[Path], Commands]] = [python, typescript, go, java]
