"""Which suites `make long` and `make affected` select."""

import unittest
from unittest import mock

from running import check_counts
from suites import (
    Result,
    Suite,
    affected_by,
    best_fitting,
    is_whole,
    load,
    longest_waiting,
    runnable,
    with_all_paths,
)


def suite(name, minutes, last=None):
    return Suite(name, "", [], minutes, ["listeners/amqp"], "", last=last)


def selected(suites, minutes):
    return [suite.name for suite in longest_waiting(suites, minutes)]


class Selection(unittest.TestCase):
    def test_the_oldest_results_fill_the_time(self):
        recent = suite("recent", 5, Result(3, 5, True, ""))
        quick = suite("quick", 50, Result(2, 5, True, ""))
        failed_early = suite("failed early", 50, Result(1, 1, False, ""))
        suites = [recent, quick, failed_early, suite("new", 10)]
        self.assertEqual(selected(suites, 15), ["new", "quick"])

    def test_a_suite_that_exceeds_the_time_gets_its_turn(self):
        self.assertEqual(selected([suite("long", 90), suite("short", 1)], 60), ["long"])

    def test_a_count_that_would_run_nothing_is_refused(self):
        check_counts({"ROUNDS": "10", "MINUTES": ""})
        for rounds in "x", "0", "0.5":
            self.assertRaisesRegex(SystemExit, "ROUNDS", check_counts, {"ROUNDS": rounds})

    def test_a_path_protects_only_its_own_files(self):
        self.assertTrue(suite("amqp", 1).protects("listeners/amqp/src/lib.rs"))
        self.assertFalse(suite("amqp", 1).protects("listeners/amqp10/src/lib.rs"))


class Budget(unittest.TestCase):
    CHANGED = ("core/delivery/leases.rs", "README.md")
    SUITES = (
        Suite("broad", "", [], 5, ["core"], ""),
        Suite("narrow", "", [], 10, ["core/delivery"], ""),
        Suite("seeded", "", [], 60, ["core"], "", short="RUNS=9 FILES={changed}", short_minutes=2),
        Suite("elsewhere", "", [], 1, ["operator"], ""),
    )

    def plan(self, minutes):
        selected, left_out = best_fitting(affected_by(self.SUITES, self.CHANGED), self.CHANGED, minutes)
        self.assertLessEqual(sum(suite.expected_minutes() for suite in selected), minutes)
        return [suite.title() for suite in selected], [suite.name for suite in left_out]

    def test_short_parts_come_first_and_then_the_narrowest_suite(self):
        self.assertEqual(self.plan(12), (["seeded (short)", "narrow"], ["broad", "seeded"]))

    def test_a_smaller_suite_takes_the_time_that_a_better_one_exceeds(self):
        self.assertEqual(self.plan(8), (["seeded (short)", "broad"], ["narrow", "seeded"]))

    def test_a_whole_suite_replaces_its_short_part(self):
        self.assertEqual(self.plan(75), (["seeded", "narrow", "broad"], []))

    def test_all_are_named_if_nothing_fits(self):
        self.assertEqual(self.plan(1), ([], ["narrow", "broad", "seeded"]))

    def test_a_short_part_gets_the_changed_files_that_it_protects(self):
        variables = self.SUITES[2].short_part(self.CHANGED).variables
        self.assertEqual(variables, {"RUNS": "9", "FILES": r"core/delivery/leases\.rs"})


class Table(unittest.TestCase):
    SUITES = with_all_paths(load())

    def test_no_short_part_is_recorded_as_its_suite(self):
        for whole in filter(lambda suite: suite.short, self.SUITES):
            self.assertFalse(is_whole(whole, whole.short_part(whole.paths).variables, is_root=True), whole.name)

    def test_no_run_is_recorded_that_rewrites_its_expectations_or_skips_the_tests_that_need_root(self):
        [repeat] = [suite for suite in self.SUITES if suite.name == "repeat"]
        self.assertTrue(is_whole(repeat, {"ONLY": ""}, is_root=True))
        self.assertFalse(is_whole(repeat, {"WEIR_BLESS": ""}, is_root=True))
        self.assertFalse(is_whole(repeat, {}, is_root=False))

    def affected(self, file):
        return {suite.name for suite in affected_by(self.SUITES, [file])}

    def test_only_a_file_with_a_mutation_or_its_description_selects_the_mutants(self):
        self.assertNotIn("mutants", self.affected("broker/gateway/src/lib.rs"))
        self.assertNotIn("mutants", self.affected("tests/mutants/run.py"))
        self.assertIn("mutants", self.affected("broker/core/src/features.rs"))
        self.assertIn("mutants", self.affected("tests/mutants/archive.toml"))

    def test_an_ignored_test_selects_the_suites_that_it_names(self):
        self.assertEqual(self.affected("tests/system/soak.rs"), {"soak"})
        self.assertEqual(self.affected("e2e/tests/platform.rs"), {"e2e-ipv6", "e2e-oldest"})

    def test_only_root_gets_the_suites_that_need_root(self):
        suites = [suite for suite in self.SUITES if suite.name in ("compat", "accounting", "memory", "e2e-repair")]
        self.assertEqual(runnable(suites, is_root=True), suites)
        self.assertEqual([suite.name for suite in runnable(suites, is_root=False)], ["compat"])

    def test_a_suite_without_its_program_keeps_no_other_waiting(self):
        suites = [suite for suite in self.SUITES if suite.name in ("compat", "schema-registry")]
        with mock.patch("shutil.which", return_value="/bin/karapace"):
            self.assertEqual(runnable(suites, is_root=True), suites)
        with mock.patch("shutil.which", return_value=None):
            self.assertEqual([suite.name for suite in runnable(suites, is_root=True)], ["compat"])


if __name__ == "__main__":
    unittest.main()
