"""Fixtures, and the hooks that run a case of the probe.

A case is a test with the marker `probe`. It asserts nothing, and returns its observations as a dict from labels to
values. They must equal those in rabbitmq.txt, or with Weir those in differences.txt.
"""

import inspect
import os
from collections.abc import Iterator

import observations
import pytest
from probe import IS_RABBITMQ, Broker

IS_RECORDING = IS_RABBITMQ and bool(os.environ.get("WEIR_BLESS"))
recorded: dict[str, str] = {}


@pytest.fixture
def broker() -> Iterator[Broker]:
    broker = Broker()
    yield broker
    broker.close()


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not pyfuncitem.get_closest_marker("probe"):
        return None
    fixtures = {name: pyfuncitem.funcargs[name] for name in inspect.signature(pyfuncitem.obj).parameters}
    case = observations.case_name(pyfuncitem.path, pyfuncitem.name)
    observed = {
        f"{case}/{label}": fixtures["broker"].text(value) for label, value in pyfuncitem.obj(**fixtures).items()
    }
    if IS_RECORDING:
        pyfuncitem.user_properties += observed.items()
    elif found := observations.complaints(
        case, observed, {} if IS_RABBITMQ else observations.read(observations.DIFFERENCES)
    ):
        pytest.fail("\n".join(found), pytrace=False)
    return True


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    recorded.update(report.user_properties)


def pytest_sessionfinish(session: pytest.Session) -> None:
    if IS_RECORDING and not hasattr(session.config, "workerinput"):
        observations.record(recorded)
