"""Programs as data: their text, their loops, and their smaller variants."""

import ast
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple


class Step(NamedTuple):
    """A call of a driver's method. Each option has a default, so a step is also valid without it."""

    name: str
    operands: tuple[Any, ...]
    options: dict[str, Any]

    def __str__(self) -> str:
        options = [f"{name}={value!r}" for name, value in self.options.items()]
        return f"{self.name}({', '.join([*map(repr, self.operands), *options])})"


Program = list[Step]
# Regular expressions. A program contains the pattern if each matches the start of one of its steps.
Pattern = Sequence[str]


def text_of(program: Program) -> str:
    return "\n".join(map(str, program))


def parse(text: str) -> Program:
    return [
        Step(
            call.func.id,
            tuple(map(ast.literal_eval, call.args)),
            {option.arg: ast.literal_eval(option.value) for option in call.keywords},
        )
        for call in (statement.value for statement in ast.parse(text).body)
    ]


def contains(program: Program, pattern: Pattern) -> bool:
    text = text_of(program)
    return all(re.search(f"^(?:{expression})", text, re.MULTILINE) for expression in pattern)


def features(program: Program) -> set[str]:
    return {f"{step.name}.{option}" for step in program for option in ["", *step.options]}


def unrolled(program: Program) -> Iterator[tuple[int, Step]]:
    """Yields the steps to run with their positions. `repeat(N, TIMES)` stands for the N steps before it."""
    for position, step in enumerate(program):
        if step.name == "repeat":
            length, times = step.operands
            body = [earlier for earlier in program[:position][-length:] if earlier.name != "repeat"]
            yield from ((position, earlier) for earlier in body * times)
        else:
            yield position, step


def shrink(program: Program, fails: Callable[[Program], bool]) -> Program:
    """Removes steps and options for as long as the program fails.

    Hypothesis shrinks only what it has drawn itself, in hundreds of runs. Here, each run needs two brokers.
    """
    for name, count in Counter(step.name for step in program[:-1]).most_common():
        shorter = [step for step in program[:-1] if step.name != name] + program[-1:]
        if count > 1 and fails(shorter):
            program = shorter

    for position in reversed(range(len(program))):
        if fails(shorter := program[:position] + program[position + 1 :]):
            program = shorter

    for position in range(len(program)):
        for option in program[position].options:
            others = {name: value for name, value in program[position].options.items() if name != option}
            plainer = [*program[:position], program[position]._replace(options=others), *program[position + 1 :]]
            if fails(plainer):
                program = plainer

    return program
