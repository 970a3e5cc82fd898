"""Draws programs from a table of operations."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st
from program import Pattern, Program, Step, contains

Values = Sequence[Any] | st.SearchStrategy[Any]


class Operation:
    def __init__(self, name: str, weight: int, /, *operands: Values, **options: Values) -> None:
        self.name = name
        self.weight = weight
        self.operands = operands
        self.options = options


class Grammar(NamedTuple):
    # Each of these is drawn once, in this order.
    opening: list[Operation]
    body: list[Operation]
    # These steps follow each program, and reveal what it has left behind.
    closing: Program
    # Combinations whose outcome the original leaves to chance, or gets wrong.
    undefined: list[Pattern]


REPEAT = Operation("repeat", 1, [2, 3], [1, 8])
LENGTHS = range(12, 36)
# An operation up to this weight occurs in only half of the programs.
RARE = 2


@st.composite
def programs(draw: st.DrawFn, grammar: Grammar, excluded: list[Pattern]) -> Program:
    """Each program uses a few features often. So they meet each other, and one fault does not hide all others."""

    def pick(values: Values) -> Any:
        return draw(values if isinstance(values, st.SearchStrategy) else st.sampled_from(values))

    option_names = sorted({name for operation in grammar.opening + grammar.body for name in operation.options})
    enabled = {name for name in option_names if pick([False, False, True])}
    operations = [operation for operation in grammar.body if operation.weight > RARE or pick([False, True])]
    weighted = [operation for operation in operations for _ in range(operation.weight)]

    program: Program = []
    for operation in grammar.opening + [pick(weighted) for _ in range(pick(LENGTHS))]:
        chosen = [name for name in operation.options if name in enabled and pick([False, True])]
        options = {name: pick(operation.options[name]) for name in chosen}
        step = Step(operation.name, tuple(map(pick, operation.operands)), options)
        for variant in (step, step._replace(options={})):
            if not any(contains([*program, variant], pattern) for pattern in excluded):
                program.append(variant)
                break
    return program


def generate(grammar: Grammar, excluded: list[Pattern], number: int) -> Program:
    """Returns the program of a seed. That is Hypothesis's second example, because its first is always the simplest."""
    examples = []

    @seed(number)
    @settings(max_examples=2, phases=[Phase.generate], deadline=None, suppress_health_check=list(HealthCheck))
    @given(programs(grammar, excluded))
    def collect(program: Program) -> None:
        examples.append(program)

    collect()
    return examples[-1]
