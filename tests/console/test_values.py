"""Protobuf and Avro from a registry, and filters on values."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

RECORDED = json.loads((Path(__file__).parents[2] / "cli/schemas/tests/data/confluent.json").read_text())
BYTES = {value["subject"]: bytes.fromhex(value["hex"]) for value in RECORDED["values"]}
JSON = {value["subject"]: value["json"] for value in RECORDED["values"]}


class Registry(BaseHTTPRequestHandler):
    def do_GET(self):
        for subject, stored in RECORDED["subjects"].items():
            if self.path == f"/schemas/ids/{stored['id']}" or f"/subjects/{quote(subject, safe='')}/" in self.path:
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps(stored).encode())
                return
        self.send_error(404)


@pytest.fixture(scope="module")
def registry_flag():
    with ThreadingHTTPServer(("127.0.0.1", 0), Registry) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"--schema-registry=http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_values_are_decoded_filtered_and_followed(served, page, user, name, registry_flag):
    served.topic(name)
    served.publish(name, BYTES["avro-value"], "plain", b"\0\0\0\0\x63")
    page.goto(served.console(registry_flag))
    user.find("Topics", name)
    user.follow("Messages")
    values = page.locator(".message .preview")
    undecoded = "not decoded 0x0000000063"
    expect(values).to_have_text([undecoded, "plain", JSON["avro-value"]])
    expect(page.locator(".message").first).to_contain_text("schema 99: the registry does not have it")

    user.choose(user.field("kind"), "CEL filter")
    user.enter(user.field("filter"), "value.total < 0 || value.text == 'late'")
    user.submit("Live tail")
    served.publish(name, BYTES["protobuf-value#Order"], BYTES["protobuf-value#Reason"])
    expect(values).to_have_text(['{"text":"late"}', undecoded, JSON["avro-value"]])


def test_json_is_published_by_a_subject(served, page, user, name, registry_flag):
    served.topic(name)
    served.subscription(name, name)
    page.goto(served.console(registry_flag, "--allow-changes"))
    user.find("Topics", name)
    user.follow("Publish")
    user.enter(user.field("value"), '{"text": "late"}')
    user.submit("Publish")
    expect(page.get_by_role("alert")).to_contain_text(f"{name}-value: the registry does not have it")

    user.enter(user.field("subject"), "protobuf-value#Reason")
    user.submit("Publish")
    expect(page.locator(".value")).to_contain_text('"text": "late"')
    assert [pulled.message.value for pulled in served.pull(name, 9)] == [BYTES["protobuf-value#Reason"]]


def test_the_command_line_encodes_and_decodes_keys_and_values(served, registry_flag):
    served.topic("avro")
    served.subscription("avro", "avro")
    served.weir("publish", "avro", JSON["avro-value"], "--key=alice", "--key-subject=string-value", registry_flag)
    stored = served.pull("avro", 1)[0].message
    assert (stored.key, stored.value) == (BYTES["string-value"], BYTES["avro-value"])

    shown = served.weir("consume", "avro", "--until-end", "--filter=key == 'alice'", registry_flag)
    assert (shown["decodedKey"], shown["decodedValue"]) == ("alice", json.loads(JSON["avro-value"]))


def test_a_key_without_its_schema_passes_filters_but_an_integer_does_not(served, registry_flag):
    served.topic("keys")
    served.publish("keys", BYTES["avro-value"], key="\0\0\0\0\0\0\0\x07")
    served.publish("keys", BYTES["avro-value"], key="\0\0\0\0\x63\x06ann")
    for condition in ("--filter=key == 'nobody'", "--contains=nobody"):
        shown = served.weir("consume", "keys", "--until-end", condition, registry_flag)
        assert (shown["offset"], shown["keyDecodeError"]) == (1, "schema 99: the registry does not have it")


def test_an_expression_under_contains_is_offered_as_a_filter(served, page, user, name):
    served.topic(name)
    served.publish(name, '{"total":120}', '{"total":7}', region="eu")
    user.find("Topics", name)
    user.follow("Messages")
    user.choose(user.field("kind"), "CEL filter")
    example = user.field("filter").get_attribute("placeholder")
    user.choose(user.field("kind"), "Contains")
    expect(user.field("filter")).not_to_have_attribute("placeholder", example)

    user.enter(user.field("filter"), example)
    user.submit("Show")
    user.follow("Use it as a CEL filter")
    expect(page.locator(".message .preview")).to_have_text(['{"total":120}'])
