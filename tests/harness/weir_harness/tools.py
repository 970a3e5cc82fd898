"""Installs packages into the user's cache, unless they are there."""

import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ["WEIR_CACHE"])
VERSIONS = dict(re.findall(r"(\S+)==(\S+)", (ROOT / "tests/harness/versions.txt").read_text()))


def _install(tool: str, *arguments: str | Path) -> None:
    assert shutil.which(tool), f"NOT TESTED: install {tool}"
    subprocess.run([tool, *arguments], stdout=sys.stderr, check=True)


def _cached(kind: str, manifest: Path) -> Path:
    return CACHE / f"clients/{kind}-{hashlib.sha256(manifest.read_bytes()).hexdigest()[:16]}"


def python_with(name: str, packages: str) -> Path:
    """Returns the interpreter of an environment with packages of versions.txt, which are separated by spaces."""
    requirements = [f"{package}=={VERSIONS[package]}" for package in packages.split()]
    venv = subprocess.check_output([ROOT / "clients/venv.sh", name, *requirements], text=True)
    return Path(venv.strip(), "bin/python")


def classpath(project: Path) -> str:
    file = _cached("classpath", project / "pom.xml")
    if not file.exists():
        _install("mvn", "-q", "-B", "-f", project, "dependency:build-classpath", f"-Dmdep.outputFile={file}")
    return file.read_text()


def node_project(project: Path) -> Path:
    """Returns a copy of the project that has its dependencies."""
    copy = _cached("node", project / "package-lock.json")
    shutil.copytree(project, copy, dirs_exist_ok=True)
    if not (copy / "node_modules/.package-lock.json").exists():  # npm writes this file last
        _install("npm", "ci", "--silent", "--no-audit", "--no-fund", "--prefix", copy)
    return copy


def conda_prefix(program: str) -> Path:
    prefix = CACHE / f"tools/{program}-{VERSIONS[program]}"
    if not (prefix / "installed").exists():
        shutil.rmtree(prefix, ignore_errors=True)
        flags = ["--quiet", "--yes", "--override-channels", "--channel=conda-forge"]
        _install("micromamba", "create", *flags, "--prefix", prefix, f"{program}={VERSIONS[program]}")
        (prefix / "installed").touch()
    return prefix
