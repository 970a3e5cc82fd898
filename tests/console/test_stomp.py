"""STOMP through the WebSocket of the HTTP listener, with stompjs in a browser."""

import contextlib
import functools
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from weir_harness import ROOT, node_project, weir

TEXT = "ü€" * 20_000
BYTES = list(range(256)) * 300  # with NUL, and no UTF-8
# Sets `outcome` to the two bodies as they are received, or to the reason of a failure.
EXCHANGE = """([brokerURL, destination, text, bytes]) => {
  const client = new StompJs.Client({ brokerURL, reconnectDelay: 0 });
  const end = (outcome) => (window.outcome ??= outcome);
  const received = [];
  client.onWebSocketClose = () => end("closed");
  client.onStompError = (frame) => end(frame.body);
  client.onConnect = () => {
    client.subscribe(destination, (message) => {
      if (received.push(message) === 2) end([received[0].body, [...received[1].binaryBody]]);
    });
    client.publish({ destination, body: text });
    client.publish({ destination, binaryBody: new Uint8Array(bytes) });
  };
  client.activate();
}"""


@pytest.fixture(scope="module")
def site():
    """A folder with a page that loads stompjs, in the version of the tests with Node.js."""
    folder = node_project(ROOT / "tests/clients/activemq/node")
    (folder / "index.html").write_text('<script src="node_modules/@stomp/stompjs/bundles/stomp.umd.js"></script>')
    return folder


@contextlib.contextmanager
def hosted(folder):
    """Serves a folder at a new origin."""
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def allowed(site):
    with hosted(site) as origin:
        yield origin


@pytest.fixture(scope="module")
def socket_url(allowed, tmp_path_factory):
    with weir(tmp_path_factory.mktemp("weir"), "--stomp=0", "--http-port=0", f"--cors-origin={allowed}") as [broker]:
        yield f"ws://{broker['http']}/ws"


def exchange(page, origin, socket_url):
    page.goto(origin)
    page.evaluate(EXCHANGE, [socket_url, "/queue/bodies", TEXT, BYTES])
    return page.wait_for_function("window.outcome").json_value()


def test_a_page_of_an_allowed_origin_sends_and_receives_text_and_bytes(blank, allowed, socket_url):
    assert exchange(blank, allowed, socket_url) == [TEXT, BYTES]


def test_a_page_of_another_origin_is_refused(browser, site, socket_url):
    # `blank` would fail for the logged refusal, which is the only place where a browser shows its status
    with hosted(site) as other, browser.new_context() as context:
        page = context.new_page()
        with page.expect_console_message(lambda message: socket_url in message.text) as logged:
            assert exchange(page, other, socket_url) == "closed"
        assert "Unexpected response code: 403" in logged.value.text
