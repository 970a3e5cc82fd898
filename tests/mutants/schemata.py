"""Puts all mutations into one build, in which a variable activates one of them ("mutant schemata").

A mutated function begins with a copy of its body for each mutation, behind a check of the variable.
"""

import json
import re
from collections.abc import Iterable

from mutations import Mutation

VARIABLE = "WEIR_MUTATION"
# rustfmt indents the closing brace of a function or closure like its first line.
BODY = r"\{\n(?P<body>.*?)^(?P=indent)\}"
FUNCTION = re.compile(r"(?ms)^(?P<indent> *)(?P<signature>(?:[\w()]+ )*fn (?:(?![;{}]\n).)*)" + BODY)
CLOSURE = re.compile(r"(?ms)^(?P<indent> *)(?P<signature>\S[^\n]*\| )" + BODY)
# A const function cannot read a variable, and two copies of a returned closure have different types.
UNSWITCHABLE = re.compile(r"const fn |\) -> [^(),]*impl ")
SWITCH = """#[allow(unused)]
if {{
    static IS_ACTIVE: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
    *IS_ACTIVE.get_or_init(|| std::env::var("{variable}").is_ok_and(|label| label == {label}))
}} {{
    return {{
{body}    }};
}}
"""


def enclosing_body(mutation: Mutation, source: str) -> slice:
    code = mutation.find(source)
    for function in (*FUNCTION.finditer(source), *CLOSURE.finditer(source)):
        start, end = function.span("body")
        if start <= code.start() and code.end() <= end and not UNSWITCHABLE.search(function["signature"]):
            return slice(start, end)
    raise ValueError("the code must be inside a function or closure that is not const and returns no `impl` type")


def with_switches(source: str, mutations: Iterable[Mutation]) -> str:
    """Adds mutations to the source of their file."""
    switches = []
    for mutation in mutations:
        body = enclosing_body(mutation, source)
        label = json.dumps(mutation.label, ensure_ascii=False)
        switches.append((body.start, SWITCH.format(variable=VARIABLE, label=label, body=mutation.apply(source[body]))))

    for position, switch in sorted(switches, reverse=True):
        source = source[:position] + switch + source[position:]
    return source
