"""How mutations are applied, ordered and judged."""

import contextlib
import io
import itertools
import tempfile
import unittest
from pathlib import Path

from mutations import Mutation, load
from run import TEST_FAILED, Workspace

LOG = "     SIGTERM [ 0.1s] (1/2) weir-core bystander\n        FAIL [ 0.1s] (2/2) weir-core log::syncs\n"


def mutation(old, new):
    return Mutation("no sync", "core/log::", "lib.rs", old, new)


class Mutations(unittest.TestCase):
    def test_formatting_is_ignored_and_the_replacement_is_literal(self):
        self.assertEqual(mutation("f(a, b)", r"\1").apply("x = f(\n  a,\n  b,\n);"), r"x = \1;")

    def test_the_code_must_occur_exactly_once(self):
        for source in ("a+b", "a.b; a.b"):
            self.assertRaises(ValueError, mutation("a.b", "").apply, source)

    def test_no_crate_is_visited_twice(self):
        crates = [crate for crate, _ in itertools.groupby(entry.file.split("/src/")[0] for entry in load())]
        self.assertCountEqual(crates, set(crates))


class Verdicts(unittest.TestCase):
    def judge(self, statuses, verdict):
        """Answers the runs of nextest with these statuses, and returns whether the suite passes."""
        workspace = Workspace(Path(self.enterContext(tempfile.TemporaryDirectory())))
        workspace.tree.mkdir()
        workspace.log.write_text(LOG)
        file = workspace.tree / "lib.rs"
        file.write_text("sync")
        self.runs = []

        def run_tests(suite, pattern):
            self.runs.append(f"{file.read_text()} {suite}/{pattern}")
            return statuses.pop(0)

        workspace.run_tests = run_tests
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            passed = workspace.detects_all([mutation("sync", "skip")])

        self.assertIn(verdict, printed.getvalue())
        self.assertEqual((statuses, file.read_text()), ([], "sync"))
        return passed

    def test_tests_run_until_one_fails_which_then_runs_without_the_mutation(self):
        self.assertTrue(self.judge([0, TEST_FAILED, 0], "red: no sync (core/log::syncs, "))
        self.assertEqual(self.runs, ["skip core/log::", "skip core/.", "sync core/^log::syncs$"])

    def test_a_survivor_fails_the_suite(self):
        self.assertFalse(self.judge([0] * 5, "SURVIVED"))

    def test_a_compile_error_detects_nothing(self):
        self.assertFalse(self.judge([101], "DOES NOT BUILD"))

    def test_a_test_that_always_fails_detects_nothing(self):
        self.assertFalse(self.judge([TEST_FAILED] * 2, "FAILS WITHOUT A MUTATION"))


if __name__ == "__main__":
    unittest.main()
