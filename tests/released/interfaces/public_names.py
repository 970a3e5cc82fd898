"""Prints facts about the public names of a module, one a line, each after its subject.

Usage: public_names.py MODULE FILE. The module is not imported, so it needs no generated stubs.
"""

import ast
import sys
from pathlib import Path


def parameters(subject: str, arguments: ast.arguments) -> None:
    positional = arguments.posonlyargs + arguments.args
    for position, argument in enumerate(positional, start=1):
        print(subject, f"takes {argument.arg} at position {position}")
    for argument in arguments.args + arguments.kwonlyargs:
        print(subject, f"takes {argument.arg} by name")
    absent: list[ast.expr | None] = [None] * (len(positional) - len(arguments.defaults))
    defaults = [*absent, *arguments.defaults, *arguments.kw_defaults]
    for argument, default in zip(positional + arguments.kwonlyargs, defaults):
        if default is None:
            print(subject, f"requires parameter {argument.arg}")
        else:
            print(subject, f"has {argument.arg}={ast.unparse(default)}")
    if arguments.vararg:
        print(subject, "takes further positions")
    if arguments.kwarg:
        print(subject, "takes further names")


def is_public(name: str) -> bool:
    return not name.startswith("_") or name.endswith("__")


def members(node: ast.ClassDef, module: list[ast.stmt]) -> list[ast.stmt]:
    """Its body, and the methods that it inherits from classes of the same module."""
    names = [ast.unparse(base) for base in node.bases]
    bases = [other for other in module if isinstance(other, ast.ClassDef) and other.name in names]
    own = {getattr(member, "name", None) for member in node.body}
    inherited = [member for base in bases for member in members(base, module) if isinstance(member, ast.FunctionDef)]
    return node.body + [method for method in inherited if method.name not in own]


def describe(scope: str, body: list[ast.stmt]) -> None:
    for node in body:
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)) and is_public(node.name):
            kind = "function" if isinstance(node, ast.FunctionDef) else "coroutine"
            print(f"{scope}.{node.name}", f"is a {kind}")
            parameters(f"{scope}.{node.name}", node.args)
        elif isinstance(node, ast.ClassDef) and is_public(node.name):
            print(f"{scope}.{node.name}", "is a class")
            describe(f"{scope}.{node.name}", members(node, body))
        elif isinstance(node, (ast.Assign, ast.AnnAssign)):
            for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                if isinstance(target, ast.Name) and is_public(target.id):
                    print(scope, f"exports {target.id}")
        elif isinstance(node, ast.ImportFrom) and node.level > 0:
            for name in (alias.asname or alias.name for alias in node.names):
                if name == "*":
                    print(scope, f"exports all of {node.module}")
                elif is_public(name):
                    print(scope, f"exports {name}")


if __name__ == "__main__":
    describe(sys.argv[1], ast.parse(Path(sys.argv[2]).read_text(encoding="utf-8")).body)
