"""Runs the programs in applications/. Each finds the server in AMQP_URL, and fails if it observes something wrong."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

import pytest
from weir_harness import classpath, node_project, python_with

pytestmark = [pytest.mark.application, pytest.mark.timeout(600)]
PROGRAMS = Path(__file__).parent / "applications"


def run(*command, folder=PROGRAMS):
    program = subprocess.Popen(command, cwd=folder, start_new_session=True)
    try:
        assert program.wait(180) == 0
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(program.pid, signal.SIGKILL)
        program.wait()


def test_celery(tmp_path):
    run(python_with("celery", "celery kombu amqp"), "with_celery.py", tmp_path)


def test_aio_pika():
    run(python_with("aio-pika", "aio-pika aiormq pamqp"), "with_aio_pika.py")


def test_amqplib():
    run("node", "main.js", folder=node_project(PROGRAMS / "amqplib"))


def test_spring_amqp():
    run("java", "-XX:TieredStopAtLevel=1", "-cp", classpath(PROGRAMS / "spring"), "spring/Main.java")
