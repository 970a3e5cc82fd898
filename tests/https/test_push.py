"""The subscription of docs/guides/push.md, with an HTTPS endpoint."""

import json
import queue
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from weir_harness import PATIENCE, ROOT, cli, until, weir

MANIFEST = re.findall(r"(?s)```yaml\n(.*?)```", (ROOT / "docs/guides/push.md").read_text())[0]


class Recorder(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.requests.put((self.path, self.headers, self.rfile.read(int(self.headers["content-length"]))))
        self.send_response(204)
        self.end_headers()


@pytest.fixture
def service():
    with ThreadingHTTPServer(("127.0.0.1", 0), Recorder) as server:
        server.requests = queue.Queue()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def broker(ca, tmp_path):
    with weir(tmp_path, SSL_CERT_FILE=ca) as [broker]:
        yield broker


def push_an_order(broker, address):
    manifest, replaced = re.subn(r"https?://[^/]+", f"https://{address}", MANIFEST)
    assert replaced == 1
    cli(broker, "topic create orders --partitions 1")
    cli(broker, "apply -f -", input=manifest)
    cli(broker, "publish orders coffee --key alice")


def status(broker):
    return json.loads(cli(broker, "subscription describe mail-push -o json"))


def last_error(broker):
    return until(lambda: re.findall(r".*certificate.*", cli(broker, "subscription describe mail-push")), "an error")[0]


@pytest.mark.parametrize("protocol", ["TLSv1.2", "TLSv1.3"])
def test_a_message_arrives_as_a_cloud_event_and_is_acknowledged(broker, service, nginx, protocol):
    port = nginx(service.server_port, protocols=protocol, directives="proxy_set_header SNI $ssl_server_name;")
    push_an_order(broker, f"localhost:{port}")

    path, headers, body = service.requests.get(timeout=PATIENCE)
    assert (path, body) == ("/events", b"coffee")
    assert [headers[name] for name in ("ce-id", "ce-subject", "sni")] == ["default/orders/0/0", "alice", "localhost"]
    until(lambda: status(broker)["backlog"] == 0)


def test_a_message_waits_until_the_certificate_is_repaired_and_no_failure_is_counted(broker, service, nginx, untrusted):
    certificate, cause = untrusted
    push_an_order(broker, f"127.0.0.1:{nginx(service.server_port, certificate)}")
    assert re.search(cause, last_error(broker))
    assert service.requests.empty()

    nginx(service.server_port)
    _, headers, body = service.requests.get(timeout=PATIENCE)
    assert (body, headers["x-weir-delivery-attempt"]) == (b"coffee", "1")


def test_a_private_ca_is_not_trusted_by_default(service, nginx, tmp_path):
    with weir(tmp_path) as [broker]:
        push_an_order(broker, f"127.0.0.1:{nginx(service.server_port)}")
        assert "UnknownIssuer" in last_error(broker)
        assert service.requests.empty()
