"""Single publishes, and the security of connections."""

import hashlib
import hmac
import socket
import subprocess
from pathlib import Path

import pytest
from cluster import Cluster, Drive, Serve
from spy import Spy
from weir import v1
from weir_harness import until


def test_a_publish_whose_answer_is_lost_is_stored_once(cluster: Cluster, drive: Drive) -> None:
    publisher = drive(cluster.variables, "--publish=orders")
    assert publisher.ask("same") == "stored 0"
    cluster.proxy.loses_answers = True
    publisher.write("same")
    until(lambda: cluster.stored() == 2)
    cluster.proxy.cut()
    assert publisher.read() == "stored 1"
    assert cluster.stored() == 2

    cluster.subscription("mailer")
    message = cluster.pull("mailer")[0].message
    assert (message.key, message.value) == (b"k", b"same")
    assert (message.headers[0].name, message.headers[0].value) == ("h", b"v")


@pytest.mark.without("rust", reason="traces are a feature of the crate, with a test of their own")
def test_a_message_without_a_trace_gets_that_of_the_current_span(cluster: Cluster, drive: Drive) -> None:
    publisher = drive(cluster.variables, "--trace=orders")
    ids = publisher.read()
    assert publisher.read() == "ended"
    cluster.subscription("mailer")
    got = []
    until(lambda: got.extend(cluster.pull("mailer")) or len(got) == 3)
    assert [[(h.name, h.value.decode()) for h in each.message.headers if h.name != "message-id"] for each in got] == [
        [("traceparent", f"00-{ids}-01"), ("tracestate", "a=1")],
        [("traceparent", "own")],
        [],
    ]


def test_clients_follow_a_new_ca_through_a_restart_of_their_broker(serve: Serve, drive: Drive) -> None:
    cluster = serve()
    cluster.subscription("mailer")
    publisher = drive(cluster.variables, "--publish=orders")
    consumer = drive(cluster.variables, "--subscribe=mailer")
    assert publisher.ask("before") == "stored 0"
    assert consumer.read() == "got before 1"
    consumer.write("ack")
    until(lambda: cluster.position() == 1)

    cluster.kill()
    publisher.write("during")
    cluster.restart_with_another_ca()
    assert publisher.read() == "stored 1"
    assert consumer.read() == "got during 1"


def test_the_last_usable_files_stay_in_use(serve: Serve, drive: Drive) -> None:
    cluster = serve()
    publisher = drive(cluster.variables, "--publish=orders")
    assert publisher.ask("first") == "stored 0"
    (cluster.security / "ca.crt").write_text("-----BEGIN CERTIFICATE-----\nMII")
    (cluster.security / "token").write_text("")
    cluster.proxy.cut()
    assert publisher.ask("second") == "stored 1"


def test_a_refusal_names_its_cause(cluster: Cluster, drive: Drive) -> None:
    assert "NO_TOPIC" in drive(cluster.variables, "--publish=absent").ask("x")
    assert "DENIED" in drive(cluster.variables, "--publish=other/orders").ask("x")
    assert "NO_SUBSCRIPTION" in drive(cluster.variables, "--subscribe=absent").read()


def test_the_certificate_must_have_the_ca_and_the_name(cluster: Cluster, drive: Drive) -> None:
    def publish(timeout: int, **variables: str) -> str:
        return drive({**cluster.variables, **variables}, "--publish=orders", f"--timeout={timeout}").ask("x")

    assert publish(2, WEIR_CA_FILE=str(cluster.security / "internal-ca.crt")).startswith("error")
    assert publish(2, WEIR_TLS_SERVER_NAME="other").startswith("error")
    assert publish(60, WEIR_TLS_SERVER_NAME="localhost") == "stored 0"


@pytest.mark.without("java", "node", "rust", reason="only the programs of 0.2.0 in Python and Go rely on it")
def test_a_password_or_key_without_its_owner_is_ignored(spy: Spy, drive: Drive) -> None:
    variables = {**spy.variables, "WEIR_PASSWORD_FILE": "absent", "WEIR_KEY_FILE": "absent"}
    assert drive(variables, "--publish=orders").ask("a") == "stored 0"


@pytest.mark.without("rust", reason="it refuses some of these only when it connects, as its own tests show")
def test_wrong_settings_are_refused_with_their_remedy(drive: Drive, tmp_path: Path) -> None:
    text = tmp_path / "text"
    text.write_text("text\n")
    lines = tmp_path / "lines"
    lines.write_text("two\nlines\n")
    for variables, expected in [
        ({"WEIR_SERVER": "localhost"}, "is not a valid address"),
        ({"WEIR_SERVER": "localhost:1,localhost:65536"}, "is not a valid address"),
        ({"WEIR_CA_FILE": str(text)}, "no valid certificate in PEM format; check WEIR_CA_FILE"),
        ({"WEIR_TOKEN_FILE": str(tmp_path / "absent")}, "check WEIR_TOKEN_FILE"),
        ({"WEIR_TOKEN_FILE": str(lines)}, "not a single line"),
        ({"WEIR_TOKEN_FILE": str(text), "WEIR_SERVER": "weir.invalid:7420"}, "without TLS"),
        ({"WEIR_USER": "shop/erp"}, "WEIR_PASSWORD_FILE"),
        ({"WEIR_CERT_FILE": str(text)}, "WEIR_KEY_FILE"),
    ]:
        # A publisher without a message makes no connection.
        publisher = drive(variables, "--publish=orders")
        assert publisher.process.stdin
        publisher.process.stdin.close()
        assert expected in publisher.read()


def verifier(password: bytes, bits: int) -> v1.ScramVerifier:
    """Returns what a server stores of a password, by RFC 5802."""
    digest = f"sha{bits}"
    salt = bytes(range(16))
    salted = hashlib.pbkdf2_hmac(digest, password, salt, 8192)
    return v1.ScramVerifier(
        mechanism=f"SCRAM-SHA-{bits}",
        salt=salt,
        iterations=8192,
        stored_key=hashlib.new(digest, hmac.digest(salted, b"Client Key", digest)).digest(),
        server_key=hmac.digest(salted, b"Server Key", digest),
    )


def without_token(cluster: Cluster, principal: str, **credential: object) -> dict[str, object]:
    """Lets a principal publish orders, and returns its variables."""
    cluster.allow("default/orders", v1.AccessRule(subjects=[principal], actions=[v1.ACTION_PUBLISH], topics=["orders"]))
    return {"WEIR_SERVER": cluster.proxy.address, "WEIR_CA_FILE": cluster.security / "ca.crt", **credential}


@pytest.mark.parametrize("mechanism", ["scram", pytest.param("plain", marks=pytest.mark.long)])
def test_a_password_signs_in_again_after_a_restart(serve: Serve, drive: Drive, tmp_path: Path, mechanism: str) -> None:
    cluster = serve(authentication=[mechanism])
    cluster.user("default/erp", [verifier("grüne Wiese".encode(), bits) for bits in (256, 512)])
    password = tmp_path / "password"
    password.write_text("grüne Wiese\n")
    variables = without_token(cluster, "user:default/erp", WEIR_USER="default/erp", WEIR_PASSWORD_FILE=password)
    single = drive(variables, "--publish=default/orders")
    pipelined = drive(variables, "--publisher=default/orders")
    assert single.ask("a") == "stored 0"
    assert pipelined.ask("- b") == "stored b 0 1"

    cluster.kill()
    cluster.start()
    assert single.ask("c") == "stored 2"
    assert pipelined.ask("- d") == "stored d 0 3"

    password.write_text("mistyped\n")
    assert "UNAUTHENTICATED" in drive(variables, "--publish=default/orders").ask("e")


def test_a_client_certificate_signs_in(serve: Serve, drive: Drive, tmp_path: Path) -> None:
    def issue(name: str, options: str = "") -> None:
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} {options}"
        subprocess.run([*command.split(), "-keyout", f"{name}.key", "-out", f"{name}.crt"], cwd=tmp_path, check=True)

    issue("ca")
    issue("till", "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth")
    cluster = serve(authentication=["certificate"], clientCertificates={"bundle": "ca.crt"})

    files = {"WEIR_CERT_FILE": tmp_path / "till.crt", "WEIR_KEY_FILE": tmp_path / "till.key"}
    assert drive(without_token(cluster, "cert:CN=till", **files), "--publish=default/orders").ask("x") == "stored 0"


@pytest.mark.long
def test_a_publish_leaves_a_frozen_connection(cluster: Cluster, drive: Drive) -> None:
    publisher = drive(cluster.variables, "--publish=orders")
    assert publisher.ask("before") == "stored 0"
    cluster.proxy.freeze()
    assert publisher.ask("after") == "stored 1"


@pytest.mark.parametrize("variables", [{}, {"WEIR_CLIENT_NAME": "till-7"}], ids=["host", "variable"])
def test_all_calls_and_the_consumer_have_the_name_of_the_client(
    cluster: Cluster, spy: Spy, drive: Drive, variables: dict[str, str]
) -> None:
    cluster.subscription("mailer")
    drive({**spy.variables, **variables}, "--work=mailer", "--auto")
    assert drive({**spy.variables, **variables}, "--publisher=orders").ask("- a") == "stored a 0 0"
    until(lambda: cluster.position() == 1)

    name = variables.get("WEIR_CLIENT_NAME", socket.gethostname())
    calls = [call for calls in list(spy.calls.values()) for call in calls]
    assert {dict(call.invocation_metadata()).get("weir-client") for call in calls} == {name}
    consumer = spy.requests["Receive"][0].consumer
    assert consumer.startswith(name) and consumer != name


@pytest.mark.without("rust", reason="it names its zone only in reads, which the system tests cover")
def test_calls_have_the_zone_of_the_client(spy: Spy, drive: Drive) -> None:
    assert drive({**spy.variables, "WEIR_ZONE": "west"}, "--publish=orders").ask("a") == "stored 0"

    calls = [call for calls in list(spy.calls.values()) for call in calls]
    assert {dict(call.invocation_metadata()).get("weir-zone") for call in calls} == {"west"}
