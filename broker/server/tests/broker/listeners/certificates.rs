//! Certificates and CAs that are renewed, invalid, expired or no longer trusted.

use super::*;

/// Issues a certificate that is valid for the hour before `end_ms`.
fn ending(by: &Identity, leaf: &weir_tls::Leaf, end_ms: u64) -> Identity {
    by.issue(&weir_tls::Leaf { lifetime: Duration::ZERO, ..leaf.clone() }, end_ms).unwrap()
}

fn own_leaf() -> weir_tls::Leaf {
    Role::Broker("weir-0".into()).leaf(TRUST_DOMAIN, DAY)
}

#[tokio::test(flavor = "multi_thread")]
async fn renewed_certificates_are_shown_to_new_connections_and_open_ones_continue() {
    let s = start(settings()).await;
    let operator = s.files.member(&Role::Operator);
    let admin = async || Raw::open(s.running.admin, internal(&operator)).await.unwrap();
    let (earlier, channel) = ([client(&s).await.unwrap(), admin().await], s.channel().await);
    create_topic(s.operator().await).await;
    eventually("the topic is led", async || publish(&channel, 1).await.is_ok()).await;
    let serving = ending(&s.files.serving_ca, &leaf("renewed"), now_ms() + 1_800_000);
    let own = s.files.internal_ca.issue(&own_leaf(), now_ms()).unwrap();
    s.files.install("serving", &serving);
    s.files.install("weir-0", &own);
    eventually("both are shown", async || {
        publish(&channel, 500_000).await.unwrap();
        [client(&s).await.unwrap().shown, admin().await.shown] == [&serving, &own].map(fingerprint)
    })
    .await;
    s.change(|_| ()).await;
    for mut connection in earlier {
        connection.assert_untouched().await;
    }
    for (name, identity) in [("grpc", &serving), ("internal", &own)] {
        let Certificate { not_before_ms, not_after_ms, .. } = identity.certificate().unwrap();
        for (end, ms) in [("before", not_before_ms), ("after", not_after_ms)] {
            let series = format!("weir_tls_not_{end}_seconds{{listener=\"{name}\"}}");
            assert_eq!(s.metric(&series).await, (ms / 1_000) as f64);
        }
        let resource = format!("certificate {}", fingerprint(identity));
        assert_eq!(s.audit().iter().filter(|line| line["resource"] == resource).count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_files_are_reported_and_the_earlier_ones_stay_in_use() {
    let s = start(settings()).await;
    let Files { serving_ca, internal_ca, .. } = &s.files;
    let reports = async |text: &str| {
        eventually(text, async || s.running.report().reload_error.contains(text)).await;
    };
    let good = serving_ca.issue(&leaf("good"), now_ms()).unwrap();
    let shown = client(&s).await.unwrap().shown;
    let nameless = weir_tls::Leaf { hosts: vec!["elsewhere".into()], ..leaf("a") };
    let other_broker = s.files.member(&Role::Broker("weir-1".into())).identity;
    // A reload may see the chain of one case with the key of its neighbour, so these must not fit.
    let garbage = Identity { chain: "garbage".into(), key: serving_ca.key.clone() };
    for (name, identity, text) in [
        ("serving", garbage, "no valid certificate"),
        ("serving", Identity { key: String::new(), ..good.clone() }, "no valid private key"),
        ("serving", Identity { key: serving_ca.key.clone(), ..good.clone() }, "another certif"),
        ("serving", ending(serving_ca, &leaf("a"), now_ms() - 1_000), "has expired"),
        ("serving", serving_ca.issue(&nameless, now_ms()).unwrap(), "lacks the name 127.0.0.1"),
        ("weir-0", serving_ca.issue(&own_leaf(), now_ms()).unwrap(), "not issued by a CA"),
        ("weir-0", other_broker, "internal.certificate: its only URI"),
    ] {
        s.files.install(name, &identity);
        reports(text).await;
        assert_eq!(client(&s).await.unwrap().shown, shown);
    }
    s.files.write("broker.yaml", "listenrs: []");
    s.files.install("serving", &good);
    reports("unknown field `listenrs`").await;
    assert_eq!(client(&s).await.unwrap().shown, shown, "no part of a version is used alone");
    assert!(s.metric("weir_tls_reload_failures_total").await >= 8.0);
    assert!(s.audit().iter().any(|line| line["kind"] == "cert" && line["decision"] == "deny"));
    s.files.install("weir-0", &internal_ca.issue(&own_leaf(), now_ms()).unwrap());
    s.change(|_| ()).await;
    assert_eq!(s.running.report().reload_error, "");
    assert_eq!(client(&s).await.unwrap().shown, fingerprint(&good));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_expired_or_missing_certificates_names_them_and_waits_for_new_ones() {
    let (files, probes) = (Files::new(&settings()), free_address());
    let mut config = files.config("weir-0", &[]);
    config.metrics_listen = probes;
    files.install("weir-0", &ending(&files.internal_ca, &own_leaf(), now_ms() - 1_000));
    std::fs::remove_file(files.folder.path().join("serving.key")).unwrap();
    let starting = tokio::spawn(crate::node::begin(config));
    eventually("it listens", async || TcpStream::connect(probes).await.is_ok()).await;
    let says =
        async |text| eventually(text, async || get(probes, "/readyz").await.contains(text)).await;
    says("internal.certificate: the certificate 'CN=broker/weir-0' has expired").await;
    assert!(get(probes, "/readyz").await.starts_with("HTTP/1.0 503"));
    assert!(get(probes, "/livez").await.starts_with("HTTP/1.0 200"));
    files.install("weir-0", &files.internal_ca.issue(&own_leaf(), now_ms()).unwrap());
    says("listener grpc: certificate: cannot read").await;
    files.install("serving", &files.serving_ca.issue(&leaf("new"), now_ms()).unwrap());
    says("\r\nready\n").await;
    let running = starting.await.unwrap().unwrap();
    assert_eq!(metadata(files.channel(running.client, None)).await.brokers.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_expires_in_use_blocks_no_change_and_closes_no_internal_connection() {
    let s = start(settings()).await;
    let mut member = s.files.member(&Role::Operator);
    let mut lifetime_ms = 1_000;
    // repeated with a longer life if the machine is too slow for this one
    let mut open = loop {
        lifetime_ms *= 2;
        let end_ms = now_ms() + lifetime_ms;
        member.identity = ending(&s.files.internal_ca, &own_leaf(), end_ms);
        s.files.install("weir-0", &member.identity);
        let open = Raw::open(s.running.peer, internal(&member)).await;
        eventually("it has expired", async || now_ms() / 1_000 > end_ms / 1_000).await;
        let in_use = s.running.report().internal_certificate.unwrap().fingerprint;
        if let (Ok(open), true) = (open, in_use == fingerprint(&member.identity)) {
            break open;
        }
    };
    s.change(|settings| settings.audit_sessions = true).await;
    assert!(Raw::open(s.running.peer, internal(&member)).await.is_err());
    open.assert_untouched().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_of_a_removed_internal_ca_are_closed_and_the_others_stay() {
    let s = start(settings()).await;
    let (old, new) = (&s.files.internal_ca, Identity::authority("new", now_ms(), DAY).unwrap());
    let bundle = old.chain.clone() + &new.chain;
    let connect = async |by: &Identity| {
        let identity = by.issue(&own_leaf(), now_ms()).unwrap();
        let member =
            MemberIdentity { trust_domain: TRUST_DOMAIN.into(), bundle: bundle.clone(), identity };
        Raw::open(s.running.peer, internal(&member)).await
    };
    let mut by_old = connect(old).await.unwrap();
    s.files.write("bundle.crt", &bundle);
    s.files.install("weir-0", &new.issue(&own_leaf(), now_ms()).unwrap());
    s.change(|_| ()).await;
    let mut by_new = connect(&new).await.unwrap();
    by_old.assert_untouched().await;
    let (report, both) = (s.running.report(), [old, &new].map(fingerprint));
    assert_eq!(report.internal_bundle, both);
    assert_eq!(report.internal_connections, both.map(|ca| (ca, 1)).into());
    s.files.write("bundle.crt", &new.chain);
    by_old.assert_dismissed().await;
    by_new.assert_untouched().await;
    assert!(connect(old).await.is_err());
}

fn client_issuer(s: &Secured) -> rcgen::Issuer<'static, rcgen::KeyPair> {
    let ca = &s.files.client_ca;
    rcgen::Issuer::from_ca_cert_pem(&ca.chain, rcgen::KeyPair::from_pem(&ca.key).unwrap()).unwrap()
}

/// Connects with a new client certificate that has this serial number.
async fn connect_as(s: &Secured, serial: u64) -> io::Result<Raw> {
    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate());
    params.serial_number = Some(serial.into());
    let chain = params.signed_by(key.as_ref().unwrap(), &client_issuer(s)).unwrap().pem();
    let identity = Identity { chain, key: key.unwrap().serialize_pem() };
    Raw::open(s.running.client, Some(s.files.tls(Some(&identity)))).await
}

/// Returns a list that revokes the client certificates with the serial numbers 1 to `last`.
fn revoking(s: &Secured, last: u64) -> String {
    let revoked = |serial: u64| rcgen::RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: rcgen::date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let list = rcgen::CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(2120, 1, 1),
        crl_number: last.into(),
        issuing_distribution_point: None,
        revoked_certs: (1..=last).map(revoked).collect(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    list.signed_by(&client_issuer(s)).unwrap().pem().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_of_a_revoked_certificate_is_closed_and_the_others_stay() {
    let s = start(settings()).await;
    let stolen = connect_as(&s, 1).await.unwrap();
    let mut other = connect_as(&s, 2).await.unwrap();
    s.files.write("clients.crt", &(revoking(&s, 1) + &s.files.client_ca.chain));
    stolen.assert_dismissed().await;
    other.assert_untouched().await;
    assert!(connect_as(&s, 1).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_list_is_used_although_other_files_are_invalid_and_a_new_ca_is_not() {
    let s = start(settings()).await;
    let mut other = connect_as(&s, 9).await.unwrap();
    let new_ca = Identity::authority("new", now_ms(), DAY).unwrap();
    let cas = s.files.client_ca.chain.clone() + &new_ca.chain;
    for (serial, file, cause) in [(1, "serving.key", "private key"), (2, "broker.yaml", "invalid")]
    {
        let stolen = connect_as(&s, serial).await.unwrap();
        s.files.write(file, "garbage");
        eventually(cause, async || s.running.report().reload_error.contains(cause)).await;
        s.files.write("clients.crt", &(cas.clone() + &revoking(&s, serial)));
        stolen.assert_dismissed().await;
        assert!(connect_as(&s, serial).await.is_err());
        eventually(cause, async || s.running.report().reload_error.contains(cause)).await;
    }
    other.assert_untouched().await;
    let stranger = new_ca.issue(&leaf("stranger"), now_ms()).unwrap();
    assert!(Raw::open(s.running.client, Some(s.files.tls(Some(&stranger)))).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_begin_with_a_byte_order_mark_are_read() {
    let s = start(settings()).await;
    let marked = Settings { revision: "marked".into(), ..settings() };
    let text = serde_yaml_ng::to_string(&marked).unwrap();
    s.files.write("broker.yaml", &format!("\u{feff}{text}"));
    eventually("they are in use", async || s.running.report().revision == "marked").await;
}
