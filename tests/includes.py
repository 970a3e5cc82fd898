#!/usr/bin/env python3
"""Checks the copies of tested files in the manual, or writes them if WEIR_BLESS is set.

mdBook could include these files itself, but readers of the repository would see only its directives.
A page names a file as PATH, or a part of one as PATH:NAME, between `ANCHOR: NAME` and `ANCHOR_END: NAME`.
"""

import os
import re
import sys
import textwrap
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BEGIN = re.compile(r"<!-- `make generate` copies: (\S+) -->")
END = "<!-- end of generated text -->"
# The languages whose name in a code block is not the file's extension.
LANGUAGES = {"mjs": "js", "py": "python", "rs": "rust"}


def markdown(root: Path, source: str) -> str:
    """Returns a text file as it is, and any other file as a code block."""
    path, _, anchor = source.partition(":")
    text = (root / path).read_text()
    if anchor:
        name = re.escape(anchor)
        part = re.search(rf"ANCHOR: {name}\n(.*?)\n[^\n]*ANCHOR_END: {name}\n", text, re.DOTALL)
        if not part:
            raise ValueError(f"{path} has no anchor {anchor}")
        text = textwrap.dedent(part[1])

    extension = Path(path).suffix.removeprefix(".")
    if extension == "txt":
        return text.rstrip()
    return f"```{LANGUAGES.get(extension, extension)}\n{text.rstrip()}\n```"


def updated(root: Path, page: str) -> str:
    begin = BEGIN.search(page)
    if not begin:
        return page

    copy, end, rest = page[begin.end() :].partition(END)
    if not end or "<!-- `make generate`" in copy:
        raise ValueError(f"the copy of {begin[1]} must end with {END}")
    return f"{page[: begin.end()]}\n\n{markdown(root, begin[1])}\n\n{END}{updated(root, rest)}"


def main() -> None:
    for page in sorted(ROOT.glob("docs/**/*.md")):
        written = page.read_text()
        current = updated(ROOT, written)
        if written == current:
            continue

        if not os.environ.get("WEIR_BLESS"):
            sys.exit(f"{page.relative_to(ROOT)} differs from a file that it copies: run WEIR_BLESS=1 {sys.argv[0]}")
        page.write_text(current)


if __name__ == "__main__":
    main()
