"""Logins and grants of STOMP, AMQP 1.0 and ZMTP, with `weir serve --secure`."""

import contextlib
import json
import socket
import ssl
import subprocess
from collections.abc import Callable

import pika
import pytest
import zmq
from proton import ConnectionException, Delivery, Message, SSLDomain, Terminus, symbol
from proton.reactor import Container, Copy, LinkOption
from proton.utils import BlockingConnection, LinkDetached
from test_frames import DECLARE, DISCHARGE, TRANSACTIONAL, of
from weir_harness import PATIENCE, WEIR, cli, free_ports, port_of, unique, until, weir
from zmq.utils.monitor import recv_monitor_message

pytestmark = [
    pytest.mark.differs("the users and the grants are those of Weir"),
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),
]

EVERYTHING = {"allow": ["Manage", "Publish", "Read", "Consume"], "topics": ["#"], "subscriptions": ["#"]}
# All users are in `default`. `stranger` has no grant, and `clumsy` is left to wrong passwords, which block a user.
USERS = ["owner", "shopper", "worker", "stranger", "clumsy"]
RULES = {
    "default": [
        {"from": [{"user": "owner"}], **EVERYTHING},
        {"from": [{"user": "worker"}], **EVERYTHING, "allow": ["Publish", "Consume"]},
    ],
    "shop": [{"from": [{"user": "default/shopper"}], **EVERYTHING}],
}
# The user who may do everything in a namespace, and one who may do nothing there.
GRANTED = [("default", "owner"), ("shop", "shopper")]
DENIED = [("default", "stranger"), ("default", "shopper"), ("shop", "owner")]
BAD_LOGINS = [None, ("default/clumsy", "wrong"), ("default/unknown", "wrong")]
UNAUTHORIZED = "amqp:unauthorized-access"


class Server:
    def __init__(self, folder, broker, zmtp):
        self.broker, self.zmtp, self.secrets = broker, zmtp, folder / "data/security"
        self.ca, self.log = str(self.secrets / "ca.crt"), folder / "weir.log"

    def login(self, user):
        return f"default/{user}", (self.secrets / f"users/default/{user}.password").read_text().strip()

    def denials(self):
        lines = self.log.read_text().split("\n")[:-1]  # the last one may be incomplete
        audited = [json.loads(line) for line in lines if line.startswith('{"target":"audit"')]
        return [line for line in audited if line["decision"] == "deny"]

    def lists(self, kind, names):
        listed = cli(self.broker, f"{kind} list -o json --ca-file ca.crt --token-file admin.token", cwd=self.secrets)
        return all(f'"{name}"' in listed for name in names)

    def has_topic(self, name):
        return self.lists("topic", [name])


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    def manifest(kind, name, namespace, **spec):
        metadata = {"name": name, "namespace": namespace}
        return json.dumps({"apiVersion": "weir.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})

    folder = tmp_path_factory.mktemp("secure")
    manifests = [manifest("StreamUser", user, "default") for user in USERS]
    manifests += [manifest("AccessPolicy", "tests", namespace, rules=rules) for namespace, rules in RULES.items()]
    (folder / "manifests").mkdir()
    (folder / "manifests/access.yaml").write_text("\n---\n".join(manifests))
    # `weir serve` does not print the ports of declared listeners
    topics = {"default": "default/work", "shop": "shop/work", "audited": "default/audited"}
    zmtp = dict(zip(topics, free_ports(len(topics)), strict=True))
    plain = {"protocol": "zmtp", "tls": "Off", "authentication": ["plain"], "allowPlaintextCredentials": True}
    listeners = [{"name": f"zmtp-{name}", "topic": topics[name], "port": port, **plain} for name, port in zmtp.items()]
    (folder / "settings.yaml").write_text(json.dumps({"listeners": listeners}))
    files = (f"--manifests={folder / 'manifests'}", f"--settings={folder / 'settings.yaml'}")
    with weir(folder, "--secure", "--amqp=0", "--stomp=0", "--http-port=0", *files) as brokers:
        server = Server(folder, brokers[0], zmtp)
        # the manifests are applied after the addresses are printed
        until(lambda: server.lists("user", [f"default/{user}" for user in USERS]))
        until(lambda: server.lists("policy", [f"{namespace}/tests" for namespace in RULES]))
        yield server


@pytest.fixture
def closing():
    with contextlib.ExitStack() as stack:
        yield lambda resource: stack.enter_context(contextlib.closing(resource))


class Stomp:
    """Frames over TLS, directly or in a WebSocket."""

    def __init__(self, server, is_websocket):
        plain = socket.create_connection(("127.0.0.1", port_of(server.broker["http" if is_websocket else "stomp"])))
        self.socket = ssl.create_default_context(cafile=server.ca).wrap_socket(plain, server_hostname="localhost")
        self.socket.settimeout(PATIENCE)
        self.input, self.is_websocket = self.socket.makefile("rb"), is_websocket
        if is_websocket:
            self.socket.sendall(
                b"GET /ws HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
                b"Sec-WebSocket-Protocol: v12.stomp\r\n\r\n"
            )
            assert b" 101 " in self.input.readline()
            while self.input.readline().strip():
                pass

    def call(self, command, body="", **headers):
        """Returns the command of the next frame, or the header `message` of an ERROR."""
        head = "".join(f"{name}:{value}\n" for name, value in headers.items())
        frame = f"{command}\n{head}\n{body}\0".encode()
        if self.is_websocket:  # with a mask of zeros
            size = bytes([0x80 | len(frame)]) if len(frame) < 126 else b"\xfe" + len(frame).to_bytes(2, "big")
            frame = b"\x81" + size + bytes(4) + frame
        self.socket.sendall(frame)
        command, *lines = self.next().strip().split("\n")
        return next(line[8:] for line in lines if line.startswith("message:")) if command == "ERROR" else command

    def next(self):
        if self.is_websocket:
            size = self.input.read(2)[1]
            return self.input.read(size if size < 126 else int.from_bytes(self.input.read(2), "big")).decode()
        frame = b""
        while (byte := self.input.read(1)) not in (b"", b"\0"):
            frame += byte
        return frame.decode()

    def log_in(self, login, namespace="default"):
        headers = {"login": login[0], "passcode": login[1]} if login else {}
        return self.call("CONNECT", host=f"vhost:{namespace}", **headers, **{"accept-version": "1.2"})

    def close(self):
        self.input.close()
        self.socket.close()


@pytest.fixture(params=["tcp", "websocket"])
def new_stomp(request, server, closing):
    return lambda: closing(Stomp(server, request.param == "websocket"))


@pytest.fixture
def stomp(server, new_stomp):
    def call(namespace, user, command, queue):
        """Makes one call on a connection of its own."""
        client = new_stomp()
        assert client.log_in(server.login(user), namespace) == "CONNECTED"
        options = {"receipt": "1"} if command == "SEND" else {"id": "1"}
        return client.call(command, destination=f"/queue/{queue}", **options)

    return call


@pytest.mark.parametrize("login", BAD_LOGINS, ids=str)
def test_stomp_refuses_a_bad_login(new_stomp, login):
    assert new_stomp().log_in(login) == "Bad CONNECT"


@pytest.mark.parametrize(("namespace", "user"), DENIED)
def test_stomp_needs_a_grant_in_the_namespace(server, stomp, namespace, user):
    owner, queue, missing = dict(GRANTED)[namespace], unique(), unique()
    assert stomp(namespace, owner, "SEND", queue) == "RECEIPT"
    for command in ("SEND", "SUBSCRIBE"):
        assert [stomp(namespace, user, command, name) for name in (queue, missing)] == ["access_refused"] * 2
    assert [server.has_topic(f"{namespace}/{name}") for name in (queue, missing)] == [True, False]
    assert stomp(namespace, owner, "SUBSCRIBE", queue) == "MESSAGE"


def test_stomp_needs_manage_only_to_create_a_queue(stomp):
    queue = unique()
    assert [stomp("default", "worker", command, queue) for command in ("SEND", "SUBSCRIBE")] == ["access_refused"] * 2
    assert stomp("default", "owner", "SEND", queue) == "RECEIPT"
    assert [stomp("default", "worker", command, queue) for command in ("SEND", "SUBSCRIBE")] == ["RECEIPT", "MESSAGE"]


@pytest.mark.parametrize("credential", ["password", "token"])
def test_stomp_takes_only_the_user_id_that_the_credential_proves(server, new_stomp, credential):
    def send(user_id):
        client = new_stomp()
        assert client.log_in(login) == "CONNECTED"
        return client.call("SEND", destination=f"/topic/{unique()}", receipt="1", **{"user-id": user_id})

    if credential == "password":
        login, own, other = server.login("owner"), "default/owner", "default/worker"
    else:
        login = "default/owner", (server.secrets / "token").read_text().strip()
        own, other = "system:serviceaccount:default:application", login[0]
    assert [send(own), send(other)] == ["RECEIPT", "precondition_failed"]


@pytest.fixture
def amqp(server, closing):
    def connect(login, namespace="default", **options):
        tls = SSLDomain(SSLDomain.MODE_CLIENT)
        tls.set_trusted_ca_db(server.ca)
        tls.set_peer_authentication(SSLDomain.VERIFY_PEER)  # Proton would look for the virtual host in the certificate
        if login:
            options |= {"user": login[0], "password": login[1], "allowed_mechs": "PLAIN"}
        url, host = f"amqps://{server.broker['amqp']}", f"vhost:{namespace}"
        return closing(BlockingConnection(url, PATIENCE, ssl_domain=tls, virtual_host=host, sni="localhost", **options))

    return connect


def assert_no_link(connection, queue):
    for attach in (
        lambda: connection.create_sender(queue, name=unique()),
        lambda: connection.create_receiver(queue, name=unique()),
        lambda: connection.create_receiver(queue, name=unique(), options=Copy()),
    ):
        with pytest.raises(LinkDetached) as refused:
            attach()
        assert refused.value.condition == UNAUTHORIZED


def assert_browses_and_consumes(connection, queue, bodies):
    for options in (Copy(), None):
        receiver = connection.create_receiver(queue, name=unique(), options=options)
        assert [receiver.receive().body for _ in bodies] == bodies


@pytest.mark.parametrize("login", BAD_LOGINS, ids=str)
def test_amqp_refuses_a_bad_login(amqp, login):
    with pytest.raises(ConnectionException, match=UNAUTHORIZED):
        amqp(login)


def test_amqp_answers_a_client_without_sasl_with_the_header_of_sasl(server):
    with socket.create_connection(("127.0.0.1", port_of(server.broker["amqp"])), PATIENCE) as plain:
        secured = ssl.create_default_context(cafile=server.ca).wrap_socket(plain, server_hostname="localhost")
    with secured, secured.makefile("rb") as answer:
        secured.sendall(b"AMQP\0\1\0\0")
        assert answer.read() == b"AMQP\3\1\0\0"


@pytest.mark.parametrize(("namespace", "user"), DENIED)
def test_amqp_needs_a_grant_in_the_namespace(server, amqp, namespace, user):
    owner, queue, missing = (amqp(server.login(dict(GRANTED)[namespace]), namespace), unique(), unique())
    sender = owner.create_sender(queue)
    sender.send(Message("first"))
    denied = amqp(server.login(user), namespace)
    relay = denied.create_sender(None)
    for name in (queue, missing):
        assert_no_link(denied, name)
        sent = relay.send(Message("denied", address=name), error_states=[])
        assert (sent.remote_state, sent.remote.condition.name) == (Delivery.REJECTED, UNAUTHORIZED)
    assert [server.has_topic(f"{namespace}/{name}") for name in (queue, missing)] == [True, False]
    sender.send(Message("last"))
    assert_browses_and_consumes(owner, queue, ["first", "last"])


def test_amqp_needs_manage_only_to_create_a_queue(server, amqp):
    worker, queue = amqp(server.login("worker")), unique()
    assert_no_link(worker, queue)
    amqp(server.login("owner")).create_sender(queue)
    worker.create_sender(queue).send(Message("job"))
    assert_browses_and_consumes(worker, queue, ["job"])


@pytest.fixture
def inbox(server, closing):
    """The address of an open inbox, and a function that waits for its first reply."""
    tls = pika.SSLOptions(ssl.create_default_context(cafile=server.ca), "localhost")
    login, port = pika.PlainCredentials(*server.login("owner")), port_of(server.broker["amqp"])
    parameters = pika.ConnectionParameters("127.0.0.1", port, "/", login, ssl_options=tls)
    connection = closing(pika.BlockingConnection(parameters))
    channel, replies = connection.channel(), []
    queue = channel.queue_declare("", exclusive=True).method.queue
    channel.confirm_delivery()
    channel.basic_consume("amq.rabbitmq.reply-to", lambda *delivery: replies.append(delivery[-1]), auto_ack=True)
    channel.basic_publish("", queue, b"request", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))

    def first_reply():
        until(lambda: connection.process_data_events() or replies)
        return replies[0]

    return channel.basic_get(queue, auto_ack=True)[1].reply_to, first_reply


def test_stomp_replies_without_a_grant_but_not_in_a_transaction_with_a_denied_message(server, new_stomp, inbox):
    def reply(body):
        client = new_stomp()
        assert client.log_in(server.login("stranger")) == "CONNECTED"
        assert client.call("BEGIN", **within) == "RECEIPT"
        assert client.call("SEND", body, destination=f"/reply-queue/{address}", **within) == "RECEIPT"
        return client

    (address, first_reply), within = inbox, {"transaction": "t", "receipt": "1"}
    assert reply("dropped").call("SEND", destination=f"/queue/{unique()}", **within) == "access_refused"
    assert reply("committed").call("COMMIT", **within) == "RECEIPT"
    assert first_reply() == b"committed"


class Coordinator(LinkOption):
    def apply(self, link):
        link.target.type = Terminus.COORDINATOR


def test_amqp_replies_without_a_grant_but_not_in_a_transaction_with_a_denied_message(server, amqp, inbox):
    def commit(body, *addresses):
        """Returns the conditions of the messages and of the commit."""
        transaction = bytes(control.send(Message(of(DECLARE))).remote.data[0])
        sent = [relay.link.send(Message(body, address=address)) for address in addresses]
        for delivery in sent:
            delivery.local.data = [transaction]
            delivery.update(TRANSACTIONAL)
        stranger.wait(lambda: all(delivery.remote_state for delivery in sent))
        sent.append(control.send(Message(of(DISCHARGE, transaction, False)), error_states=[]))
        return [delivery.remote.condition and delivery.remote.condition.name for delivery in sent]

    (address, first_reply), stranger = inbox, amqp(server.login("stranger"))
    control, relay = stranger.create_sender(None, name="control", options=Coordinator()), stranger.create_sender(None)
    assert commit("dropped", address, unique()) == [None, UNAUTHORIZED, "amqp:transaction:rollback"]
    assert commit("committed", address) == [None, None]
    assert first_reply() == b"committed"


@pytest.fixture
def zmtp(server):
    def create(kind, login):
        sockets.append(context.socket(kind))
        if login:
            sockets[-1].plain_username, sockets[-1].plain_password = (part.encode() for part in login)
        return sockets[-1]

    context, sockets = zmq.Context(), []
    context.setsockopt(zmq.RCVTIMEO, PATIENCE * 1000)
    yield create
    context.destroy(linger=0)


def zmtp_answer(port, login, kind):
    """Returns the command that ends the handshake. libzmq does not tell the text of an ERROR."""

    def short(data):
        return bytes([len(data)]) + data

    def command(answers):
        is_long = answers.read(1)[0] & 2
        return answers.read(int.from_bytes(answers.read(8 if is_long else 1), "big"))

    hello = short(b"HELLO") + b"".join(short(part.encode()) for part in login)
    initiate = short(b"INITIATE") + short(b"Socket-Type") + len(kind).to_bytes(4, "big") + kind
    with socket.create_connection(("127.0.0.1", port), PATIENCE) as peer, peer.makefile("rb") as answers:
        peer.sendall(b"\xff" + bytes(8) + b"\x7f\3\1" + b"PLAIN".ljust(52, b"\0") + b"\4" + short(hello))
        answers.read(64)
        if (answer := command(answers)) != short(b"WELCOME"):
            return answer
        peer.sendall(b"\4" + short(initiate))
        return command(answers)


def test_zmtp_refuses_a_socket_without_a_login(server, zmtp):
    peer = zmtp(zmq.PUSH, None)
    with peer.get_monitor_socket(zmq.EVENT_HANDSHAKE_FAILED_AUTH | zmq.EVENT_HANDSHAKE_SUCCEEDED) as monitor:
        peer.connect(f"tcp://127.0.0.1:{server.zmtp['default']}")
        event = recv_monitor_message(monitor)
        peer.disable_monitor()
    assert (event["event"], event["value"]) == (zmq.EVENT_HANDSHAKE_FAILED_AUTH, 400)


@pytest.mark.parametrize("login", BAD_LOGINS[1:], ids=str)
def test_zmtp_refuses_a_wrong_password(server, login):
    """With PLAIN, libzmq 4.3.5 expects the misspelt `^RROR`, and reports a correct ERROR as a protocol error."""
    assert zmtp_answer(server.zmtp["default"], login, b"PUSH") == b"\5ERROR\x03400"


@pytest.mark.parametrize(("namespace", "owner"), GRANTED)
def test_zmtp_needs_a_grant_in_the_namespace_of_its_topic(server, zmtp, namespace, owner):
    def assert_refused():
        for user in (user for where, user in DENIED if where == namespace):
            for kind in (b"PUB", b"SUB", b"PUSH", b"PULL", b"REQ", b"DEALER", b"REP"):
                answer = zmtp_answer(server.zmtp[namespace], server.login(user), kind)
                assert answer.startswith(b"\5ERROR") and user.encode() in answer, (kind, answer)

    assert_refused()
    assert not server.has_topic(f"{namespace}/work")
    push, pull = (zmtp(zmq.PUSH, server.login(owner)), zmtp(zmq.PULL, server.login(owner)))
    for peer in (push, pull):
        peer.connect(f"tcp://127.0.0.1:{server.zmtp[namespace]}")
    push.send(b"job")
    assert pull.recv() == b"job"
    assert server.has_topic(f"{namespace}/work")
    assert_refused()


def test_zmtp_audits_no_denial_for_a_user_without_manage(server):
    port = server.zmtp["audited"]
    assert zmtp_answer(port, server.login("owner"), b"PULL").startswith(b"\5READY")  # creates topic and subscription
    for kind in (b"PUB", b"PUSH", b"PULL", b"REQ", b"DEALER", b"REP"):
        assert zmtp_answer(port, server.login("worker"), kind).startswith(b"\5READY"), kind

    def denials():
        return [(it["principal"], it["action"]) for it in server.denials() if it["listener"] == "zmtp-audited"]

    # The log is written in order, so the line of this refusal follows all lines of the sockets above.
    assert zmtp_answer(port, server.login("stranger"), b"PUSH").startswith(b"\5ERROR")
    until(lambda: ("user:default/stranger", "Publish") in denials())
    assert [denial for denial in denials() if denial[0] != "user:default/stranger"] == []


def test_the_flag_for_zmtp_is_refused_because_it_has_no_tls(tmp_path):
    command = [WEIR, "serve", "--secure", "--zmtp=work=0", "--listen=127.0.0.1:0", "--data", tmp_path / "data"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert ended.returncode != 0
    assert "allowPlaintextCredentials" in ended.stderr


@pytest.mark.parametrize("user", ["owner", "worker"])
def test_a_client_id_is_in_use_also_without_manage(server: Server, amqp: Callable, user: str) -> None:
    def connect(client_id: str) -> None:
        container = Container()
        container.container_id = client_id
        sole = [symbol("sole-connection-for-container")]
        amqp(server.login(user), container=container, desired_capabilities=sole).create_sender(None)

    taken = unique()
    connect(taken)
    connect(unique())
    with pytest.raises(ConnectionException, match="another connection has the client id"):
        connect(taken)
