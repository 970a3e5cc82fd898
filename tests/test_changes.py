"""Which tests and stages `make check` selects, with the crates of this workspace."""

import unittest

from changes import (
    PROGRAMS,
    PROTOCOLS,
    SEARCHING_CRATES,
    SEARCHING_TESTS,
    load_crates,
    reach_of,
)
from stages import load, narrow

CRATES = load_crates()
ALWAYS = {"install", "compile", "simulation", "system", "unit", "scripts"}


def reach(*files):
    return reach_of(CRATES, list(files))


def further_stages(*files):
    return {stage.name for stage in narrow(load(), list(files), reach(*files))} - ALWAYS


class Reach(unittest.TestCase):
    def test_the_tables_name_crates_that_exist(self):
        self.assertLessEqual(PROGRAMS | PROTOCOLS.keys() | SEARCHING_CRATES, {crate.name for crate in CRATES})

    def test_any_change_reaches_the_tests_that_search_the_repository(self):
        sources = "".join(text for crate in CRATES for text in crate.sources.values())
        for name in SEARCHING_TESTS:
            self.assertIn(f"{name}() {{", sources)
            self.assertIn(f"test({name})", reach("docs/concepts.md").filterset())

    def test_a_file_in_one_crate_reaches_the_tests_of_another_that_name_it(self):
        self.assertIn("weir-proto", reach("broker/peer/proto/peer.proto").crates)

    def test_the_core_reaches_the_simulation_and_all_that_starts_a_broker(self):
        found = reach("broker/core/src/lib.rs")
        self.assertLessEqual({"weir-core", "weir-sim", "weir-engine", "weir-client", "weir-accounting"}, found.crates)
        self.assertEqual(found.test_programs, {"system", "broker"})
        self.assertEqual(further_stages("broker/core/src/lib.rs"), {"stories", "libraries", "rabbitmq", "activemq", "kafka"})

    def test_a_listener_reaches_the_tests_that_name_its_protocol(self):
        file = "broker/listeners/kafka/src/lib.rs"
        found = reach(file)
        self.assertLessEqual({"weir-kafka", "weir-broker", "weir-fuzz"}, found.crates)
        self.assertNotIn("weir-sim", found.crates)
        self.assertEqual(found.test_programs, set())
        self.assertLessEqual({("system", "kafka"), ("broker", "kafka"), ("system", "stored")}, found.modules)
        self.assertNotIn(("broker", "ipv6"), reach("broker/listeners/rocketmq/src/lib.rs").modules)
        self.assertEqual(further_stages(file), {"kafka"})

    def test_the_listener_that_all_tests_use_reaches_them_all(self):
        self.assertEqual(reach("broker/listeners/grpc/src/lib.rs").test_programs, {"system", "broker"})

    def test_a_command_reaches_all_tests_that_start_programs(self):
        self.assertEqual(reach("cli/src/main.rs").test_programs, {"system", "broker"})

    def test_a_test_reaches_no_dependants(self):
        self.assertEqual(reach("broker/store/tests/damage.rs").crates, {"weir-store", *SEARCHING_CRATES})

    def test_a_module_of_tests_reaches_those_that_import_it(self):
        self.assertEqual(reach("tests/system/omitted.rs").modules, {("system", "omitted")})
        self.assertIn(("system", "omitted"), reach("tests/system/cluster/mod.rs").modules)
        self.assertIn(("broker", "handover"), reach("broker/server/tests/broker/secured/mod.rs").modules)

    def test_a_page_or_a_fixture_reaches_the_tests_that_read_it(self):
        self.assertIn("weir-operator", reach("docs/reference/configuration.md").crates)
        self.assertIn(("system", "stored"), reach("tests/released/stored/0.2.0.json").modules)
        self.assertIn(("system", "remedies"), reach("docs/runbook.md").modules)
        self.assertIn("weir-fuzz", reach("lib/backup/tests/format-1.backup").crates)
        self.assertEqual(further_stages("docs/concepts.md"), set())

    def test_a_library_in_another_language_reaches_its_stage(self):
        self.assertEqual(further_stages("clients/go/client.go"), {"libraries"})
        self.assertEqual(further_stages("docs/guides/go.md"), {"libraries"})

    def test_what_the_tests_of_clients_share_reaches_their_stages(self):
        self.assertEqual(further_stages("tests/pytest.ini"), {"libraries", "rabbitmq", "activemq"})
        self.assertEqual(further_stages("tests/system/clients/mod.rs"), {"kafka"})

    def test_the_lock_file_reaches_everything(self):
        self.assertEqual(reach("Cargo.lock").crates, {crate.name for crate in CRATES})
        self.assertEqual(further_stages("Cargo.lock") | ALWAYS, {stage.name for stage in load()})


if __name__ == "__main__":
    unittest.main()
