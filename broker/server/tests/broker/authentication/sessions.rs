//! Renewal, expiry and revocation of sessions with open streams.

use super::*;
use crate::node;
use futures::channel::mpsc::{self, UnboundedSender};
use std::time::{Duration, Instant};
use v1::revocation::Of;

/// Creates the topic `shop/t` with the exclusive subscription `shop/s`.
async fn declare(broker: &Secured) {
    node::make_topic(broker.operator().await, "shop/t", 1).await;
    let spec = v1::SubscriptionSpec { topic: "shop/t".into(), ..Default::default() };
    node::subscribe(broker.operator().await, "shop/s", spec).await;
}

async fn publish(caller: &Caller, bytes: usize) -> u64 {
    let messages = vec![v1::Message { value: Some(vec![0; bytes].into()), ..Default::default() }];
    let request = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
    let mut publisher = v1::publisher_client::PublisherClient::new(caller.clone());
    publisher.publish(request).await.unwrap().into_inner().base_offset
}

/// Attaches a consumer as soon as the subscription has no other.
async fn attach(
    caller: impl Fn() -> Caller,
    name: &str,
) -> (Open<v1::PullResponse>, UnboundedSender<v1::PullRequest>) {
    let (subscription, consumer, partition) = ("s".into(), name.into(), Some(0));
    let open =
        v1::PullOpen { subscription, consumer, partition, messages: true, ..Default::default() };
    let first = v1::PullRequest { open: Some(open), credit_messages: 100, ..Default::default() };
    eventually("the consumer attaches", async || {
        let (requests, stream) = mpsc::unbounded();
        requests.unbounded_send(first.clone()).unwrap();
        let mut subscriber = v1::subscriber_client::SubscriberClient::new(caller());
        subscriber.streaming_pull(stream).await.map(|r| (Open::of(r), requests))
    })
    .await
}

/// Offset and delivery attempt of the first message in the next response that has one.
async fn delivered(pull: &mut Open<v1::PullResponse>) -> (u64, u32) {
    loop {
        if let Some(message) = pull.next().await.unwrap().messages.first() {
            return (message.offset, message.delivery_attempt);
        }
    }
}

/// `WEIR_RENEWAL_SECONDS` prolongs the time with renewals.
#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_stream_outlives_its_tokens_and_ends_once_it_is_not_renewed() {
    let (broker, channel) = start(&[Mechanism::ServiceAccount]).await;
    let tokens = Tokens::kubernetes(&broker).await;
    declare(&broker).await;
    let renewals = broker.channel().await;
    let other = bearer(&renewals, &tokens.account("shop", "other"));
    drop(attach(|| other.clone(), "waits-for-the-leader").await);
    // with the leeway, each is accepted for three to four seconds
    let short = |channel| bearer(channel, &tokens.account_for("shop", "a", -6));
    let first = short(&channel);
    let (mut pull, requests) = attach(|| first.clone(), "first").await;
    assert_eq!(pull.renew(&other).await, Err("OTHER_PRINCIPAL".into()));
    let seconds = setting("WEIR_RENEWAL_SECONDS", 0);
    let (begun, mut renewed_after_expiry) = (Instant::now(), 0);
    while renewed_after_expiry < 8 || begun.elapsed().as_secs() < seconds {
        assert_eq!(pull.renew(&short(&renewals)).await, Ok(true));
        let offset = publish(&other, 1).await;
        assert_eq!(delivered(&mut pull).await, (offset, 1));
        let acks = vec![v1::OffsetRange { start: offset, end: offset + 1 }];
        let ack = v1::PullRequest { acks, credit_messages: 1, ..Default::default() };
        requests.unbounded_send(ack).unwrap();
        renewed_after_expiry += u32::from(outcome(&first).await == "UNAUTHENTICATED");
        assert!(renewed_after_expiry > 0 || begun.elapsed() < PATIENCE, "the first token expires");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let unacknowledged = publish(&other, 1).await;
    assert_eq!(pull.end().await, "EXPIRED");
    let (mut pull, _requests) = attach(|| other.clone(), "second").await;
    assert_eq!(delivered(&mut pull).await.0, unacknowledged);
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consumer_of_a_deleted_account_is_detached_although_it_does_not_read() {
    let (broker, channel) = start(&[Mechanism::ServiceAccount]).await;
    let tokens = Tokens::kubernetes(&broker).await;
    declare(&broker).await;
    let deleted = bearer(&channel, &tokens.account("shop", "a"));
    let (pull, _requests) = attach(|| deleted.clone(), "first").await;
    for _ in 0..5 {
        publish(&deleted, 900_000).await; // more than the window of the stream
    }
    assert_eq!(report(&broker).await.service_accounts, [("shop-a".into(), "shop/a".into())].into());
    let begun = Instant::now();
    revoke(&broker, Of::ServiceAccountUid("shop-a".into())).await;
    assert_eq!(outcome(&deleted).await, "REVOKED");
    let token = tokens.signer.sign(&tokens.claims(600).service_account("shop", "a", "new"));
    let recreated = bearer(&broker.channel().await, &token);
    let (mut successor, _requests) = attach(|| recreated.clone(), "second").await;
    println!("detached after {:?}", begun.elapsed());
    assert_eq!(delivered(&mut successor).await.0, 0);
    assert_eq!(pull.renew(&recreated).await, Ok(false));
    assert_eq!(pull.end().await, "REVOKED");
    let ended = broker.audit().into_iter().find(|line| line["action"] == "continue").unwrap();
    assert_eq!(ended["principal"], "system:serviceaccount:shop:a");
    assert_eq!(ended["method"], "serviceAccount");

    revoke(&broker, Of::Principal("system:serviceaccount:shop:a".into())).await;
    assert_eq!(successor.end().await, "REVOKED");
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_token_lasts_while_its_issuer_has_an_outage() {
    let (broker, channel) = start(&[Mechanism::ServiceAccount]).await;
    let mut tokens = Tokens::new("kubernetes", v1::IssuerKind::Kubernetes);
    (tokens.issuer.seen_ms, tokens.issuer.outage_grace_ms) = (now_ms() - 301_000, 600_000);
    tokens.apply(&broker).await;
    let [too_old, expired, expiring] =
        [-601, -60, -8].map(|seconds| bearer(&channel, &tokens.account_for("shop", "a", seconds)));
    assert_eq!(outcome(&too_old).await, "UNAUTHENTICATED");
    assert_eq!(outcome(&expired).await, "system:serviceaccount:shop:a");
    let open = inbox(&expiring).await;
    let grace = r#"weir_authentication_total{method="serviceAccount",result="grace"}"#;
    eventually("the open session needs the grace", async || broker.metric(grace).await == 2.0)
        .await;
    assert!(is_audited(&broker, "grace"));
    assert_eq!(open.renew(&expiring).await, Ok(true));
    tokens.issuer.seen_ms = now_ms();
    tokens.apply(&broker).await;
    assert_eq!(open.end().await, "EXPIRED");
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_if_it_loses_a_group_or_its_issuer() {
    let (broker, channel) = start(&[Mechanism::Oidc]).await;
    let corp = Tokens::new("corp", v1::IssuerKind::Oidc);
    corp.apply(&broker).await;
    let ann = |of: &[&str]| bearer(&channel, &corp.signer.sign(&corp.claims(600).oidc("ann", of)));
    assert_eq!(who_am_i(&ann(&["sre"])).await.unwrap().groups, ["oidc:corp:sre"]);
    let (member, other) = (inbox(&ann(&["sre"])).await, inbox(&ann(&[])).await);
    assert_eq!(member.renew(&ann(&["dev", "sre"])).await, Ok(true));
    assert_eq!(member.renew(&ann(&["dev"])).await, Ok(false));
    assert_eq!(member.end().await, "EXPIRED");
    let request = v1::DeleteRequest { name: "corp".into(), ..Default::default() };
    SecurityClient::new(broker.operator().await).delete_issuer(request).await.unwrap();
    assert_eq!(other.end().await, "REVOKED");
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_session_of_a_certificate_ends_with_it_unless_a_new_one_renews_it() {
    let (broker, _) = start(&[Mechanism::Certificate]).await;
    let leaf = weir_tls::Leaf { lifetime: Duration::from_secs(4), ..secured::leaf("erp") };
    let short = broker.files.client_ca.issue(&leaf, now_ms()).unwrap();
    let long = broker.files.client("erp");
    let connect = async |identity| caller(&broker.channel_as(identity).await, "");
    let (first, second, new) = (connect(&short).await, connect(&short).await, connect(&long).await);
    let (renewed, forgotten) = (inbox(&first).await, inbox(&second).await);
    assert_eq!(renewed.renew(&new).await, Ok(true));
    assert_eq!(forgotten.end().await, "EXPIRED");
    assert_eq!(outcome(&first).await, "UNAUTHENTICATED");
    assert_eq!(renewed.renew(&new).await, Ok(true));
    broker.running.stop().await;
}
