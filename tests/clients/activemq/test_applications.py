"""Runs the programs in other languages. Each fails if it observes something wrong."""

import os
import subprocess
from pathlib import Path

import pytest
from weir_harness import classpath, node_project

pytestmark = [pytest.mark.application, pytest.mark.timeout(600)]
HERE = Path(__file__).parent


@pytest.fixture
def run(broker, amqp_port):
    variables = os.environ | {"AMQP_PORT": str(amqp_port), "STOMP_URL": f"ws://{broker.get('http')}/ws"}
    return lambda *command, cwd=HERE: subprocess.run(command, cwd=cwd, env=variables, check=True, timeout=300)


@pytest.fixture(scope="session")
def java():
    return "java", "-XX:TieredStopAtLevel=1", "-cp", classpath(HERE / "jms")


@pytest.fixture(scope="session")
def node():
    return node_project(HERE / "node")


@pytest.mark.parametrize(
    "feature",
    [
        "transactions",
        "polling",
        "durableSubscriptions",
        "wildcards",
        pytest.param("deadLetters", marks=pytest.mark.differs("over AMQP, ActiveMQ does not limit redeliveries")),
        pytest.param("sharedSubscriptions", marks=pytest.mark.differs("ActiveMQ has none")),
        "prioritiesDelaysAndLifetimes",
        "closingBeforeTheCommit",
        "delaysInTransactions",
    ],
)
def test_qpid_jms(run, java, feature):
    run(*java, "jms/Features.java", feature)


def test_spring_jms(run, java, tmp_path):
    run("javac", "-cp", java[-1], "-d", tmp_path, "jms/Spring.java")
    run(*java[:-1], f"{java[-1]}:{tmp_path}", "Spring")


@pytest.mark.differs("it uses one address for both sockets")
def test_jeromq(run, java, zmtp_topic):
    run(*java, "jms/Jero.java", zmtp_topic[1])


def test_rhea(run, node):
    run("node", "rhea.js", cwd=node)


@pytest.mark.differs("the oracle has no WebSocket here")
def test_stomp_js(run, node):
    run("node", "stomp.js", cwd=node)


def test_go_amqp(run):
    run("go", "run", ".", cwd=HERE / "go")
