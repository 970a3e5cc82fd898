"""The demonstration of `make run` uses no broker but its own."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPT = Path(__file__).parent.parent / "examples/run.sh"
FAKE = """#!/bin/sh
if [ "$1" = serve ]; then @SERVE@; fi
if [ "$1" = publish ]; then cat > /dev/null; fi
echo "$WEIR_SERVER ${WEIR_CONTEXT:-none}" >> "$(dirname "$0")/calls"
echo default/stock
"""


def calls(serve):
    with tempfile.TemporaryDirectory() as folder:
        program, log = Path(folder, "weir"), Path(folder, "calls")
        program.write_text(FAKE.replace("@SERVE@", serve))
        program.chmod(0o755)
        log.touch()

        own = {"WEIR_BIN_DIR": folder, "TMPDIR": folder, "WEIR_SERVER": "production.test:7420", "WEIR_CONTEXT": "production"}
        ended = subprocess.run([SCRIPT], env=os.environ | own, capture_output=True, timeout=60, check=False)
        assert sorted(os.listdir(folder)) == ["calls", "weir"], "its temporary files are left"
        return ended.returncode, set(log.read_text().splitlines())


class Demonstration(unittest.TestCase):
    def test_the_commands_ignore_the_cluster_of_the_user(self):
        printed = "broker 1 (weir-0, pid 2): clients own.test:1, admin own.test:2"
        wait_for_a_call = 'until [ -s "$(dirname "$0")/calls" ]; do sleep 0.1; done'
        self.assertEqual(calls(f"echo '{printed}'; {wait_for_a_call}; exit"), (0, {"own.test:1 none"}))

    def test_no_command_runs_if_the_broker_does_not_start(self):
        self.assertEqual(calls("sleep 0.5; exit 1"), (1, set()))


if __name__ == "__main__":
    unittest.main()
