"""The verdicts of `run_all`, called as the scripts in tests/compat call it."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
# Each test is a name and the status with which it ends.
SCRIPT = '. "$0"; run_one() { echo "ran $1" >&2; printf "two\\nlines\\n"; return "$2"; }; run_all "$1" 2'


def run_all(exceptions, *tests, against="weir"):
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "exceptions.txt").write_text(exceptions)
        command = ["bash", "-euc", SCRIPT, HERE / "harness.sh", folder]
        env = {**os.environ, "AGAINST": against}
        return subprocess.run(command, input="\n".join(tests), env=env, text=True, capture_output=True, check=False)


class Verdicts(unittest.TestCase):
    def test_expected_results_are_reported_with_their_reasons(self):
        exceptions = "# Heading.\n\n# Not\n# offered.\nskip share*\n\n# Differs.\nfail acl*\n"
        result = run_all(exceptions, "share/a 1", "acl 1", "acl-tls 3", "produce 0")

        self.assertEqual(result.returncode, 0)
        self.assertNotIn("ran share", result.stderr)
        self.assertEqual(
            result.stdout,
            "fail acl: Differs.\npass produce\nskip acl-tls: two lines\nskip share/a: Not offered.\n"
            "1 of 2 applicable tests pass; 1 fail for a listed reason, 0 are unexpected; 2 are skipped\n",
        )

    def assert_fails(self, result, message):
        self.assertEqual(result.returncode, 1)
        self.assertIn(message, result.stdout + result.stderr)

    def test_a_pattern_excuses_only_whole_names(self):
        self.assert_fails(run_all("# Differs.\nfail acl", "acls 1"), "UNEXPECTED acls: two lines")

    def test_a_listed_failure_must_fail(self):
        self.assert_fails(run_all("# Differs.\nfail acl", "acl 0"), "UNEXPECTED acl: it passes")

    def test_a_reference_broker_has_no_listed_failures(self):
        self.assert_fails(run_all("# Differs.\nfail acl", "acl 1", against="rabbitmq"), "UNEXPECTED acl")

    def test_the_first_matching_line_decides(self):
        self.assert_fails(run_all("# Mostly not offered.\npass acl\nskip *", "acl 1"), "UNEXPECTED acl")

    def test_some_test_must_apply(self):
        self.assert_fails(run_all("", "tls 3"), "0 of 0 applicable")

    def test_an_exception_needs_a_reason(self):
        self.assert_fails(run_all("fail acl", "acl 1"), "below its reason: fail acl")


if __name__ == "__main__":
    unittest.main()
