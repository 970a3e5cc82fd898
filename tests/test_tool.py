"""How .ci/tool installs a program."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPT = Path(__file__).parent.parent / ".ci/tool"
MICROMAMBA = """#!/bin/bash
while [ "$1" != --prefix ]; do shift; done
mkdir -p "$2/bin"
touch "$2/bin/node" && chmod +x "$2/bin/node"
[ -z "$IS_KILLED" ] || { kill -KILL $PPID; exit; }
touch "$2/bin/npm"
"""


class Installation(unittest.TestCase):
    def setUp(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.tools, self.path = folder / "tools", folder / "path"
        self.path.mkdir()
        for program in "bash", "chmod", "flock", "ln", "mkdir", "rm", "touch":
            (self.path / program).symlink_to(shutil.which(program))

    def install(self, is_killed=""):
        variables = os.environ | {"PATH": str(self.path), "IS_KILLED": is_killed}
        return subprocess.run([SCRIPT, "node", "22", self.tools], env=variables, capture_output=True, text=True, check=False)

    def test_an_interrupted_installation_is_repeated_and_a_whole_one_is_not(self):
        (self.path / "micromamba").write_text(MICROMAMBA)
        (self.path / "micromamba").chmod(0o755)
        self.assertNotEqual(self.install(is_killed="yes").returncode, 0)

        self.assertEqual(self.install().returncode, 0)
        self.assertTrue((self.tools / "bin/npm").exists())
        self.assertEqual(self.install().stdout, "")

    def test_a_program_can_be_put_where_the_error_says(self):
        programs = self.tools / "node-22/bin"
        self.assertIn(f"put node 22 into {programs}", self.install().stderr)

        programs.mkdir(parents=True)
        (programs / "node").touch(0o755)
        self.assertEqual(self.install().returncode, 0)
        self.assertTrue((self.tools / "bin/node").exists())


if __name__ == "__main__":
    unittest.main()
