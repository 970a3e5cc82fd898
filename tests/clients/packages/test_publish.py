"""Publishing, and the security of connections."""

from pathlib import Path

from cluster import Drive, Serve
from weir_harness import until


def test_a_publish_whose_answer_is_lost_is_stored_once(serve: Serve, drive: Drive) -> None:
    cluster = serve()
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


def test_a_message_without_a_trace_gets_that_of_the_current_span(serve: Serve, drive: Drive) -> None:
    cluster = serve()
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


def test_a_refusal_names_its_cause(serve: Serve, drive: Drive) -> None:
    cluster = serve()
    assert "NO_TOPIC" in drive(cluster.variables, "--publish=absent").ask("x")
    assert "DENIED" in drive(cluster.variables, "--publish=other/orders").ask("x")
    assert "NO_SUBSCRIPTION" in drive(cluster.variables, "--subscribe=absent").read()


def test_the_certificate_must_have_the_ca_and_the_name(serve: Serve, drive: Drive) -> None:
    cluster = serve()

    def publish(timeout: int, **variables: str) -> str:
        return drive({**cluster.variables, **variables}, "--publish=orders", f"--timeout={timeout}").ask("x")

    assert publish(2, WEIR_CA_FILE=str(cluster.security / "internal-ca.crt")).startswith("error")
    assert publish(2, WEIR_TLS_SERVER_NAME="other").startswith("error")
    assert publish(60, WEIR_TLS_SERVER_NAME="localhost") == "stored 0"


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
        ({"WEIR_USER": "shop/erp"}, "signs in only with tokens"),
    ]:
        # A publisher without a message makes no connection.
        publisher = drive(variables, "--publish=orders")
        assert publisher.process.stdin
        publisher.process.stdin.close()
        assert expected in publisher.read()
