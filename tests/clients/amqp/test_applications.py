"""Runs the programs in applications/. Each finds the server in AMQP_URL, and fails if it observes something wrong."""

import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

pytestmark = [pytest.mark.application, pytest.mark.timeout(600)]
PROGRAMS = Path(__file__).parent / "applications"
ROOT = Path(__file__).resolve().parents[3]


def python_with(name, *requirements):
    venv = subprocess.check_output([ROOT / "clients/venv.sh", name, *requirements], text=True)
    return Path(venv.strip(), "bin/python")


def installed(name, manifest, command):
    """Copies a folder of programs to the user's cache, and runs the command there if its manifest has changed."""
    folder = Path.home() / ".cache/weir/clients" / f"amqp-{name}"
    shutil.copytree(PROGRAMS / name, folder, dirs_exist_ok=True)
    wanted, done = (folder / manifest).read_text(), folder / "installed"
    if not done.exists() or done.read_text() != wanted:
        subprocess.run(command.split(), cwd=folder, check=True)
        done.write_text(wanted)
    return folder


def run(*command, folder=PROGRAMS):
    program = subprocess.Popen(command, cwd=folder, start_new_session=True)
    try:
        assert program.wait(180) == 0
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(program.pid, signal.SIGKILL)
        program.wait()


def test_celery(tmp_path):
    run(python_with("celery", "celery==5.7.0", "kombu==5.7.0", "amqp==5.4.2"), "with_celery.py", tmp_path)


def test_aio_pika():
    run(python_with("aio-pika", "aio-pika==10.2.1", "aiormq==7.2.4", "pamqp==4.0.1"), "with_aio_pika.py")


def test_amqplib():
    run("node", "main.js", folder=installed("amqplib", "package-lock.json", "npm ci --silent --no-audit --no-fund"))


def test_spring_amqp():
    folder = installed("spring", "pom.xml", "mvn -q -B dependency:build-classpath -Dmdep.outputFile=classpath")
    run("java", "-XX:TieredStopAtLevel=1", "-cp", (folder / "classpath").read_text(), "Main.java", folder=folder)
