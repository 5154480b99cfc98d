"""Today's program has all that the release's `--help` and OpenAPI description show.

Both descriptions are flattened into lines, such as `tenure run --ttl $TENURE_TTL`, and compared.
"""

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support import Harness, request_json

from release import PROGRAM, RELEASED_PROGRAM, run, start_node

REMOVED: set[str] = set()
"""The lines that this version drops on purpose. Each needs an upgrade step in the changelog."""

ARGUMENT_START = re.compile(r"^(?=  (?:-\w|    --|[<\[]))", re.MULTILINE)


def describe_argument(name: str, text: str) -> Iterator[str]:
    yield name
    yield from (f"{name} ${variable}" for variable in re.findall(r"\[env:\s+(\w+)", text))
    values = re.findall(r"^ +- ([\w-]+)(?::|$)", text, re.MULTILINE)
    for listed in re.findall(r"\[possible\s+values:(.*?)\]", text, re.DOTALL):
        values += listed.split(",")
    yield from (f"{name} ={value.strip()}" for value in values)


def describe_command(program: str, words: list[str]) -> Iterator[str]:
    path = " ".join(["tenure", *words])
    page = run(program, *words, "--help")
    parts = re.split(r"^([A-Z][\w ,-]*):$", page[page.index("Usage:") :], flags=re.MULTILINE)
    sections = dict(zip(parts[1::2], parts[2::2], strict=True))
    sections.pop("Examples", None)
    yield path
    codes = re.findall(r"^ {2,4}(\d+(?:\+N)?|any)  ", sections.pop("Exit codes", ""), re.MULTILINE)
    yield from (f"{path} exit {code}" for code in codes)
    position = 0
    for text in (text for part in sections.values() for text in ARGUMENT_START.split(part)[1:]):
        heading = text.partition("\n")[0].strip().partition("  ")[0]
        aliases = re.findall(r"\[alias(?:es)?:(.*?)\]", text, re.DOTALL)
        names = re.findall(r"(?<!\S)--?\w[\w-]*", " ".join([heading, *aliases]))
        if not names:
            position += 1
            names = [f"[{position}]"]
        for name in names:
            yield from describe_argument(f"{path} {name}", text)


def describe_help(program: str) -> set[str]:
    # Every command has a man page, named like `tenure-cluster-status.1`.
    with tempfile.TemporaryDirectory() as folder:
        run(program, "man", "--dir", folder)
        commands = [page.stem.split("-")[1:] for page in Path(folder).iterdir()]
    return {line for words in commands for line in describe_command(program, words)}


def resolve(document: Any, item: Any) -> Any:
    while "$ref" in item:
        _, _, kind, name = item["$ref"].split("/")
        item = document["components"][kind][name]
    return item


def describe_schema(document: Any, schema: Any, path: str) -> Iterator[str]:
    schema = resolve(document, schema)
    types = schema.get("type", [])
    types = [types] if isinstance(types, str) else types
    yield path
    yield from (f"{path} is {name}" for name in types if name != "null")
    yield from (f"{path} ={value}" for value in schema.get("enum", []))
    yield from (f"{path}.{key} is required" for key in schema.get("required", []))
    for part in schema.get("allOf", []) + schema.get("anyOf", []):
        yield from describe_schema(document, part, path)
    for key, child in schema.get("properties", {}).items():
        yield from describe_schema(document, child, f"{path}.{key}")
    if "items" in schema:
        yield from describe_schema(document, schema["items"], f"{path}[]")


def describe_operation(document: Any, operation: Any, route: str) -> Iterator[str]:
    for parameter in (resolve(document, each) for each in operation.get("parameters", [])):
        path = f"{route} {parameter['in']} {parameter['name']}"
        yield from describe_schema(document, parameter.get("schema", {}), path)
    messages = {"request": operation.get("requestBody", {}), **operation["responses"]}
    for name, message in messages.items():
        yield f"{route} {name}"
        for content in resolve(document, message).get("content", {}).values():
            yield from describe_schema(document, content.get("schema", {}), f"{route} {name} body")


def describe_openapi(harness: Harness, program: str) -> set[str]:
    document = request_json(f"{start_node(harness, program)}/openapi.json")
    return {
        line
        for path, operations in document["paths"].items()
        for method, operation in operations.items()
        for line in describe_operation(document, operation, f"{method.upper()} {path}")
    }


def assert_kept(released: set[str], current: set[str]) -> None:
    missing = sorted(released - current - REMOVED)
    assert not missing, "\n".join(["released, but missing now:", *missing])


def test_help_has_every_command_flag_variable_and_exit_code() -> None:
    released = describe_help(RELEASED_PROGRAM)
    # If the layout of the help changes, the parser must not find less without notice.
    assert {"tenure run --ttl $TENURE_TTL", "tenure run exit 125", "tenure lock [1]"} <= released
    assert_kept(released, describe_help(PROGRAM))


def test_openapi_has_every_route_and_key(harness: Harness) -> None:
    """`tests/e2e/http/openapi.rs` checks that the server does what today's description says."""
    released = describe_openapi(harness, RELEASED_PROGRAM)
    assert "GET /v1/elections/{election} 200 body.leader.token is integer" in released
    assert_kept(released, describe_openapi(harness, PROGRAM))
