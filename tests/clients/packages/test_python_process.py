"""The Python package with signals, fork, gevent, web servers and its own fixture."""

import os
import re
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest
import weir.testing
from cluster import Cluster, Run
from weir import _callbacks
from weir_harness import PATIENCE, ROOT, python_with, until

TERMINATING_HANDLER = """
import asyncio, signal, threading, weir
def handle(got):
    signal.raise_signal(signal.SIGTERM)
    print(got.message.value.decode())
"""
INTERRUPTED_PUBLISH = """
import signal, sys, threading, weir
weir._callbacks._SIGNAL_WAIT_MAX = {limit}
weir._pipeline._JOIN_WITHIN = 0.01
client = weir.Client()
publisher, other = client.publisher("orders"), client.publisher("orders")
interrupted = threading.Event()
with publisher._pipeline._lock:  # the future is not done before it has its callback
    publisher.publish("first").add_done_callback(lambda _: (interrupted.wait(), {target}.publish("callback")))
signal.signal(signal.SIGTERM, lambda *_: (interrupted.set(), publisher.close(), print("closed"), sys.exit()))

pipeline = {target}._pipeline
def interrupt(*_, **__):
    del pipeline.offer
    signal.raise_signal(signal.SIGTERM)
pipeline.offer = interrupt
pipeline.put(b"")  # has the lock, and is the next to get room
"""
FORKS = """
import os, sys, weir
client = weir.Client()
publisher = client.publisher("orders")
client.publish("orders", "call")
publisher.publish("stored").result()
publisher.publish("buffered")
for child in "ab":
    if os.fork() == 0:
        client.publish("orders", f"call {child}")
        publisher.publish(f"unflushed {child}")
        sys.exit()
assert [os.wait()[1] for _ in "ab"] == [0, 0]
publisher.publish("parent").result()
"""
GEVENT = """
from gevent import monkey
monkey.patch_all()
import gevent, threading, weir
stop = threading.Event()
with weir.Client() as client:
    responder = gevent.spawn(client.subscribe, "mailer", lambda got: client.reply(got, "pong"), stop=stop, concurrency=3)
    print(client.request("orders", "ping").value.decode())
    stop.set()
    responder.get()
    print(client.publisher("orders").publish("x").result().offset, len(list(client.read("orders"))))
"""
WSGI = """
import weir
publisher = weir.Client().publisher("orders")
publisher.publish("preload").result()
def app(request, respond):
    respond("200 OK", [])
    return [b"%d" % publisher.publish(request["PATH_INFO"]).result().offset]
"""


@pytest.fixture(scope="module")
def frameworks() -> Path:
    return python_with("frameworks", "grpcio protobuf googleapis-common-protos gevent gunicorn fastapi uvicorn httpx pytest")


def output(cluster: Cluster, source: str, python: Path | str = sys.executable) -> list[str]:
    variables = {**os.environ, **cluster.variables}
    return subprocess.check_output([python, "-c", source], env=variables, text=True, timeout=PATIENCE).split()


@pytest.mark.parametrize(
    "call", ["weir.Client().subscribe('mailer', handle)", "asyncio.run(weir.aio.Client().subscribe('mailer', handle))"]
)
def test_sigterm_ends_a_subscription_after_its_handler(cluster: Cluster, call: str) -> None:
    cluster.subscription("mailer")
    cluster.publish("a", "b")
    assert output(cluster, f"{TERMINATING_HANDLER}{call}\nprint(signal.getsignal(signal.SIGTERM).name)") == ["a", "SIG_DFL"]
    assert cluster.position() == 1


def test_the_signal_handler_of_the_application_stays(cluster: Cluster) -> None:
    cluster.subscription("mailer")
    cluster.publish("a")
    source = f"""{TERMINATING_HANDLER}
client = weir.Client()
signal.signal(signal.SIGTERM, lambda *_: (print("own"), client.close()))
client.subscribe("mailer", handle)
"""
    assert output(cluster, source) == ["own", "a"]


def test_a_signal_handler_closes_a_publisher_whose_callback_publishes(cluster: Cluster) -> None:
    assert output(cluster, INTERRUPTED_PUBLISH.format(target="publisher", limit=None)) == ["closed"]
    assert set(cluster.places()) == {"first", "callback"}


def test_a_signal_handler_gives_up_a_callback_that_waits_for_the_interrupted_code(cluster: Cluster) -> None:
    assert output(cluster, INTERRUPTED_PUBLISH.format(target="other", limit=0.1)) == ["closed"]
    assert "first" in cluster.places()


def test_children_inherit_a_publisher_but_neither_its_messages_nor_its_numbers(cluster: Cluster) -> None:
    output(cluster, FORKS)
    assert set(cluster.places()) == {"call", "stored", "buffered", "call a", "call b", "unflushed a", "unflushed b", "parent"}


@pytest.mark.long
def test_greenlets_do_not_block_each_other(cluster: Cluster, frameworks: Path) -> None:
    cluster.subscription("mailer")
    assert output(cluster, GEVENT, frameworks) == ["pong", "1", "2"]


@pytest.mark.long
@pytest.mark.parametrize("worker", ["gthread", "gevent"])
def test_gunicorn_preloads_a_publisher(cluster: Cluster, run: Run, frameworks: Path, tmp_path: Path, worker: str) -> None:
    (tmp_path / "wsgi.py").write_text(WSGI)
    command = [frameworks, "-m", "gunicorn", "--preload", "--workers=2", "--bind=127.0.0.1:0", "-k", worker, "wsgi:app"]
    server = run(command, {**cluster.variables, "HOME": tmp_path}, cwd=tmp_path, stderr=subprocess.STDOUT)
    url = until(lambda: re.search(r"http://127\S+", server.read()))[0]

    for number in range(1, 20):
        with urllib.request.urlopen(f"{url}/{number}", timeout=PATIENCE) as response:
            assert int(response.read()) == number
    assert len(cluster.places()) == 20


@pytest.mark.long
def test_the_service_of_the_guide_runs_and_passes_its_test(cluster: Cluster, run: Run, frameworks: Path, tmp_path: Path) -> None:
    guide = (ROOT / "docs/guides/python.md").read_text()
    for name, heading in [("service.py", "A FastAPI service"), ("test_service.py", "Testing")]:
        (tmp_path / name).write_text(re.search(f"## {heading}\n.*?```python\n(.*?)```", guide, re.DOTALL)[1])
    subprocess.run([frameworks, "-m", "pytest"], cwd=tmp_path, check=True, timeout=3 * PATIENCE)

    cluster.subscription("mailer")
    command = [frameworks, "-m", "uvicorn", "--port=0", "service:app"]
    server = run(command, cluster.variables, cwd=tmp_path, stderr=subprocess.STDOUT)
    url = until(lambda: re.search(r"http://127\S+", server.read()))[0]
    order = urllib.request.Request(f"{url}/orders/ada", b'{"item": "tea"}', {"Content-Type": "application/json"})
    urllib.request.urlopen(order, timeout=PATIENCE).close()
    until(lambda: server.read() == "mailing tea")

    server.process.terminate()
    until(lambda: "shutdown complete" in server.read())
    assert cluster.position() == 1


def test_the_fixture_replaces_the_environment_for_its_duration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEIR_USER", "shop/erp")
    with weir.testing.serve("--secure"):
        folder = Path(os.environ["WEIR_CA_FILE"]).parent
        assert "WEIR_USER" not in os.environ
        with weir.Client(token_file=folder / "admin.token") as admin, weir.Client() as client:
            assert [admin.create_topic("default/orders") for _ in range(2)] == [True, False]
            assert client.publish("orders", "later", delay=60).scheduled

    assert not folder.exists()
    assert (os.environ["WEIR_USER"], os.environ.get("WEIR_SERVER")) == ("shop/erp", None)
    with pytest.raises(RuntimeError, match="--mistyped"), weir.testing.serve("--mistyped"):
        pass


def test_a_signal_handler_waits_beyond_its_limit_while_callbacks_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_callbacks, "is_in_signal_handler", lambda: True)
    callbacks = _callbacks.Callbacks(threading.RLock())
    permits = threading.Semaphore(0)

    def time_out_after_one_callback(is_finished: Callable[[], bool], _limit: float) -> bool:
        calls = callbacks._calls
        permits.release()
        until(lambda: callbacks._calls > calls)
        return calls == 2 and threading.Condition.wait_for(callbacks._progress, is_finished, PATIENCE)

    monkeypatch.setattr(callbacks._progress, "wait_for", time_out_after_one_callback)
    callbacks.submit([permits.acquire] * 3)
    callbacks.wait()
    assert callbacks._calls == 3
    callbacks.end()
