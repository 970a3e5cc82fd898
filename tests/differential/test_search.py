"""The search itself, with lists in place of brokers."""

from typing import Any

from grammar import REPEAT, Grammar, Operation, generate
from intended import Table
from lockstep import Difference, Driver, Patience, compare
from program import Program, contains, parse, text_of
from search import QUICK, Finding, Search


class ListBroker(Driver):
    """Shows a value only after `lag` observations."""

    def __init__(self, lag: int = 0, loses_urgent: bool = False, answer: str = "ok") -> None:
        self.lag = lag
        self.loses_urgent = loses_urgent
        self.answer = answer
        self.observations = 0
        self.values: list[tuple[int, int]] = []

    def put(self, value: int, **options: bool) -> str:
        if not (self.loses_urgent and self.values and "urgent" in options):
            self.values.append((self.observations + self.lag, value))
        return self.answer

    def observe(self) -> dict[str, Any]:
        self.observations += 1
        return {"values": [value for due, value in self.values if due < self.observations]}


def examine(text: str, *rows: dict[str, Any], **behaviour: Any) -> tuple[str, Finding | None]:
    def run(program: Program, patience: Patience) -> Difference | None:
        brokers = [ListBroker(), ListBroker(**behaviour)]
        return compare(program, brokers, patience._replace(seconds=0), Table(list(rows)).allows)

    return Search([]).examine(parse(text), run)


def test_a_slow_broker_is_no_finding() -> None:
    assert examine("put(1); put(2)", lag=2)[0] == "equal"
    assert examine("put(1); put(2)", lag=2 * QUICK.observations)[0] == "equal with more patience"


def test_a_loss_is_shrunk_to_its_cause() -> None:
    verdict, finding = examine("put(1, large=True); put(2); put(3, large=True, urgent=True); put(4)", loses_urgent=True)
    assert verdict == "different"
    assert finding.program == parse("put(1); put(3, urgent=True)")


def test_only_the_listed_answer_to_the_listed_step_is_intended() -> None:
    row = {"answers": [{"step": r"put\(1", "original": "ok", "weir": "fine"}]}
    assert examine("put(1)", row, answer="fine")[0] == "equal"
    assert examine("put(2)", row, answer="fine")[0] == "different"
    assert examine("put(1)", row, answer="refused")[0] == "different"


def test_seeds_repeat_programs_that_read_back_and_lack_the_excluded_combination() -> None:
    grammar = Grammar([], [Operation("put", 3, [1, 2, 3], urgent=[True]), REPEAT], [], [])
    pattern = [r"put\(1", r"put\(2"]
    programs = [generate(grammar, [pattern], seed) for seed in range(8)]

    assert programs == [generate(grammar, [pattern], seed) for seed in range(8)]
    assert len(set(map(text_of, programs))) == len(programs)
    assert programs == [parse(text_of(program)) for program in programs]
    assert not any(contains(program, pattern) for program in programs)
    assert contains(generate(grammar, [], 0), pattern)
