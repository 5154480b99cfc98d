"""Prints a Go test file that uses every exported name of the package in a directory.

    go_api.py DIRECTORY

It reads the declarations from `go doc`, which leaves out what is not exported.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

DECLARATION = re.compile(r"^(func|type|var|const) (?:(.*)[({]\n((?:(?:\t.*)?\n)*)[)}]|(.*))$", re.MULTILINE)


def members(block: str) -> list[str]:
    lines = (" ".join(line.partition("//")[0].split()) for line in block.splitlines())
    return [line for line in lines if line]


def use_function(declaration: str) -> str:
    match = re.fullmatch(r"(?:\((?:\w+ )?(\S+)\) )?(\w+)(\[.*?\])?(\(.*)", declaration)
    assert match, declaration
    receiver, name, generics, signature = match.groups()
    if receiver:
        return f"func _(this {receiver}) {{ var _ func{signature} = this.{name} }}"
    return f"func _{generics or ''}() {{ var _ func{signature} = {name} }}"


def use_type(name: str, kind: str, block: str) -> Iterator[str]:
    yield f"var _ *{name}"
    if kind == "struct":
        for member in members(block):
            match = re.fullmatch(r"((?:\w+, )*\w+) ([^`]*)(`.*)?", member)
            assert match, member
            for field in match[1].split(", "):
                yield f"func _(this *{name}) {{ var _ *{match[2].strip()} = &this.{field} }}"
    elif kind == "interface":
        literal = f"interface{{ {'; '.join(members(block))} }}"
        yield f"func _(a {name}, b {literal}) ({literal}, {name}) {{ return a, b }}"
    elif not re.search(r"\b[a-z]\w*\)$|^struct", kind):
        yield f"func _(this {name}) {{ _ = ({kind.removeprefix('= ')})(this) }}"


def uses(documentation: str) -> Iterator[str]:
    for keyword, head, block, line in DECLARATION.findall(documentation):
        if keyword == "func":
            yield use_function(line or f"{head}({' '.join(members(block))})")
        elif keyword == "type":
            name, _, kind = (line or head).strip().partition(" ")
            yield from use_type(name, kind, block)
        else:
            yield from (f"var _ = {member.split()[0]}" for member in members(line or block))


def main(directory: Path) -> None:
    documentation = subprocess.check_output(["go", "doc", "-all"], cwd=directory, text=True)
    header = re.match(r'package (\w+) // import "(.*)"', documentation)
    assert header, documentation
    _, declarations = re.split(r"(?m)^[A-Z]+$", documentation, maxsplit=1)
    body = "\n".join(uses(declarations))
    sources = "".join(file.read_text() for file in directory.glob("*.go") if not file.stem.endswith("_test"))
    imports = {f'. "{header[2]}"'}
    for alias, path, name in re.findall(r'^\t(\w+ )?"((?:[^"]*?/)??(\w+)(?:/v\d+)?)"$', sources, re.MULTILINE):
        if re.search(rf"\b{alias.strip() or name}\.[A-Z]", body):
            imports.add(f'{alias}"{path}"')
    print(f"package {header[1]}_test\n\nimport (", *sorted(imports), ")", body, sep="\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
