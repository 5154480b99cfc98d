"""Prints Rust code that uses every public item of a crate, one item per line.

    rust_api.py SOURCE_TREE CRATE

The code forwards a call to each function, builds and matches each type as far as another crate may,
and implements each trait. It compiles against a later version only if that version is compatible.
"""

import re
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from rust_source import (
    Group,
    Item,
    Module,
    Target,
    Tokens,
    load_crates,
    parse_items,
    partition,
    render,
    split_commas,
    take_attributes,
    top_level,
)

DERIVES = {
    "Debug": "std::fmt::Debug",
    "Deserialize": "serde::de::DeserializeOwned",
    "Error": "std::error::Error",
    "Hash": "std::hash::Hash",
    "Serialize": "serde::Serialize",
    **{name: name for name in ("Clone", "Copy", "Default", "Eq", "Ord", "PartialEq", "PartialOrd")},
}


class PrivateTypeError(Exception):
    """A signature mentions a type that other crates cannot name."""


def public_paths(crate: str, root: Module) -> Iterator[tuple[str, Target]]:
    """Yields every public path of a crate, shortest first."""
    queue = deque([(crate, root)])
    while queue:
        prefix, module = queue.popleft()
        for name, target in module.exports():
            yield f"{prefix}::{name}", target
            if isinstance(target, Module):
                queue.append((f"{prefix}::{name}", target))


def split_generics(header: Tokens) -> tuple[list[Tokens], Tokens, Tokens]:
    """Returns the generic parameters without their defaults, the rest, and the `where` clause."""
    header, where = partition(header, "where")
    if header[:1] != ["<"]:
        return [], header, where
    end = next(index for index, token in top_level(header) if token == ">")
    return [partition(part, "=")[0] for part in split_commas(header[1:end])], header[end + 1 :], where


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


def parameter_names(generics: list[Tokens]) -> list[str]:
    return [str(part[part[0] == "const"]) for part in generics]


@dataclass
class Scope:
    """Translates types from a module of the crate into another crate."""

    paths: dict[Target, str]
    module: Module
    self_type: str = ""
    generics: list[Tokens] = field(default_factory=list)
    where: list[Tokens] = field(default_factory=list)

    def extend(self, generics: list[Tokens], where: Tokens) -> Scope:
        generics = sorted(self.generics + generics, key=lambda part: not str(part[0]).startswith("'"))
        return Scope(self.paths, self.module, self.self_type, generics, [*self.where, *split_commas(where)])

    def qualify(self, tokens: Tokens) -> Tokens:
        result: Tokens = []
        index = 0
        while index < len(tokens):
            token = tokens[index]
            end = index + 1
            if isinstance(token, Group):
                token = Group(token.bracket, self.qualify(token.tokens))
            elif token == "Self":
                token = self.self_type
            elif (
                token.isidentifier()
                and token not in parameter_names(self.generics)
                and result[-1:] != ["::"]
                and tokens[end : end + 1] not in (["="], [":"])
            ):
                while tokens[end : end + 1] == ["::"]:
                    end += 2
                token = self.public_path([str(name) for name in tokens[index:end:2]])
            result.append(token)
            index = end
        return result

    def public_path(self, path: list[str]) -> str:
        target = self.module.resolve(path)
        if target in self.paths:
            return self.paths[target]
        if isinstance(target, str):
            return target
        if isinstance(target, Item) and target.kind == "type" and target.header[0] == "=":
            return Scope(self.paths, target.module).text(target.header[1:])
        raise PrivateTypeError("::".join(path))

    def text(self, tokens: Tokens) -> str:
        return render(self.qualify(tokens))

    def signature(self, name: str, parameters: list[str], result: str) -> str:
        generics = angled([self.text(part) for part in self.generics])
        where = " where " + ", ".join(map(self.text, self.where)) if self.where else ""
        return f"fn {name}{generics}({', '.join(parameters)}){result and ' -> ' + result}{where}"

    def check(self, parameters: list[str], result: str, body: str, qualifiers: str = "") -> str:
        return f"const _: () = {{ {qualifiers}{self.signature('f', parameters, result)} {{ {body} }} }};"


@dataclass
class Function:
    """The signature of a function or method."""

    scope: Scope
    receiver: str
    types: list[str]
    result: str
    turbofish: str
    suffix: str

    @classmethod
    def parse(cls, scope: Scope, item: Item) -> Function:
        generics, rest, where = split_generics(item.header)
        scope = scope.extend(generics, where)
        assert isinstance(rest[0], Group)
        receiver = ""
        types = []
        for parameter in split_commas(rest[0].tokens):
            pattern, annotation = partition(parameter, ":")
            if annotation:
                types.append(scope.text(annotation))
            else:
                receiver = render(pattern).removeprefix("mut ")
        names = angled([name for name in parameter_names(generics) if not name.startswith("'")])
        suffix = ".await" if "async" in item.qualifiers else ""
        return cls(scope, receiver, types, scope.text(rest[2:]), names and "::" + names, suffix)

    def parameters(self) -> list[str]:
        return [f"a{index}: {text}" for index, text in enumerate(self.types)]

    def call(self, path: str, receiver: str) -> str:
        arguments = [receiver] * bool(self.receiver) + [f"a{index}" for index in range(len(self.types))]
        return f"{path}{self.turbofish}({', '.join(arguments)}){self.suffix}"


def use_value(scope: Scope, item: Item, path: str) -> str:
    """Calls a function, or reads a constant."""
    if item.kind != "fn":
        annotation = scope.text(partition(item.header[1:], "=")[0])
        reference = "&'static " if item.kind == "static" else ""
        return scope.check([], reference + re.sub("&(?!')", "&'static ", annotation), reference[:1] + path)
    function = Function.parse(scope, item)
    parameters = function.parameters()
    result = function.result
    if function.receiver:
        receiver = function.receiver.removesuffix("self")
        if receiver in ("&", "&mut ") and re.search("&(?!')|'_", result):
            # Lifetime elision prefers `self`, which is an ordinary parameter here.
            function.scope = function.scope.extend([["'this"]], [])
            receiver = receiver.replace("&", "&'this ")
            result = re.sub("&(?!')", "&'this ", result).replace("'_", "'this")
        parameters.insert(0, f"this: {receiver}{scope.self_type}")
    qualifiers = "".join(word + " " for word in item.qualifiers)
    return function.scope.check(parameters, result, function.call(path, "this"), qualifiers)


def fields(scope: Scope, tokens: Tokens, *, is_variant: bool) -> tuple[dict[str, str], bool]:
    """Returns the types of the public fields by name, and whether there are no other fields."""
    parts = [take_attributes(part) for part in split_commas(tokens)]
    public = {}
    for index, (_, is_public, part) in enumerate(parts):
        if is_public or is_variant:
            name, annotation = partition(part, ":")
            public[render(name) if annotation else str(index)] = scope.text(annotation or name)
    return public, len(public) == len(parts)


def build(scope: Scope, path: str, types: dict[str, str]) -> str:
    values = ", ".join(f"{name}: a{index}" for index, name in enumerate(types))
    parameters = [f"a{index}: {text}" for index, text in enumerate(types.values())]
    return scope.check(parameters, scope.self_type, f"{path} {{ {values} }}")


def use_struct(scope: Scope, item: Item, path: str, rest: Tokens) -> Iterator[str]:
    body = item.body or (rest[0].tokens if rest and isinstance(rest[0], Group) else [])
    types, is_complete = fields(scope, body, is_variant=False)
    if is_complete and "non_exhaustive" not in item.attributes:
        yield build(scope, path, types)
    else:
        for name, text in types.items():
            yield scope.check([f"this: {scope.self_type}"], "", f"let _: &{text} = &this.{name};")


def use_enum(scope: Scope, item: Item, path: str) -> Iterator[str]:
    patterns = []
    for variant in split_commas(item.body or []):
        attributes, _, variant = take_attributes(variant)
        name = f"{path}::{variant[0]}"
        patterns.append(f"{name} {{ .. }}")
        if len(variant) > 1 and isinstance(variant[1], Group):
            types, _ = fields(scope, variant[1].tokens, is_variant=True)
            if "non_exhaustive" not in attributes:
                yield build(scope, name, types)
            else:
                for key, text in types.items():
                    body = f"if let {name} {{ {key}: field, .. }} = this {{ let _: {text} = field; }}"
                    yield scope.check([f"this: {scope.self_type}"], "", body)
        elif "non_exhaustive" not in attributes:
            patterns[-1] = name
    patterns += ["_"] * ("non_exhaustive" in item.attributes)
    yield scope.check([f"this: {scope.self_type}"], "", f"match this {{ {' | '.join(patterns)} => {{}} }}")


def use_trait(scope: Scope, item: Item, path: str) -> Iterator[str]:
    """Calls each method, and implements the required ones by forwarding to another implementation."""
    generics, _, where = split_generics(item.header)
    path += angled(parameter_names(generics))
    caller = scope.extend([*generics, ["Inner", ":", item.name, *angled(parameter_names(generics))]], where)
    caller.self_type = "Inner"
    scope.self_type = "Self"
    members = []
    for member in parse_items(item.module, item.body or []):
        target = f"<Inner as {path}>::{member.name}"
        if member.kind == "type":
            members.append(f"type {member.name} = {target};")
            continue
        yield use_value(caller, member, target)
        if member.kind == "const":
            members.append(f"const {member.name}: {scope.text(partition(member.header[1:], '=')[0])} = {target};")
        elif member.body is None:
            function = Function.parse(scope, member)
            parameters = [function.receiver] * bool(function.receiver) + function.parameters()
            signature = function.scope.signature(member.name, parameters, function.result)
            call = function.call(target, function.receiver + ".0")
            members.append(f"{' '.join([*member.qualifiers, signature])} {{ {call} }}")
    bounds = angled([caller.text(part) for part in caller.generics])
    implementation = f"impl{bounds} {path} for Outer<Inner> {{ {' '.join(members)} }}"
    yield f"const _: () = {{ #[derive(Clone, Debug)] struct Outer<Inner>(Inner); {implementation} }};"


def use_item(paths: dict[Target, str], item: Item) -> Iterator[str]:
    path = paths[item]
    scope = Scope(paths, item.module)
    if item.kind in ("fn", "const", "static"):
        yield use_value(scope, item, path)
        return
    if item.kind == "trait":
        yield from use_trait(scope, item, path)
        return
    generics, rest, where = split_generics(item.header)
    scope = scope.extend(generics, where)
    scope.self_type = path + angled(parameter_names(generics))
    this = [f"this: {scope.self_type}"]
    if item.kind == "type":
        yield scope.check(this, scope.text(rest[1:]), "this")
        return
    yield from use_enum(scope, item, path) if item.kind == "enum" else use_struct(scope, item, path, rest)
    if not generics:
        yield scope.check(this, "impl Send", "this")
    derived = re.findall(r"(\w+)(?:,|$)", ",".join(re.findall(r"\[derive\((.*?)\)", item.attributes)))
    if bounds := " + ".join(DERIVES[name] for name in derived if name in DERIVES):
        types = [name for name in parameter_names(generics) if not name.startswith("'")]
        scope.where = scope.where + [[f"{name}: {bounds} + 'static"] for name in types]
        yield scope.check(this, f"impl {bounds}", "this")


def store_condition(attributes: str) -> str:
    """Repeats an item's condition on the feature of an external store."""
    match = re.search(r'\[cfg\((?:has|feature) = "(etcd|kubernetes|postgres|redis|zookeeper)"', attributes)
    return f'#[cfg(feature = "{match[1]}")] ' if match else ""


def use_impl(paths: dict[Target, str], item: Item, exported: set[Target]) -> Iterator[str]:
    generics, rest, where = split_generics(item.header)
    trait, self_type = partition(rest, "for") if "for" in rest else ([], rest)
    scope = Scope(paths, item.module).extend(generics, where)
    try:
        scope.self_type = scope.text(self_type)
        bound = scope.text(trait)
    except PrivateTypeError:
        return
    if not any(paths[target] in re.findall(r"[\w:]+", f"{scope.self_type} {bound}") for target in exported):
        return
    members = list(parse_items(item.module, item.body or []))
    if not trait:
        for member in members:
            if member.is_public:
                condition = store_condition(item.module.attributes + item.attributes + member.attributes)
                yield condition + use_value(scope, member, f"<{scope.self_type}>::{member.name}")
    # A bare name other than `String` is a type that a complex macro defines.
    elif bound != "Drop" and not re.fullmatch(r"(?!String)[A-Z]\w+", scope.self_type):
        types = [f"{member.name} {scope.text(member.header)}" for member in members if member.kind == "type"]
        name, _, arguments = bound.removesuffix(">").partition("<")
        bound = name + angled([arguments] * bool(arguments) + types)
        bound = re.sub("&(?!')", "&'static ", bound)
        yield scope.check([f"this: {scope.self_type}"], f"impl {bound}", "this")


def generate(crates: dict[str, Module], crate: str) -> Iterator[str]:
    paths: dict[Target, str] = {}
    for name in sorted(crates, key=lambda name: (name != crate, name)):
        for path, target in public_paths(name, crates[name]):
            paths.setdefault(target, path)
    exported: dict[Target, None] = {}
    for path, target in public_paths(crate, crates[crate]):
        if isinstance(target, Item) and paths[target] == path:
            exported[target] = None
        else:
            yield f"use {path} as _;"
    uses = [use_item(paths, item) for item in exported if isinstance(item, Item)]
    impls = (item for root in crates.values() for item in root.walk() if item.kind == "impl")
    for lines in uses + [use_impl(paths, item, set(exported)) for item in impls]:
        try:
            yield from lines
        except PrivateTypeError as error:
            print(f"warning: skipped an item that mentions the private type {error}", file=sys.stderr)


if __name__ == "__main__":
    print("\n".join(dict.fromkeys(generate(load_crates(Path(sys.argv[1]), sys.argv[2], {}), sys.argv[2]))))
