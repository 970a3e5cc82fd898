"""The manual names each field that must be removed before a return to an earlier release."""

import itertools
import re
import unittest
from pathlib import Path

ROOT = Path(__file__).parent.parent


def fields(release):
    """Returns the kind and the path of each field of a spec."""
    return set(re.findall(r"^(\w+)/\w+\.(spec\S*)$", (release / "resources.txt").read_text(), re.MULTILINE))


class Rollback(unittest.TestCase):
    def test_the_fields_that_a_release_has_added_are_listed(self):
        page = (ROOT / "docs/operations/upgrade.md").read_text()
        rows = dict(re.findall(r"^\| (\w+) \|(.*)", page, re.MULTILINE))
        releases = sorted(file.parent for file in ROOT.glob("tests/released/interfaces/[0-9]*/resources.txt"))

        added = [
            (kind, path.removeprefix("spec."))
            for old, new in itertools.pairwise(map(fields, releases))
            for kind, path in new - old
            if (kind, re.sub(r"\[]$|\.[^.]*$", "", path, count=1)) in old and not path.endswith("[]")
        ]
        self.assertIn(("Subscription", "paused"), added)
        self.assertEqual([(kind, path) for kind, path in added if f"`{path}`" not in rows[kind]], [])


if __name__ == "__main__":
    unittest.main()
