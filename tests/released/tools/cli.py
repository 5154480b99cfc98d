"""Prints the command line of a `tenure` program, as its help pages describe it.

    cli.py PROGRAM

The format is that of crates/tenure-cli/src/cli/released.rs.
"""

import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

ARGUMENT = re.compile(r"^(?=  (?:-\w|    --|[<\[]))", re.MULTILINE)


def describe_argument(name: str, text: str) -> Iterator[str]:
    yield name
    yield from (f"{name} ${variable}" for variable in re.findall(r"\[env:\s+(\w+)", text))
    yield from (f"{name} ={value}" for value in re.findall(r"^ +- ([\w-]+)(?::|$)", text, re.MULTILINE))
    for values in re.findall(r"\[possible\s+values:(.*?)\]", text, re.DOTALL):
        yield from (f"{name} ={value.strip()}" for value in values.split(","))


def describe(program: str, words: list[str]) -> Iterator[str]:
    path = " ".join(["tenure", *words])
    page = subprocess.check_output([program, *words, "--help"], env={}, text=True)
    parts = re.split(r"^([A-Z][\w ,-]*):$", page[page.index("Usage:") :], flags=re.MULTILINE)
    sections = dict(zip(parts[1::2], parts[2::2], strict=True))
    yield path
    for code in re.findall(r"^ {2,4}(\d+(?:\+N)?|any)  ", sections.pop("Exit codes", ""), re.MULTILINE):
        yield f"{path} exit {code}"
    index = 0
    for title, section in sections.items():
        if title == "Examples" or (words and title == "Global options"):
            continue
        for text in ARGUMENT.split(section)[1:]:
            names = re.findall(r"(?<!\S)--?\w[\w-]*", text.partition("\n")[0].strip().partition("  ")[0])
            if not names:
                index += 1
                yield from describe_argument(f"{path} [{index}]", text)
            elif names[-1] not in ("--help", "--version"):
                yield from describe_argument(f"{path} {names.pop()}", text)
                aliases = " ".join(re.findall(r"\[alias(?:es)?:(.*?)\]", text, re.DOTALL))
                yield from (f"{path} {name}" for name in names + aliases.replace(",", " ").split())


def commands(program: str) -> list[list[str]]:
    """Every command has a man page, named like `tenure-cluster-status.1`."""
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run([program, "man", "--dir", directory], check=True, capture_output=True)
        return [page.stem.split("-")[1:] for page in Path(directory).iterdir()]


if __name__ == "__main__":
    lines = {line for words in commands(sys.argv[1]) for line in describe(sys.argv[1], words)}
    print("\n".join(sorted(lines)))
