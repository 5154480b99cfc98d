"""Prints TypeScript that compiles only while the modules satisfy the declarations of a release.

    typescript_api.py DECLARATIONS MODULE=IMPORT...

DECLARATIONS holds the output of `tsc --emitDeclarationOnly --removeComments`. MODULE is the name of
an entry point there, and IMPORT the path of today's version.
"""

import re
import sys
from pathlib import Path

STATEMENT = re.compile(r"^(?=(?:export|import|declare|interface|type) )", re.MULTILINE)
DECLARATION = re.compile(r"(?:export )?(?:declare )?(class|function|const|interface|type) (\w+)(<)?")


def exported_names(source: str) -> list[str]:
    lists = ",".join(re.findall(r"^export (?:type )?\{(.*?)\}", source, re.MULTILINE))
    declared = [match[2] for match in DECLARATION.finditer(source) if match[0].startswith("export")]
    return [entry.split()[-1] for entry in lists.split(",") if entry.strip()] + declared


def external_imports(source: str) -> list[str]:
    """One statement for each imported name, because two modules may import the same one."""
    statements = []
    for clause, package in re.findall(r"^import (.*) from (['\"][^.].*)", source, re.MULTILINE):
        prefix, brace, names = clause.removesuffix("}").partition("{")
        clauses = [f"{prefix}{{ {name.strip()} }}" for name in names.split(",")] if brace else [clause]
        statements += [f"import {single} from {package}" for single in clauses]
    return statements


def main(directory: Path, modules: dict[str, str]) -> None:
    # In the package, the ES modules only re-export the others.
    files = sorted(directory.glob("*.d.ts")) or sorted(directory.glob("*.d.mts"))
    sources = {file.name.partition(".")[0]: file.read_text() for file in files}
    statements = [part for source in sources.values() for part in STATEMENT.split(source)]
    declarations = {match[2]: match for part in statements if (match := DECLARATION.match(part))}
    exports = [(module, name) for module in modules for name in exported_names(sources[module])]
    public = {name for _, name in exports}
    for module, path in modules.items():
        print(f"import * as {module.replace('-', '_')} from '{path}';")
    print(*sorted({line for module in modules for line in external_imports(sources[module])}), sep="\n")
    for module, name in exports:
        match = declarations[name]
        text = re.sub(r"^ +(#private|private ).*\n", "", match.string.removeprefix("export "), flags=re.MULTILINE)
        # A program cannot name a type that no entry point exports, so that type may change.
        for private in declarations.keys() - public:
            text = re.sub(rf"\b{private}\b", "any", text) if private[0].isupper() else text
        current = f"{module.replace('-', '_')}.{name}"
        print(f"\n{text.strip()}")
        arguments = "<unknown>" if match[3] else ""
        if match[1] == "type":
            print(f"(null as unknown as {name}{arguments}) satisfies {current}{arguments};")
        elif match[1] == "interface":
            # Assignability alone would not notice that an optional property is gone.
            print(f"(null as unknown as keyof {name}{arguments}) satisfies keyof {current}{arguments};")
        else:
            print(f"{current} satisfies typeof {name};")


if __name__ == "__main__":
    main(Path(sys.argv[1]), dict(argument.split("=") for argument in sys.argv[2:]))
