"""The programs and commands of the manual, and the example services."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import Run, Serve
from weir import v1
from weir_harness import ROOT, Program, until

GUIDE = ROOT / "docs/guides/python.md"
SERVICES = ROOT / "examples/services"
EXAMPLES = {"python": ROOT / "clients/python/example.py", "go": ROOT / "clients/go/example/main.go"}
# The tests that install a client use nothing of the checkout, and compile for minutes on a new machine.
OUTSIDE = {"PYTHONPATH": ""}
INSTALL_WITHIN = 900


def commands(heading: str) -> str:
    """Returns the shell blocks of a section of the guide."""
    section = GUIDE.read_text().split(f" {heading}\n")[1].split("\n##")[0]
    return "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL))


def go_program(name: str) -> Path:
    return Path(os.environ["GO_PROGRAMS"], name)


def test_the_packages_and_the_examples_have_the_version_of_the_brokers() -> None:
    [version] = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)
    for file, text in [
        (ROOT / "clients/python/pyproject.toml", f'version = "{version}"'),
        (ROOT / "clients/go/client.go", f'Version = "{version}"'),
        (GUIDE, f"client@v{version}"),
        (SERVICES / "images.sh", f"version={version}"),
        (SERVICES / "README.md", f":{version}"),
        (SERVICES / "kubernetes/go.yaml", f":{version}"),
        (SERVICES / "kubernetes/python.yaml", f":{version}"),
    ]:
        assert text in file.read_text(), file


def test_the_program_of_the_guide_stores_its_order_once(serve: Serve, run: Run, language: str) -> None:
    cluster = serve()
    cluster.subscription("mailer", mode=v1.SHARED)
    command = [sys.executable, EXAMPLES[language]] if language == "python" else [go_program("example")]
    first = run(command, cluster.variables)
    assert first.read() == "two coffees"
    until(lambda: cluster.position() == 1)
    first.kill()
    cluster.publish("one tea")
    assert run(command, cluster.variables).read() == "one tea"
    assert cluster.stored() == 2


def test_each_example_consumer_bills_the_orders_of_both_publishers(serve: Serve, run: Run) -> None:
    cluster = serve()
    cluster.topic("shop/orders")
    cluster.allow("shop/orders", v1.AccessRule(subjects=["namespace:billing"], actions=[v1.ACTION_READ], topics=["orders"]))
    variables = {**cluster.variables, "WEIR_TOKEN_FILE": str(cluster.security / "admin.token")}
    for language in EXAMPLES:
        cluster.subscription(f"billing/invoices-{language}", "shop/orders", mode=v1.KEY_SHARED)

    def start(role: str) -> list[Program]:
        return [run(command, variables) for command in ([go_program(role)], [sys.executable, SERVICES / f"python/{role}.py"])]

    publishers = start("publisher")
    consumers = start("consumer")

    def expect_both(consumer: Program) -> None:
        lines = set()

        def has_both() -> bool:
            lines.add(consumer.read())
            return {"billed order 2 from go", "billed order 2 from python"} <= lines

        until(has_both)

    for consumer in consumers:
        expect_both(consumer)
    for program in publishers + consumers:
        program.process.terminate()
        assert program.process.wait(timeout=60) == 0


@pytest.mark.outside
def test_a_program_depends_on_a_client_by_the_commands_of_the_guide(
    serve: Serve, run: Run, language: str, tmp_path: Path
) -> None:
    cluster = serve()
    cluster.subscription("mailer")
    folder = tmp_path / "outside"
    folder.mkdir()
    shutil.copy(EXAMPLES[language], folder / {"python": "shop.py", "go": "main.go"}[language])
    repository = os.environ.get("REPOSITORY", ROOT.as_uri())
    head = subprocess.check_output(["git", "ls-remote", repository, "HEAD"], text=True).split()[0]
    # Go takes no file:// URL, so git maps a reserved name to the repository, and may use no other.
    git = tmp_path / "gitconfig"
    git.write_text(
        f'[url "{repository}"]\ninsteadOf = https://git.test/weir\n'
        '[protocol]\nallow = never\n[protocol "file"]\nallow = always\n'
    )
    variables = {"REPOSITORY": "https://git.test/weir", "REVISION": head, "GIT_CONFIG_GLOBAL": str(git)}
    program = run(["bash", "-ec", commands(language.capitalize())], {**cluster.variables, **OUTSIDE, **variables}, cwd=folder)
    while (line := program.read(INSTALL_WITHIN)) != "two coffees":
        assert line != "(end of output)"
    until(lambda: cluster.position() == 1)


@pytest.mark.plain
@pytest.mark.parametrize(("heading", "value"), [("Java", b"three cakes"), ("Node", b"one tea")])
def test_plain_grpc_publishes_by_the_commands_of_the_guide(serve: Serve, tmp_path: Path, heading: str, value: bytes) -> None:
    cluster = serve()
    cluster.subscription("mailer")
    for folder in ("examples/services", "proto/proto"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    variables = {**os.environ, **cluster.variables}
    subprocess.run(["bash", "-ec", commands(heading)], env=variables, cwd=tmp_path, check=True, timeout=INSTALL_WITHIN)
    assert [got.message.value for got in cluster.pull("mailer")] == [value]
