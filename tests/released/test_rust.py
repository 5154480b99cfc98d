"""The release's Rust programs, built with today's crate `tenure`.

A package of their own would select other features, and so compile the dependencies again. Instead,
rustc and rustdoc get the libraries that Cargo has built for the workspace's examples.
"""

import json
import os
import re
import shutil
from pathlib import Path
from signal import SIGTERM

import psycopg
import pytest
from support import Harness, free_address, until
from test_examples import is_serving, send

from release import RELEASE, ROOT, code_blocks, run

CRATE = RELEASE / "crates/tenure"
CARGO_BUILD = ["cargo", "build", "--message-format=json-render-diagnostics"]
# The names that the fragments of the manual take for granted.
FRAGMENT = """```no_run
use {{std::time::Duration, tenure::*}};
async fn next_order(_: u32, _: Token) {{}}
async fn fragment(url: String, id: String, elector: Elector) -> Result<impl Sized, Error> {{
{block}{result}
}}
```"""


@pytest.fixture(scope="module")
def flags() -> list[str]:
    """What a compiler needs to find `tenure` and its direct dependencies."""
    metadata = json.loads(run("cargo", "metadata", "--format-version=1"))
    (tenure,) = (each["id"] for each in metadata["packages"] if each["name"] == "tenure")
    (node,) = (each for each in metadata["resolve"]["nodes"] if each["id"] == tenure)
    names = {each["pkg"]: each["name"] for each in node["deps"]} | {tenure: "tenure"}
    output = run(*CARGO_BUILD, "--workspace", "--bin=tenure", "--example=own_store")
    search_paths, externs = set(), {}
    for artifact in map(json.loads, output.splitlines()):
        files = [Path(file) for file in artifact.get("filenames", [])]
        search_paths |= {f"-Ldependency={file.parent}" for file in files}
        name = names.get(artifact["package_id"]) if files else None
        # A build script's dependency is compiled a second time, without debug assertions.
        if (
            name
            and artifact["target"]["kind"] == ["lib"]
            and artifact["profile"]["debug_assertions"]
        ):
            externs[name] = [f"--extern={name}={file}" for file in files]
    return ["--edition=2024", *search_paths, *(flag for each in externs.values() for flag in each)]


def test_examples(flags: list[str], tmp_path: Path, database_url: str) -> None:
    for example in CRATE.glob("examples/*.rs"):
        run("rustc", *flags, example, "--out-dir", tmp_path / "examples")
    # The release's own test knows their results, and looks for them beside itself.
    run("rustc", *flags, "--test", CRATE / "tests/api/examples.rs", "-o", tmp_path / "test")
    run(tmp_path / "test")
    assert "tick 3 under token" in run(tmp_path / "examples/own_store", database_url)
    shutil.rmtree(tmp_path)


def test_rustdoc_and_manual(flags: list[str], tmp_path: Path) -> None:
    blocks = []
    for source in sorted(CRATE.glob("src/**/*.rs")):
        comments = "".join(re.findall(r"^ *//[/!] ?(.*\n)", source.read_text(), re.MULTILINE))
        found = re.findall(r"^```.*?^```", comments, re.DOTALL | re.MULTILINE)
        blocks += [f"# {source.relative_to(CRATE)}\n{block}" for block in found]
    assert blocks
    for block in code_blocks("rust", "README.md", "docs/**/*.md"):
        result = "" if block.endswith(".await\n") else "Ok(())"
        blocks.append("# manual\n" + FRAGMENT.format(block=block, result=result))
    (tmp_path / "programs.md").write_text("\n\n".join(blocks))
    assert f"{len(blocks)} passed" in run("rustdoc", *flags, "--test", tmp_path / "programs.md")


def test_axum_service(harness: Harness, database_url: str) -> None:
    # Another name, so that it does not replace today's example in the target directory.
    package = shutil.copytree(RELEASE / "examples/axum", RELEASE / "axum", dirs_exist_ok=True)
    manifest = (package / "Cargo.toml").read_text().replace('"shop"', '"released-shop"')
    (package / "Cargo.toml").write_text(manifest.replace("../../crates", f"{ROOT}/crates"))
    # With today's versions, it shares its dependencies with today's example.
    shutil.copy(ROOT / "examples/axum/Cargo.lock", package)
    target = os.environ.get("CARGO_TARGET_DIR", ROOT / "target")
    output = run(*CARGO_BUILD, "--manifest-path", package / "Cargo.toml", "--target-dir", target)
    shop = json.loads(output.splitlines()[-2])["executable"]

    urls = {"DATABASE_URL": database_url, "TENURE_URL": f"{database_url}&schema=tenure"}
    assert harness.start(shop, "migrate", **urls).exit_code() == 0
    address = free_address()
    replica = harness.start(shop, REPLICA="a", LISTEN=address, **urls)
    until("the replica", lambda: is_serving(address))
    assert send(address, "POST", "/orders", "one book")[0] == 201
    with psycopg.connect(database_url, autocommit=True) as db:
        until("the relay", lambda: db.execute("TABLE delivered").fetchall())
    replica.send(SIGTERM)
    assert replica.exit_code() == 0
