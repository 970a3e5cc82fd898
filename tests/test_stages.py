"""How `make test` runs its stages, and what it reports."""

import contextlib
import io
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import stages
from running import read_record
from stages import Stage, counts, expected_minutes, failed_tests, progress

NEXTEST = """
        PASS [   0.011s] (  11/2731) weir-core tests::passes
        FAIL [   1.250s] (  12/2731) weir-system-tests::system stored::opens
     Summary [  81.000s] 2731 tests run: 2730 passed (1 slow), 1 failed, 9 skipped
        FAIL [   1.250s] (  12/2731) weir-system-tests::system stored::opens
"""
PYTEST = """
..F.                                                                     [ 45%]
FAILED test_probe.py::test_confirms - AssertionError
1 failed, 3 passed, 2 deselected in 4.20s
"""


def run(*commands):
    """Runs stages, each given as its lane and its command. Returns the output, and the names of those that passed."""
    table = [Stage(f"s{at}", f"stage {at}", lane, 0, command=command) for at, (lane, command) in enumerate(commands)]
    output = io.StringIO()
    with tempfile.TemporaryDirectory() as logs, mock.patch.object(stages, "LOGS", Path(logs)), contextlib.redirect_stdout(output):
        runs = stages.run_all(table)
    return output.getvalue(), {run.stage.name for run in runs if run.has_passed()}


class Lanes(unittest.TestCase):
    def test_a_failed_test_lets_the_others_run_and_is_in_the_summary(self):
        output, passed = run(("first", "true"), ("waiting", "echo the cause; false; true"), ("waiting", "true"), ("computing", "true"))
        self.assertEqual(passed, {"s0", "s2", "s3"})
        self.assertIn("the cause", output)
        self.assertRegex(output, r"(?s)Summary\n.*FAILED  stage 1.*\n1 of 4 stages failed\. [^\n]*\n$")

    def test_nothing_follows_a_failed_build(self):
        output, passed = run(("first", "false"), ("first", "true"), ("waiting", "true"))
        self.assertEqual(passed, set())
        self.assertIn("1 of 3 stages failed, and 2 did not run.", output)

    def test_an_interruption_repeats_the_stages_that_have_ended(self):
        table = [Stage("a", "compiling", "first", 0, command="true"), Stage("b", "tests", "waiting", 0, command="true")]
        starts = [stages.Run.start, mock.Mock(side_effect=KeyboardInterrupt)]
        with (
            tempfile.TemporaryDirectory() as logs,
            mock.patch.object(stages, "LOGS", Path(logs)),
            mock.patch.object(stages.Run, "start", lambda stage: starts.pop(0)(stage)),
            contextlib.redirect_stdout(io.StringIO()) as output,
            self.assertRaises(KeyboardInterrupt),
        ):
            stages.run_all(table)
        self.assertRegex(output.getvalue(), r"have ended\npassed  compiling +0:\d\d\n$")

    def test_the_summary_says_that_tests_were_skipped_without_root(self):
        for profile, is_said in ("unprivileged", True), ("default", False):
            with mock.patch.dict(os.environ, NEXTEST_PROFILE=profile):
                output, _ = run(("waiting", "true"))
            self.assertEqual("need root were skipped" in output.partition("Summary")[2], is_said)

    def test_the_summary_names_changed_counts(self):
        with mock.patch.dict(os.environ, RUNS="1000", KILLS="1"):
            output, _ = run(("waiting", "true"))
        self.assertIn("KILLS=1", output)
        self.assertNotIn(" RUNS=", output)

    def test_lanes_run_at_once(self):
        with tempfile.TemporaryDirectory() as folder:
            meet = f"cd {folder}; touch $OWN; for _ in {{1..600}}; do [ ! -e $OTHER ] || exit 0; sleep 0.1; done; false"
            output, passed = run(("waiting", f"OWN=a OTHER=b; {meet}"), ("computing", f"OWN=b OTHER=a; {meet}"))
        self.assertEqual(passed, {"s0", "s1"})
        self.assertIn("All stages passed", output)

    def test_a_computation_is_ended_for_its_processor_time_and_not_for_waiting(self):
        with mock.patch.object(stages, "PROCESSOR_SECONDS_MAX", 1):
            _, passed = run(("computing", "while :; do :; done"), ("computing", "sleep 1.5"))
        self.assertEqual(passed, {"s1"})

    def test_the_estimate_is_the_build_and_the_longest_lane(self):
        table = [Stage(name, "", lane, 120) for name, lane in zip("abcd", ["first", "waiting", "waiting", "computing"])]
        self.assertEqual(expected_minutes(table, {}), 6)
        self.assertEqual(expected_minutes(table, {"d": 600}), 12)


class Refusals(unittest.TestCase):
    def test_a_variable_that_would_weaken_the_tests_is_named(self):
        for name, value in ("SEED", "3"), ("ONLY", "stored"), ("NEXTEST_RETRIES", "5"), ("WEIR_BLESS", "0"), ("WEIR_RECORD", ""):
            with (
                mock.patch.dict(os.environ, {name: value}),
                mock.patch("sys.argv", ["stages.py", "test"]),
                mock.patch.object(stages, "test", side_effect=AssertionError("the tests have begun")),
                self.assertRaisesRegex(SystemExit, f"unset {name}$"),
            ):
                stages.main()

    def test_make_does_not_ignore_errors(self):
        def make(*flags):
            variables = os.environ | {"MAKEFLAGS": ""}
            return subprocess.run(["make", *flags, "help"], cwd=stages.ROOT, env=variables, capture_output=True, text=True, check=False)

        self.assertIn("with -i", make("-k", "-i").stderr)
        self.assertEqual(make("--no-print-directory", "ONLY=i").returncode, 0)


class Signals(unittest.TestCase):
    def test_a_repeated_sigterm_does_not_interrupt_the_clean_up(self):
        program = """
import running, signal
running.interrupt_at_signals()
try:
    signal.raise_signal(signal.SIGTERM)
except KeyboardInterrupt:
    signal.raise_signal(signal.SIGTERM)
    print("cleaned up")
"""
        self.assertEqual(subprocess.check_output([sys.executable, "-B", "-c", program], cwd=stages.ROOT / "tests"), b"cleaned up\n")


class Records(unittest.TestCase):
    def test_a_missing_or_cut_record_is_empty(self):
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, "durations.json")
            self.assertEqual(read_record(file), {})
            for text, record in [("", {}), ('{"a": 1', {}), ('{"a": 1}', {"a": 1})]:
                file.write_text(text)
                self.assertEqual(read_record(file), record)


class Logs(unittest.TestCase):
    def test_nextest(self):
        self.assertEqual(progress(NEXTEST), "12/2731")
        self.assertEqual(counts(NEXTEST), "2730 passed, 1 failed")
        self.assertEqual(failed_tests(NEXTEST), ["stored::opens"])

    def test_pytest(self):
        self.assertEqual(progress(PYTEST), "45%")
        self.assertEqual(counts(PYTEST), "1 failed, 3 passed")
        self.assertEqual(failed_tests(PYTEST), ["test_probe.py::test_confirms"])

    def test_cargo(self):
        self.assertEqual(progress("    Building [===>     ] 310/902: weir-core\r"), "310/902")


if __name__ == "__main__":
    unittest.main()
