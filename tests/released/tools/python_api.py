"""Prints Python code that uses every public name of a client, one use per line, for mypy to check.

python_api.py DIRECTORY       the package `tenure` in this directory
python_api.py FILE NAME...    these names of the single file `tenure.py`
"""

import ast
import copy
import re
import sys
from collections.abc import Iterator
from pathlib import Path

Function = ast.FunctionDef | ast.AsyncFunctionDef
# The path of a class or function, an alias's expression, or the definition itself.
Binding = str | ast.expr | ast.ClassDef | Function


class Module(ast.NodeTransformer):
    """A source file. As a transformer, it rewrites annotations for use in another module."""

    def __init__(self, file: Path, package: dict[str, Module], paths: dict[Binding, str]) -> None:
        self.tree = ast.parse(file.read_text())
        self.package = package
        self.paths = paths

    def statements(self) -> Iterator[ast.stmt]:
        for statement in self.tree.body:
            yield from statement.body if isinstance(statement, ast.If) else [statement]

    def lookup(self, name: str) -> tuple[Module, Binding]:
        for statement in self.statements():
            if isinstance(statement, ast.ClassDef | Function) and statement.name == name:
                return self, statement
            if isinstance(statement, ast.Assign) and ast.unparse(statement.targets[0]) == name:
                value = statement.value
                return self.lookup(value.id) if isinstance(value, ast.Name) else (self, value)
            if isinstance(statement, ast.Import | ast.ImportFrom):
                for alias in statement.names:
                    if (alias.asname or alias.name.partition(".")[0]) != name:
                        continue
                    if isinstance(statement, ast.Import):
                        return self, name
                    if statement.level and not statement.module and alias.name in self.package:
                        return self, f"tenure.{alias.name}"
                    if statement.level:
                        return self.package[statement.module or "__init__"].lookup(alias.name)
                    return self, f"{statement.module}.{alias.name}"
        return self, f"builtins.{name}"

    def visit_Name(self, node: ast.Name) -> ast.expr:
        """Types that another module cannot name, and those of other packages, become `Any`."""
        module, binding = self.lookup(node.id)
        if isinstance(binding, str) and binding.partition(".")[0] in sys.stdlib_module_names:
            return ast.Name(binding.removeprefix("builtins."))
        if isinstance(binding, ast.Call) and ast.unparse(binding.func) == "TypeVar":
            # `T` would not satisfy a bound.
            is_bound = any(keyword.arg == "bound" for keyword in binding.keywords)
            return ast.Name("typing.Any" if is_bound else "T")
        if isinstance(binding, ast.Subscript | ast.BinOp):
            return ast.Name(module.annotation(binding))
        return ast.Name(self.paths.get(binding, "typing.Any"))

    def annotation(self, node: ast.expr | None) -> str:
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            node = ast.parse(node.value, mode="eval").body
        text = ast.unparse(self.visit(copy.deepcopy(node))) if node else "typing.Any"
        return "typing.Any" if re.search(r"typing\.Any[.\[]", text) else text


def check(parameters: list[str], result: str, expression: str, prefix: str = "") -> str:
    statement = expression if result == "None" else f"return {expression}"
    return f"{prefix}def _({', '.join(parameters)}) -> {result}: {statement}"


def calls(module: Module, function: Function, path: str, this: list[str], result: str, skip: int) -> Iterator[str]:
    """Calls a function with all arguments by position, all by name, and only the required ones."""
    arguments = function.args
    positional = (arguments.posonlyargs + arguments.args)[skip:]
    optional = positional[len(positional) - len(arguments.defaults) :] + [
        each for each, default in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True) if default
    ]
    every = positional + arguments.kwonlyargs
    variadic = [(stars, each) for stars, each in (("*", arguments.vararg), ("**", arguments.kwarg)) if each]
    is_async = isinstance(function, ast.AsyncFunctionDef) and not any(
        isinstance(node, ast.Yield) for node in ast.walk(function)
    )
    is_protocol = function.name.startswith("__") and function.name != "__init__"
    by_name = arguments.kwonlyargs + ([] if arguments.vararg or is_protocol else arguments.args)
    required = [each for each in every if each not in optional]
    for passed, named in (every, arguments.kwonlyargs), (every, by_name), (required, arguments.kwonlyargs):
        parameters = this + [f"{each.arg}: {module.annotation(each.annotation)}" for each in passed]
        parameters += [f"{stars}{each.arg}: {module.annotation(each.annotation)}" for stars, each in variadic]
        values = [f"{each.arg}={each.arg}" if each in named else each.arg for each in passed]
        values += [stars + each.arg for stars, each in variadic]
        call = f"{'await ' * is_async}{path}({', '.join(values)})"
        yield check(parameters, result, call, "async " * is_async)


def result_of(module: Module, function: Function) -> str:
    decorators = [ast.unparse(decorator) for decorator in function.decorator_list]
    return "object" if "contextmanager" in str(decorators) else module.annotation(function.returns)


def use_class(module: Module, definition: ast.ClassDef, path: str) -> Iterator[str]:
    is_generic = any(ast.unparse(base).startswith("Generic[") for base in definition.bases)
    self_type = f"{path}[T]" if is_generic else path
    this = [f"this: {self_type}"]
    for base in definition.bases:
        if not re.match(r"typing\.", module.annotation(base)):
            yield check(this, module.annotation(base), "this")
    for member in definition.body:
        if isinstance(member, ast.AnnAssign) and not ast.unparse(member.target).startswith("_"):
            yield check(this, module.annotation(member.annotation), f"this.{ast.unparse(member.target)}")
        if not isinstance(member, Function) or re.fullmatch(r"_\w*[^_]", member.name):
            continue
        decorators = [ast.unparse(decorator) for decorator in member.decorator_list]
        result = result_of(module, member)
        if member.name == "__init__":
            for node in ast.walk(member):
                if (
                    isinstance(node, ast.Attribute)
                    and isinstance(node.ctx, ast.Store)
                    and re.fullmatch(r"self\.[^_]\w*", ast.unparse(node))
                ):
                    yield check(this, "object", f"this.{node.attr}")
            if not takes_private_type(module, member):
                yield from calls(module, member, path, [], self_type, 1)
        elif "property" in decorators:
            yield check(this, result, f"this.{member.name}")
        else:
            yield from calls(module, member, f"this.{member.name}", this, result, "staticmethod" not in decorators)


def takes_private_type(module: Module, function: Function) -> bool:
    """Such a constructor is for the package's own use."""
    names = [node.id for node in ast.walk(function.args) if isinstance(node, ast.Name)]
    bindings = [module.lookup(name)[1] for name in names]
    return any(isinstance(binding, ast.ClassDef) and binding not in module.paths for binding in bindings)


def public_names(module: Module) -> list[str]:
    declared = module.lookup("__all__")[1]
    if isinstance(declared, ast.List):
        return list(ast.literal_eval(declared))
    names = [each.name for each in module.tree.body if isinstance(each, ast.ClassDef | Function)]
    return [name for name in names if not name.startswith("_")]


def generate(source: Path, names: list[str]) -> Iterator[str]:
    package: dict[str, Module] = {}
    paths: dict[Binding, str] = {}
    for file in sorted(source.glob("*.py")) or [source]:
        package["__init__" if names else file.stem] = Module(file, package, paths)
    exports = [
        (f"tenure.{stem}.{name}".replace(".__init__", ""), *module.lookup(name))
        for stem, module in package.items()
        if stem == "__init__" or not stem.startswith("_")
        for name in names or public_names(module)
    ]
    for path, _, binding in exports:
        paths.setdefault(binding, path)
    for path, module, binding in exports:
        yield check([], "object", path)
        if isinstance(binding, ast.ClassDef) and paths[binding] == path:
            yield from use_class(module, binding, path)
        elif isinstance(binding, ast.ClassDef):
            yield check([], f"type[{paths[binding]}]", path)
        elif isinstance(binding, Function):
            yield from calls(module, binding, path, [], result_of(module, binding), 0)


def main() -> None:
    lines = list(dict.fromkeys(generate(Path(sys.argv[1]), sys.argv[2:])))
    paths = re.findall(r"(?<![\w.])(?!this\b)([a-z][a-z.]*)\.\w+", "\n".join(lines))
    print("from __future__ import annotations")
    for module in sorted({"typing", *paths}):
        print("import", module)
    print('T = typing.TypeVar("T")')
    print("\n".join(lines))


if __name__ == "__main__":
    main()
