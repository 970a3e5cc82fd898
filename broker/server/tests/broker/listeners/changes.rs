//! Listeners that are added, changed and removed, and their addresses.

use super::*;
use tonic_types::StatusExt as _;
use weir_broker::Running;

/// A listener without TLS on a free port.
fn outer() -> Listener {
    let advertise = ["weir-0", "weir-1"].map(|name| (name.into(), format!("{name}.example:443")));
    let open = Settings::open().listeners.remove(0);
    Listener { name: "outer".into(), port: Some(0), advertise: advertise.into(), ..open }
}

fn second_listener(running: &Running) -> SocketAddr {
    ([127, 0, 0, 1], running.report().listeners[1].port as u16).into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_is_added_changed_and_removed_while_the_others_continue() {
    let s = start(settings()).await;
    let mut main = client(&s).await.unwrap();
    let mut in_use = settings();
    in_use.listeners.push(Listener { port: Some(s.running.admin.port()), ..outer() });
    s.files.declare(&in_use);
    eventually("it fails", async || s.running.report().reload_error.contains("is it in use?"))
        .await;
    assert_eq!(s.settings(), settings());
    s.change(|settings| settings.listeners.push(outer())).await;
    let at = second_listener(&s.running);
    let mut plain = Raw::open(at, None).await.unwrap();
    let optional =
        Listener { name: "outer".into(), tls: TlsMode::Optional, ..settings().listeners.remove(0) };
    s.change(|settings| settings.listeners[1] = Listener { port: Some(0), ..optional }).await;
    let mut encrypted = Raw::open(at, Some(s.files.tls(None))).await.unwrap();
    Raw::open(at, None).await.unwrap();
    plain.assert_untouched().await;
    s.change(|settings| settings.listeners[1].tls = TlsMode::Required).await;
    plain.assert_dismissed().await;
    encrypted.assert_untouched().await;
    s.change(|settings| settings.listeners.truncate(1)).await;
    encrypted.assert_dismissed().await;
    eventually("its port is closed", async || TcpStream::connect(at).await.is_err()).await;
    assert_eq!(s.metric("weir_tls_not_after_seconds{listener=\"outer\"}").await, 0.0);
    main.assert_untouched().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_at_level_2_reports_what_it_has_loaded_and_advertises_only_its_main_listener() {
    let s = Secured::start_with(settings(), |config| config.feature_level_max = 2).await;
    s.change(|settings| {
        settings.listeners[0].advertise.insert("weir-0".into(), "localhost:9".into());
        settings.listeners.push(outer());
    })
    .await;
    let mut security = v1::security_client::SecurityClient::new(s.operator().await);
    let report = security.get_security(v1::GetSecurityRequest {}).await.unwrap().into_inner();
    assert_eq!([report.broker, report.revision, report.internal_mode], ["weir-0", "+", "Required"]);
    let main = report.listeners[0].clone();
    assert_eq!((main.port as u16, &*main.tls_mode), (s.running.client.port(), "Required"));
    assert_eq!(main.authentication, ["anonymous", "certificate"]);
    assert_eq!(main.certificate.unwrap().fingerprint, client(&s).await.unwrap().shown);
    let channel = node::connect(second_listener(&s.running)).await;
    let address = async || metadata(channel.clone()).await.brokers.remove(0).client_address;
    eventually("the main address is updated", async || address().await == "localhost:9").await;
}

async fn two_brokers(files: &Files) -> [Running; 2] {
    let at = [free_address(), free_address()];
    let peers = format!("--peers=weir-0={},weir-1={}", at[0], at[1]);
    let start = async |number: usize| {
        let mut config = files.config(&format!("weir-{number}"), &[&peers]);
        config.peer_listen = at[number];
        let running = crate::node::begin(config).await.unwrap();
        running.ready().await;
        running
    };
    tokio::join!(start(0), start(1)).into()
}

#[tokio::test(flavor = "multi_thread")]
async fn running_brokers_change_to_mutual_tls_in_three_steps() {
    let files = Files::new(&Settings { internal: None, ..settings() });
    let brokers = two_brokers(&files).await;
    let step = async |mode: InternalMode, expected: &str| {
        let mut settings = settings();
        settings.internal.as_mut().unwrap().mode = mode;
        files.declare(&settings);
        let mode = format!("{mode:?}");
        let is_done = |r: v1::SecurityReport| {
            r.internal_mode == mode && r.internal_connections.keys().eq([expected])
        };
        eventually(&mode, async || brokers.iter().map(Running::report).all(is_done)).await;
    };
    step(InternalMode::Accepted, "").await;
    step(InternalMode::Preferred, &fingerprint(&files.internal_ca)).await;
    let plain = Raw::open(brokers[0].admin, None).await.unwrap();
    step(InternalMode::Required, &fingerprint(&files.internal_ca)).await;
    plain.assert_dismissed().await;
    assert!(Raw::open(brokers[0].admin, None).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_and_redirections_name_the_addresses_of_the_listener_that_was_called() {
    let mut settings = Settings::open();
    settings.listeners.push(outer());
    let files = Files::new(&settings);
    let brokers = two_brokers(&files).await;
    create_topic(node::connect(brokers[0].admin).await).await;
    let known = metadata(node::connect(brokers[0].client).await).await;
    let leader = usize::from(known.topics[0].partitions[0].replicas[0] == brokers[1].broker.0);
    let other = &brokers[1 - leader];
    for (at, expected) in [
        (second_listener(other), format!("weir-{leader}.example:443")),
        (other.client, brokers[leader].client.to_string()),
    ] {
        let channel = node::connect(at).await;
        eventually(&expected, async || {
            let fetch =
                v1::FetchRequest { topic: "t".into(), partition: Some(0), ..Default::default() };
            let status =
                v1::log_client::LogClient::new(channel.clone()).fetch(fetch).await.unwrap_err();
            status.get_details_error_info().unwrap().metadata.get("leader") == Some(&expected)
                && status.message().ends_with(&expected)
        })
        .await;
        let listed = metadata(channel.clone()).await.brokers;
        assert!(listed.iter().any(|broker| broker.client_address == expected));
        let batch =
            weir_records::encode(&[Default::default()], weir_records::Compression::None, None)
                .unwrap();
        let batch = requests::batch(0, "t", batch);
        let mut publisher = v1::publisher_client::PublisherClient::new(channel);
        let mut acks = publisher.publish_stream(tokio_stream::once(batch)).await.unwrap();
        let outcome = acks.get_mut().message().await.unwrap().unwrap().outcome;
        assert!(
            matches!(outcome, Some(v1::publish_ack::Outcome::Error(e)) if e.leader == expected)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_listener_for_metrics_only_readers_get_them_and_probes_stay_open() {
    let s = start(secured::settings(&[Mechanism::ServiceAccount])).await;
    let tokens = secured::tokens::Tokens::kubernetes(&s).await;
    assert!(get(s.running.metrics, "/metrics").await.contains("weir_connections"));
    s.change(|settings| {
        let (name, first) = ("metrics".into(), settings.listeners[0].clone());
        settings.listeners.push(Listener { name, port: Some(0), ..first });
        let reader = weir_security::Subject::Namespace("monitoring".into());
        settings.authorization.metrics_readers.push(reader);
    })
    .await;
    let port = s.running.report().listeners[1].port as u16;
    let scrape = async |token: &str| {
        let (mut tls, mut page) = (s.files.tls(None), Vec::new());
        tls.alpn_protocols.push(b"http/1.1".into());
        let tcp = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let stream = TlsConnector::from(Arc::new(tls)).connect(s.running.client.ip().into(), tcp);
        let mut stream = stream.await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
        let request = format!("GET /metrics HTTP/1.1\r\nauthorization: Bearer {token}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let _ = stream.read_to_end(&mut page).await;
        String::from_utf8(page).unwrap()
    };
    let reader = tokens.account("monitoring", "prometheus");
    eventually("a reader is served", async || scrape(&reader).await.contains("weir_connections"))
        .await;
    for (page, status) in [
        (scrape(&tokens.account("shop", "a")).await, "403"),
        (scrape("garbage").await, "401"),
        (get(s.running.metrics, "/metrics").await, "401"),
        (get(s.running.metrics, "/livez").await, "200"),
    ] {
        assert!(page[9..].starts_with(status) && !page.contains("weir_"), "{page}");
    }
}
