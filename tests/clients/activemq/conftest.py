"""Fixtures. A test passes with Weir and with its oracle, unless it has the marker `differs`."""

import os

import pytest
from weir_harness import IS_WEIR, port_of, weir


def pytest_collection_modifyitems(config, items):
    if not IS_WEIR:
        items[:] = [item for item in items if not item.get_closest_marker("differs")]


@pytest.fixture(scope="session")
def broker(tmp_path_factory):
    if not IS_WEIR:
        yield {"amqp": f":{os.environ['AMQP_PORT']}", "stomp": f":{os.environ['STOMP_PORT']}"}
        return
    with weir(tmp_path_factory.mktemp("weir"), "--amqp=0", "--stomp=0", "--http-port=0") as brokers:
        yield brokers[0]


@pytest.fixture
def amqp_port(broker):
    return port_of(broker["amqp"])


@pytest.fixture
def stomp_port(broker):
    return port_of(broker["stomp"])


@pytest.fixture
def zmtp_topic(broker_of_zmtp):
    """The topic of a listener, and its address."""
    return ("work", f"tcp://{broker_of_zmtp['zmtp']['work']}") if IS_WEIR else (None, None)


@pytest.fixture
def broker_of_zmtp(tmp_path):
    if not IS_WEIR:
        yield None
        return
    with weir(tmp_path, "--zmtp=work=0") as brokers:
        yield brokers[0]
