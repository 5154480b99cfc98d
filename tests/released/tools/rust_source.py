"""Reads the items of Rust crates from their source, and resolves their paths.

The parser handles what this workspace uses, as built on Linux with all features. Its only consumer
generates code, so the compiler reports whatever it misreads.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

TOKEN = re.compile(
    r"""\s+|//[^\n]*|/\*.*?\*/
    |([bc]?r(\#*)".*?"\2 | [bc]?"(?:\\.|[^"\\])*" | b?'(?:\\.[^']*|[^'\\])' | ['$]?\w+ | ::|->|=>|.)""",
    re.VERBOSE | re.DOTALL,
)
BRACKETS = {"(": ")", "[": "]", "{": "}"}
KINDS = ("fn", "struct", "enum", "trait", "type", "impl", "mod", "use", "static", "macro_rules")
VALUE_KINDS = ("fn", "const", "static")


@dataclass
class Group:
    """The tokens between a pair of brackets."""

    bracket: str
    tokens: Tokens


Tokens = list[str | Group]


def tokenize(source: str) -> Tokens:
    stack = [Group("", [])]
    for match in TOKEN.finditer(source):
        token = match[1]
        if token in BRACKETS:
            group = Group(token, [])
            stack[-1].tokens.append(group)
            stack.append(group)
        elif token in BRACKETS.values():
            stack.pop()
        elif token:
            stack[-1].tokens.append(token)
    return stack[0].tokens


def render(tokens: Tokens) -> str:
    words = [t if isinstance(t, str) else t.bracket + render(t.tokens) + BRACKETS[t.bracket] for t in tokens]
    text = re.sub(r" ?(::|<) ?", r"\1", " ".join(words))
    text = re.sub(r" (?=[,;:>])|(?<=[&?]) ", "", text)
    return re.sub(r",(?=>|$)", "", re.sub(r"(?<=\w)(?<!mut)(?<!'static)(?<!'.) \(", "(", text))


def top_level(tokens: Tokens) -> Iterator[tuple[int, str | Group]]:
    """Yields the tokens outside of angle brackets, with their indexes."""
    depth = 0
    for index, token in enumerate(tokens):
        depth -= token == ">"
        if depth == 0:
            yield index, token
        depth += token == "<"


def partition(tokens: Tokens, separator: str) -> tuple[Tokens, Tokens]:
    index = next((index for index, token in top_level(tokens) if token == separator), len(tokens))
    return tokens[:index], tokens[index + 1 :]


def split_commas(tokens: Tokens) -> Iterator[Tokens]:
    while tokens:
        part, tokens = partition(tokens, ",")
        yield part


def take_attributes(tokens: Tokens) -> tuple[str, bool, Tokens]:
    """Splits off the attributes and the visibility. Returns those, whether it is `pub`, and the rest."""
    attributes = ""
    while tokens[:1] == ["#"]:
        length = 3 if tokens[1] == "!" else 2
        attributes += render(tokens[length - 1 : length])
        tokens = tokens[length:]
    if tokens[:1] != ["pub"]:
        return attributes, False, tokens
    if isinstance(tokens[1], Group) and tokens[1].tokens[:1] in (["crate"], ["super"], ["in"]):
        return attributes, False, tokens[2:]
    return attributes, True, tokens[1:]


@dataclass(eq=False)
class Item:
    module: Module
    attributes: str
    is_public: bool
    qualifiers: list[str]
    kind: str
    name: str
    header: Tokens
    """Everything between the name and the body."""
    body: Tokens | None


def parse_items(module: Module, tokens: Tokens) -> Iterator[Item]:
    while tokens:
        attributes, is_public, tokens = take_attributes(tokens)
        if not tokens:
            return
        start = next((index for index, token in enumerate(tokens[:3]) if token in KINDS), 0)
        kind = str(tokens[start])
        has_body = kind not in ("use", "const", "static", "type")
        end = next(
            index
            for index, token in enumerate(tokens)
            if token == ";" or (has_body and isinstance(token, Group) and token.bracket == "{")
        )
        last = tokens[end]
        header = tokens[start + 1 + (kind == "macro_rules") : end]
        name = "" if kind in ("impl", "use") or not header else str(header.pop(0))
        qualifiers = [str(token) for token in tokens[:start]]
        body = last.tokens if isinstance(last, Group) else None
        if not re.search(r"\[cfg\((test|not\(|all\(test|windows)", attributes):
            yield Item(module, attributes, is_public, qualifiers, kind, name, header, body)
        tokens = tokens[end + 1 :]


def substitute(tokens: Tokens, arguments: dict[str, Tokens]) -> Tokens:
    """Fills in a macro's body. Drops repetitions, which hold only doc comments in the macros that matter."""
    result: Tokens = []
    remaining = iter(tokens)
    for token in remaining:
        if token == "$":
            next(remaining), next(remaining)
        elif isinstance(token, Group):
            result.append(Group(token.bracket, substitute(token.tokens, arguments)))
        else:
            result += arguments.get(token, [token])
    return result


def flatten_use(prefix: list[str], tokens: Tokens) -> Iterator[tuple[str, list[str]]]:
    """Yields each imported name, or `*`, with its path."""
    tokens, alias = partition(tokens, "as")
    path = prefix + [token for token in tokens if isinstance(token, str) and token != "::"]
    if isinstance(tokens[-1], Group):
        for part in split_commas(tokens[-1].tokens):
            yield from flatten_use(path, part)
    elif path[-1] == "*":
        yield "*", path[:-1]
    else:
        path = path[:-1] if path[-1] == "self" else path
        yield str(alias[0]) if alias else path[-1], path


@dataclass(eq=False)
class Module:
    crates: dict[str, Module]
    parent: Module | None
    attributes: str = ""
    is_public: bool = True
    items: list[Item] = field(default_factory=list)
    children: dict[str, Module] = field(default_factory=dict)
    imports: list[tuple[str, list[str], bool]] = field(default_factory=list)
    """The name, the path, and whether it is `pub`."""

    def load(self, tokens: Tokens, directory: Path, file: Path) -> Module:
        for item in parse_items(self, tokens):
            self.items.append(item)
            if item.kind == "use":
                self.imports += [(name, path, item.is_public) for name, path in flatten_use([], item.header)]
            elif item.kind == "mod":
                self.children[item.name] = self.load_child(item, directory, file)
            elif item.name == "!":
                self.load(self.expand(item), directory, file)
        return self

    def load_child(self, item: Item, directory: Path, file: Path) -> Module:
        child = Module(self.crates, self, self.attributes + item.attributes, item.is_public)
        directory /= item.name
        if item.body is not None:
            return child.load(item.body, directory, file)
        if path := re.search(r'\[(?:cfg_attr\((?:has = "linux"|not\(portable\)), )?path = "(.*?)"', item.attributes):
            file = file.parent / path[1]
        else:
            file = directory / "mod.rs" if (directory / "mod.rs").exists() else directory.with_suffix(".rs")
        return child.load(tokenize(file.read_text()), directory, file)

    def expand(self, call: Item) -> Tokens:
        """Expands a macro of this module that has one rule with a flat list of parameters."""
        for item in self.items:
            if (item.kind, item.name) == ("macro_rules", call.kind) and item.body:
                pattern, _, template = item.body[:3]
                assert isinstance(pattern, Group) and isinstance(template, Group)
                names = [token for token in pattern.tokens if isinstance(token, str) and re.match(r"\$\w", token)]
                arguments = call.body or next(t.tokens for t in call.header if isinstance(t, Group))
                values = split_commas(take_attributes(arguments)[2])
                if names and render(pattern.tokens).count("$ (") <= 1:
                    return substitute(template.tokens, dict(zip(names, values, strict=False)))
        return []

    def lookup(self, name: str, *, is_value: bool, seen: tuple[tuple[Module, str], ...] = ()) -> Target | None:
        if (self, name) in seen:
            return None
        seen = (*seen, (self, name))
        for item in self.items:
            if item.name == name and item.kind != "macro_rules" and (item.kind in VALUE_KINDS) == is_value:
                return self.children[name] if item.kind == "mod" else item
        for imported, path, _ in self.imports:
            if imported == name and (target := self.resolve(path, is_value=is_value, seen=seen)):
                return target
        for imported, path, _ in self.imports:
            source = self.resolve(path, seen=seen) if imported == "*" else None
            if isinstance(source, Module) and (target := source.lookup(name, is_value=is_value, seen=seen)):
                return target
        return None

    def resolve(
        self, path: list[str], *, is_value: bool = False, seen: tuple[tuple[Module, str], ...] = ()
    ) -> Target | None:
        """Finds what a path names in this module. A path outside of the workspace is returned as text."""
        target: Target | None = self
        for index, name in enumerate(path):
            if isinstance(target, str):
                target = f"{target}::{name}"
            elif not isinstance(target, Module):
                return None
            elif name == "crate":
                while target.parent:
                    target = target.parent
            elif name == "super":
                target = target.parent
            elif name != "self":
                target = target.lookup(name, is_value=is_value and index == len(path) - 1, seen=seen)
                if index == 0 and not target:
                    target = self.crates.get(name) or ("std" if name in ("core", "alloc") else name)
        return target

    def exports(self) -> Iterator[tuple[str, Target]]:
        for item in self.items:
            if item.is_public and item.name:
                yield item.name, self.children[item.name] if item.kind == "mod" else item
        for name, path, is_public in self.imports:
            if is_public and name == "*" and isinstance(source := self.resolve(path), Module):
                yield from source.exports()
            elif is_public:
                targets = dict.fromkeys(self.resolve(path, is_value=is_value) for is_value in (False, True))
                # A private module can have the name of the function that is exported.
                yield from ((name, it) for it in targets if it and (not isinstance(it, Module) or it.is_public))

    def walk(self) -> Iterator[Item]:
        yield from self.items
        for child in self.children.values():
            yield from child.walk()


Target = Module | Item | str


def load_crates(source: Path, name: str, crates: dict[str, Module]) -> dict[str, Module]:
    """Adds a library of the source tree to `crates`, with those that it depends on."""
    directory = source / "crates" / name.replace("_", "-")
    file = directory / "src/lib.rs"
    crates[name] = Module(crates, None).load(tokenize(file.read_text()), file.parent, file)
    manifest = (directory / "Cargo.toml").read_text().partition("[dev-dependencies]")[0]
    for dependency in re.findall(r"^tenure-(\w+)", manifest, re.MULTILINE):
        if f"tenure_{dependency}" not in crates:
            load_crates(source, f"tenure_{dependency}", crates)
    return crates
