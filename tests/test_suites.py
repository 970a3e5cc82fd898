"""Which suites `make long` and `make affected` select."""

import unittest

from suites import Result, Suite, longest_waiting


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

    def test_a_path_protects_only_its_own_files(self):
        self.assertTrue(suite("amqp", 1).protects("listeners/amqp/src/lib.rs"))
        self.assertFalse(suite("amqp", 1).protects("listeners/amqp10/src/lib.rs"))


if __name__ == "__main__":
    unittest.main()
