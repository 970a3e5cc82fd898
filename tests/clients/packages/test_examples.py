"""The programs and commands of the manual, the packages, and the example services."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import Cluster, Run
from weir import v1
from weir_harness import ROOT, Program, until

SERVICES = ROOT / "examples/services"
ALL_PACKAGES = ["python", "go", "java", "node", "rust"]
PACKAGES = [language for language in ALL_PACKAGES if language in os.environ["LANGUAGES"].split()]
# The files of each guide's first program, by their places in the user's folder.
FIRST_PROGRAMS = {
    "python": {"shop.py": "clients/python/example.py"},
    "go": {"main.go": "clients/go/example/main.go"},
    "java": {name: f"clients/java/examples/shop/{name}" for name in ("pom.xml", "src/main/java/Shop.java")},
    "node": {"shop.mjs": "clients/node/examples/shop.mjs"},
    "rust": {"src/main.rs": "tests/clients/packages/shop.rs"},
}
# The tests that install a library use nothing of the checkout, and compile for minutes on a new machine.
OUTSIDE = {
    "PYTHONPATH": "",
    "CARGO_TARGET_DIR": f"{os.environ['WEIR_CACHE']}/clients/rust-outside",
    "CARGO_PROFILE_DEV_DEBUG": "false",
}
INSTALL_WITHIN = 1_800


def test_the_packages_and_the_examples_have_the_version_of_the_brokers() -> None:
    [version] = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)
    poms = [ROOT / "clients/java/pom.xml", SERVICES / "java/pom.xml", *ROOT.glob("clients/java/examples/*/pom.xml")]
    for file, text in [
        (ROOT / "clients/python/pyproject.toml", f'version = "{version}"'),
        (ROOT / "clients/go/client.go", f'Version = "{version}"'),
        (ROOT / "clients/java/src/main/java/dev/weir/client/WeirClient.java", f'"{version}"'),
        (ROOT / "clients/node/package.json", f'"version": "{version}"'),
        (ROOT / "docs/guides/go.md", f"client@v{version}"),
        (ROOT / "docs/guides/java.md", f"client-{version}.jar"),
        (ROOT / "docs/guides/node.md", f"client-{version}.tgz"),
        (SERVICES / "java/Dockerfile", f"client-{version}.jar"),
        (SERVICES / "build.sh", f"version={version}"),
        (SERVICES / "images.sh", f"version={version}"),
        (SERVICES / "README.md", f":{version}"),
        *((pom, f"<version>{version}</version>") for pom in poms),
        *((SERVICES / f"kubernetes/{language}.yaml", f":{version}") for language in ALL_PACKAGES),
    ]:
        assert text in file.read_text(), file


@pytest.mark.without("aio", "java", "rust", reason="they have no first program that runs before an installation")
def test_the_program_of_the_guide_stores_its_order_once(cluster: Cluster, run: Run, language: str) -> None:
    cluster.subscription("mailer", mode=v1.SHARED)
    [source] = FIRST_PROGRAMS[language].values()
    command = {
        "python": [sys.executable, ROOT / source],
        "go": [Path(os.environ["CLIENT_PROGRAMS"], "example")],
        "node": ["node", ROOT / source],
    }[language]

    first = run(command, cluster.variables)
    assert first.read() == "two coffees"
    until(lambda: cluster.position() == 1)
    first.kill()

    cluster.publish("one tea")
    assert run(command, cluster.variables).read() == "one tea"
    assert cluster.stored() == 2


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The files that `make dist` has of the libraries."""
    folder = tmp_path_factory.mktemp("packages")
    subprocess.run([ROOT / "clients/package.sh", folder, *PACKAGES], check=True, timeout=INSTALL_WITHIN)
    return folder


def commands(language: str, variable: str) -> str:
    """Returns the guide's shell block that installs from a variable, and then the one that runs the first program."""
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / f"docs/guides/{language}.md").read_text(), re.DOTALL)
    install = next(block for block in blocks if variable in block)
    start = r"python shop\.py|go run|java -cp|node shop\.mjs|cargo run"
    return install if re.search(start, install) else install + next(block for block in blocks if re.search(start, block))


def git_variables(language: str, folder: Path) -> dict[str, str]:
    repository = os.environ.get("REPOSITORY", ROOT.as_uri())
    head = subprocess.check_output(["git", "ls-remote", repository, "HEAD"], text=True).split()[0]
    if language != "go":
        return {"REPOSITORY": repository, "REVISION": head}

    # Go takes no file:// URL, so git maps a reserved name to the repository, and may use no other.
    git = folder / "gitconfig"
    git.write_text(
        f'[url "{repository}"]\ninsteadOf = https://git.test/weir\n'
        '[protocol]\nallow = never\n[protocol "file"]\nallow = always\n'
    )
    return {"REPOSITORY": "https://git.test/weir", "REVISION": head, "GIT_CONFIG_GLOBAL": str(git)}


@pytest.mark.outside
@pytest.mark.parametrize("source", ["PACKAGES", "REPOSITORY"])
@pytest.mark.without("aio", reason="it is a part of the Python package")
def test_a_program_depends_on_a_library_by_the_commands_of_its_guide(
    cluster: Cluster, run: Run, language: str, source: str, packages: Path, tmp_path: Path
) -> None:
    cluster.subscription("mailer")
    folder = tmp_path / "shop"
    for name, original in FIRST_PROGRAMS[language].items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / original, folder / name)

    variables = {"PACKAGES": packages} if source == "PACKAGES" else git_variables(language, tmp_path)
    program = run(["bash", "-ec", commands(language, source)], {**cluster.variables, **OUTSIDE, **variables}, cwd=folder)
    while not (line := program.read(INSTALL_WITHIN)).endswith("two coffees"):  # Maven leaves colour codes before it
        assert line != "(end of output)"
        print(line)
    until(lambda: cluster.position() == 1)


def deployed_commands(language: str, app: Path) -> list[list[str]]:
    """Returns the commands of the publisher's and the consumer's Deployment, with `app` in the place of /app."""
    lists = re.findall(r"command: \[(.*)\]", (SERVICES / f"kubernetes/{language}.yaml").read_text())
    return [words.replace('"', "").replace("/app/", f"{app}/").split(", ") for words in lists]


def expect_orders_of_all(consumer: Program) -> None:
    missing = {f"billed order 2 from {language}" for language in PACKAGES}
    until(lambda: missing.discard(consumer.read()) or not missing)


@pytest.mark.outside
def test_each_example_consumer_bills_the_orders_of_all_publishers(
    cluster: Cluster, run: Run, packages: Path, tmp_path: Path
) -> None:
    cluster.topic("shop/orders")
    cluster.allow("shop/orders", v1.AccessRule(subjects=["namespace:billing"], actions=[v1.ACTION_READ], topics=["orders"]))
    for language in PACKAGES:
        cluster.subscription(f"billing/invoices-{language}", "shop/orders", mode=v1.KEY_SHARED)
        build = [SERVICES / "build.sh", language, packages, tmp_path / language]
        subprocess.run(build, env={**os.environ, **OUTSIDE}, check=True, timeout=INSTALL_WITHIN)

    variables = {**cluster.variables, **OUTSIDE, "WEIR_TOKEN_FILE": cluster.security / "admin.token"}
    services = {name: [run(command, variables) for command in deployed_commands(name, tmp_path / name)] for name in PACKAGES}
    for _, consumer in services.values():
        expect_orders_of_all(consumer)

    for language, programs in services.items():
        for program in programs:
            program.process.terminate()
            assert program.process.wait(timeout=60) == (128 + signal.SIGTERM if language == "java" else 0)
