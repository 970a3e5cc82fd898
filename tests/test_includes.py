"""How files are copied into the pages of the manual."""

import tempfile
import unittest
from pathlib import Path

from includes import END, updated


def section(source, text="stale"):
    return f"<!-- `make generate` copies: {source} -->\n\n{text}\n\n{END}"


class Copies(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.root / "a.txt").write_text("| a |\n")
        (self.root / "b.rs").write_text("{\n    // ANCHOR: part\n    call();\n    // ANCHOR_END: part\n}\n")

    def test_only_the_marked_sections_are_replaced(self):
        page = "before\n{}\nbetween\n{}\nafter\n"
        stale = page.format(section("a.txt"), section("b.rs:part"))
        current = page.format(section("a.txt", "| a |"), section("b.rs:part", "```rust\ncall();\n```"))
        self.assertEqual(updated(self.root, stale), current)
        self.assertEqual(updated(self.root, current), current)

    def test_a_missing_anchor_is_an_error(self):
        with self.assertRaisesRegex(ValueError, "no anchor par"):
            updated(self.root, section("b.rs:par"))

    def test_a_section_without_an_end_does_not_swallow_the_page(self):
        for rest in ["prose", "prose" + section("a.txt")]:
            with self.assertRaisesRegex(ValueError, "must end with"):
                updated(self.root, section("a.txt").replace(END, rest))


if __name__ == "__main__":
    unittest.main()
