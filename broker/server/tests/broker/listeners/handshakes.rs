//! Who completes a handshake.

use super::*;
use std::os::unix::fs::PermissionsExt as _;

#[tokio::test(flavor = "multi_thread")]
async fn plain_text_at_a_listener_that_requires_tls_is_closed_and_counted() {
    let s = start(settings()).await;
    drop(TcpStream::connect(s.running.client).await.unwrap()); // a probe is not a failure
    assert!(Raw::open(s.running.client, None).await.is_err());
    assert_eq!(metadata(s.channel().await).await.brokers.len(), 1);
    assert_eq!(s.metric(HANDSHAKE_FAILURES).await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn handshakes_that_wait_for_their_clients_keep_nobody_out() {
    let s = start(settings()).await;
    let (hello, mut stalled) = (client_hello(&s.files), Vec::new());
    for bytes in [0, 1, hello.len()].repeat(300) {
        stalled.push(send(s.running.client, &hello[..bytes]).await);
    }
    client(&s).await.unwrap();
    assert_eq!(s.metric(HANDSHAKE_FAILURES).await, 0.0, "all are still open");
}

fn client_hello(files: &Files) -> Vec<u8> {
    let (name, mut hello) = ("localhost".try_into().unwrap(), Vec::new());
    let mut client = rustls::ClientConnection::new(Arc::new(files.tls(None)), name).unwrap();
    client.write_tls(&mut hello).unwrap();
    hello
}

async fn send(to: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_and_unfinished_handshakes_end_and_take_little_memory() {
    weir_broker::files::raise();
    let files = Files::new(&settings());
    let config = files.config("weir-0", &[]);
    let mut program = std::process::Command::new(env!("CARGO_BIN_EXE_weir-broker"));
    program.env("WEIR_SETTINGS", config.settings.unwrap());
    let broker = Broker::start(program, &config.data).await;
    let metric = async |name: &str| -> f64 {
        let page = get(broker.at.metrics, "/metrics").await;
        page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
    };
    let before = metric("process_resident_memory_bytes").await;
    let (hello, mut stalled) = (client_hello(&files), Vec::new());
    for _ in 0..500 {
        stalled.push(send(broker.at.client, &hello[..1]).await);
        drop([send(broker.at.client, &hello).await, send(broker.at.client, &hello).await]);
    }
    let begun = Instant::now();
    let connects = async || Raw::open(broker.at.client, Some(files.tls(None))).await.is_ok();
    eventually("a client connects", connects).await;
    println!("a client connected after {:?}", begun.elapsed());
    let grown_mib = (metric("process_resident_memory_bytes").await - before) / 1_048_576.0;
    for mut stream in stalled {
        assert!(tokio::time::timeout(PATIENCE, stream.read_u8()).await.unwrap().is_err());
    }
    eventually("only the scrape is open", async || metric("weir_connections").await == 1.0).await;
    println!("all ended after {:?}, and took {grown_mib:.1} MiB", begun.elapsed());
    assert!(grown_mib <= 32.0);
    assert!(metric(HANDSHAKE_FAILURES).await >= 1_500.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_peer_and_admin_ports_refuse_all_but_the_members_of_this_cluster_in_the_handshake() {
    let s = start(settings()).await;
    let (files, role) = (&s.files, Role::Broker("weir-1".into()));
    let broker = files.member(&role);
    let issued = |by: &Identity, domain| {
        let identity = by.issue(&role.leaf(domain, DAY), now_ms()).unwrap();
        internal(&MemberIdentity { identity, ..broker.clone() })
    };
    // as the holder of a token, which it could send only after the handshake
    let mut without_certificate = files.tls(None);
    let verifier = broker.verifier(Admits::Brokers).unwrap();
    without_certificate.dangerous().set_certificate_verifier(verifier);
    let strangers = [
        issued(&files.serving_ca, TRUST_DOMAIN),
        issued(&files.client_ca, TRUST_DOMAIN),
        issued(&Identity::authority("internal", now_ms(), DAY).unwrap(), TRUST_DOMAIN),
        issued(&files.internal_ca, "other.weir"),
        Some(without_certificate),
    ];
    let mut admitted = Vec::new();
    for (name, port) in [("peer", s.running.peer), ("admin", s.running.admin)] {
        for stranger in &strangers {
            let error = Raw::open(port, stranger.clone()).await.err().unwrap().to_string();
            assert!(error.contains("alert"), "{error}");
        }
        assert!(Raw::open(port, None).await.is_err());
        let series = format!("weir_tls_handshake_failures_total{{listener=\"{name}\"}}");
        eventually("each is counted", async || s.metric(&series).await == 6.0).await;
        let mut lines = s.audit().into_iter().filter(|line| line["listener"] == name);
        assert!(lines.any(|line| line["kind"] == "peer" && line["decision"] == "deny"));
        admitted.push(Raw::open(port, internal(&broker)).await.unwrap());
    }
    assert!(Raw::open(s.running.peer, internal(&files.member(&Role::Operator))).await.is_err());
    let counts = s.running.report().internal_connections;
    assert_eq!(counts, [(fingerprint(&files.internal_ca), 2)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unix_socket_belongs_to_the_user_of_the_broker() {
    let settings = secured::settings(&[Mechanism::Certificate]);
    let beside_the_data =
        |c: &mut weir_broker::config::Config| c.client_socket = Some(c.data.with_file_name("s"));
    let s = Secured::start_with(settings, beside_the_data).await;
    let path = s.files.folder.path().join("s");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let address = format!("unix://{}", path.display());
    let mut client = v1::session_client::SessionClient::connect(address).await.unwrap();
    assert_eq!(client.who_am_i(v1::WhoAmIRequest {}).await.unwrap().get_ref().principal, "local");
}

/// The broker has the only thread of the test, so the client has left before it is accepted.
#[tokio::test]
async fn a_client_that_has_left_costs_no_signature() {
    let s = start(settings()).await;
    let mut stream = std::net::TcpStream::connect(s.running.client).unwrap();
    io::Write::write_all(&mut stream, &client_hello(&s.files)).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    stream.set_nonblocking(true).unwrap();
    assert!(TcpStream::from_std(stream).unwrap().read_u8().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_is_closed_after_1024_malformed_streams() {
    let s = start(settings()).await;
    let mut raw = client(&s).await.unwrap();
    let mut resets = 0;
    for stream in (1..4_000_u32).step_by(2) {
        // the only header is the method
        let headers = [&[0, 0, 1, 1, 4][..], &stream.to_be_bytes(), &[0x83]].concat();
        raw.stream.write_all(&headers).await.unwrap();
        loop {
            match raw.frame().await.unwrap().0 {
                RESET => break resets += 1,
                GOAWAY => return assert_eq!(resets, 1_024),
                _ => {}
            }
        }
    }
    panic!("the connection is open after {resets} resets");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_can_revoke_while_clients_hold_all_memory_for_requests() {
    let s = start(settings()).await;
    let memory = s.running.api().budget().client_calls.clone();
    let _held: Vec<_> = std::iter::from_fn(|| memory.try_take(1)).collect();
    let refused = publish(&s.channel().await, 1).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
    let of = Some(v1::revocation::Of::Principal("user:a/x".into()));
    let mut security = v1::security_client::SecurityClient::new(s.operator().await);
    security.revoke(v1::Revocation { of, until_ms: now_ms() + 60_000 }).await.unwrap();
}
