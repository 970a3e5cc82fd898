//! Identity, quotas and lifetime of the calls that one broker forwards to another.

use crate::node::available;
use crate::secured::{self, DAY, now_ms};
use crate::small_clients::{Stubs, reason, request, shared};
use crate::trio::{NAMES, Trio};
use prost::Message as _;
use std::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};
use weir_broker::Running;
use weir_harness::eventually;
use weir_proto::v1::{self, publish_ack::Outcome, security_client::SecurityClient};
use weir_rpc::shared_stream::{PATH, SharedCall};
use weir_settings_file::{Mechanism, Quota};
use weir_tls::Identity;
use weir_tls::internal::Role;

const X: &str = "cert:CN=x";

/// Starts brokers at which `x` and `y` may use topic `t` and subscription `s`.
async fn start(partitions: u32, quota: Quota) -> Trio {
    let mut settings = secured::settings(&[Mechanism::Certificate]);
    settings.quotas.default = quota;
    let trio = Trio::start(settings).await;
    trio.topic("t", partitions).await;
    trio.subscribe("s", shared("t")).await;
    let rule = v1::AccessRule {
        subjects: vec![X.into(), "cert:CN=y".into()],
        actions: vec![v1::Action::Publish.into(), v1::Action::Consume.into()],
        topics: vec!["t".into()],
        subscriptions: vec!["s".into()],
        ..Default::default()
    };
    trio.grant("default/p", vec![rule]).await;
    trio
}

fn client(trio: &Trio, at: usize, name: &str) -> Stubs {
    Stubs(trio.files.channel(trio.brokers[at].client, Some(&trio.files.client(name))))
}

/// Encodes a session that claims to be forwarded from one broker to another.
fn session(trio: &Trio, (from, to): (usize, usize), principal: &str) -> Vec<u8> {
    let [broker_id, to_broker_id] = [from, to].map(|at| trio.brokers[at].broker.0);
    let cluster_id = trio.brokers[0].view.metadata().cluster_id.clone();
    let session = v1::ForwardedSession {
        hello: Some(v1::PeerHello { cluster_id, broker_id, to_broker_id, ..Default::default() }),
        principal: principal.into(),
        namespace: "default".into(),
        address: "192.0.2.7".into(),
        ..Default::default()
    };
    session.encode_to_vec()
}

fn with_session<T>(body: T, session: &[u8]) -> Request<T> {
    let mut request = Request::new(body);
    let value = MetadataValue::from_bytes(session);
    request.metadata_mut().insert_bin("weir-forwarded-session-bin", value);
    request
}

async fn forward(
    trio: &Trio,
    on: Channel,
    way: (usize, usize),
    principal: &str,
) -> Result<(), Status> {
    let request = with_session(request(&["k"], ""), &session(trio, way, principal));
    Stubs(on).publisher().publish(request).await.map(drop)
}

/// Makes calls on one shared stream. Returns the offset or the reason of the refusal of each.
async fn share(on: Channel, session: &[u8], calls: Vec<SharedCall>) -> Result<Vec<String>, Status> {
    let mut outcomes = vec![String::new(); calls.len()];
    let mut leader = tonic::client::Grpc::new(on);
    leader.ready().await.unwrap();

    let request = with_session(futures::stream::iter(calls), session);
    let codec = tonic_prost::ProstCodec::<SharedCall, v1::PublishAck>::default();
    let mut acks = leader.streaming(request, PATH.parse().unwrap(), codec).await?.into_inner();
    while let Some(ack) = acks.message().await? {
        outcomes[ack.id as usize] = match ack.outcome.unwrap() {
            Outcome::BaseOffset(offset) => offset.to_string(),
            Outcome::Error(error) => error.reason,
        };
    }
    Ok(outcomes)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_refusal_of_one_call_on_a_shared_stream_fails_no_other() {
    let trio = start(1, Quota::default()).await;
    let to = trio.leader("t", 0).await;
    let way = ((to + 1) % 3, to);
    let callers =
        [(X, "a"), ("cert:CN=z", "a"), ("operator", "a"), ("cert:CN=y", "a"), (X, "a"), (X, "b")];
    let calls =
        Vec::from_iter((0..).zip(callers).map(|(id, (principal, message_id))| SharedCall {
            id,
            session: session(&trio, way, principal),
            request: request(&["k"], message_id),
        }));
    let sender = session(&trio, way, "local");

    let peer =
        |from: usize| trio.channel_of(&Role::Broker(NAMES[from].into()), trio.brokers[to].peer);
    let outcomes = share(peer(way.0), &sender, calls.clone()).await.unwrap();
    assert_eq!(outcomes, ["0", "DENIED", "NOT_A_PEER", "1", "0", "2"]);
    let line = trio.audit().into_iter().find(|line| line["principal"] == "cert:CN=z").unwrap();
    assert_eq!(["via", "remote"].map(|field| line[field].clone()), [NAMES[way.0], "192.0.2.7"]);

    assert_eq!(reason(share(peer((to + 2) % 3), &sender, calls.clone()).await), "NOT_A_PEER");
    assert!(share(client(&trio, to, "x").0, &sender, calls).await.is_err());
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_authorizes_a_forwarded_caller_and_refuses_forged_sessions() {
    let trio = start(1, Quota::default()).await;
    let peer = |(from, to): (usize, usize)| {
        trio.channel_of(&Role::Broker(NAMES[from].into()), trio.brokers[to].peer)
    };
    let mut way = (0, 0);
    eventually(
        "the leader takes a forwarded call, and no other broker passes one on",
        async || {
            let leader = trio.leader("t", 0).await;
            way = ((leader + 1) % 3, leader);
            let back = forward(&trio, peer((way.1, way.0)), (way.1, way.0), X).await;
            forward(&trio, peer(way), way, X).await.is_ok()
                && back.is_err()
                && reason(back) == "NOT_LEADER"
        },
    )
    .await;
    let (from, to) = way;
    assert_eq!(reason(forward(&trio, peer(way), way, "cert:CN=z").await), "DENIED");
    let line = trio.audit().into_iter().find(|line| line["principal"] == "cert:CN=z").unwrap();
    assert_eq!(
        ["decision", "via", "remote"].map(|field| line[field].clone()),
        ["deny", NAMES[from], "192.0.2.7"]
    );
    for (channel, principal) in [
        (peer(way), "broker:a"),
        (peer(way), "broker"),
        (peer(way), "operator"),
        (peer((3 - from - to, to)), X),
        (client(&trio, to, "y").0, X),
    ] {
        assert_eq!(reason(forward(&trio, channel, way, principal).await), "NOT_A_PEER");
    }
    assert_eq!(reason(Stubs(peer(way)).publish(request(&["k"], "")).await), "NOT_A_PEER");
    assert!(
        trio.audit().iter().any(|line| line["action"] == "forward" && line["listener"] != "peer")
    );
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_session_releases_the_leases_of_its_forwarded_streams_uncounted() {
    let trio = start(1, Quota::default()).await;
    let entry = trio.follower("t", 0).await;
    let (x, y) = (client(&trio, entry, "x"), client(&trio, entry, "y"));
    // equal ids of two principals are different messages
    for (stubs, offset) in [(&x, 0), (&y, 1), (&client(&trio, (entry + 2) % 3, "x"), 0)] {
        assert_eq!(stubs.publish(request(&["k"], "id")).await.unwrap().base_offset, offset);
    }
    let mut stream = x.receive(10).await.unwrap();
    stream.take(2).await.unwrap();
    let revocation = v1::Revocation {
        of: Some(v1::revocation::Of::Principal(X.into())),
        until_ms: now_ms() + 3_600_000,
    };
    let mut security = SecurityClient::new(trio.operator());
    available(async || security.revoke(revocation.clone()).await).await.unwrap();
    let begun = Instant::now();
    assert_eq!(reason(stream.take(usize::MAX).await), "REVOKED");
    assert!(y.pull(2).await.iter().all(|message| message.delivery_attempt == 1));
    println!("the leases were released {:?} after the revocation", begun.elapsed());
    trio.stop().await;
}

/// If each partition counted, the call would be refused and the stream would be one too many.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_or_a_stream_over_many_partitions_counts_once_for_the_quotas() {
    let quota = Quota { requests_per_second: Some(1), streams: Some(1), ..Default::default() };
    let trio = start(12, quota).await;
    let (x, keys) = (client(&trio, 0, "x"), Vec::from_iter((0..60).map(|key| key.to_string())));
    x.publish(request(&keys, "id")).await.unwrap();
    let mut stream = x.receive(1_000).await.unwrap();
    stream.take(60).await.unwrap();
    assert_eq!(reason(x.receive(1).await), "QUOTA");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_connections_between_brokers_move_to_a_new_ca_while_forwarded_streams_continue() {
    let mut trio = start(1, Quota::default()).await;
    let x = client(&trio, trio.follower("t", 0).await, "x");
    let mut stream = x.receive(10).await.unwrap();
    x.publish(request(&["k"], "")).await.unwrap();
    stream.take(1).await.unwrap();
    let Trio { files, brokers, .. } = &mut trio;
    let next = Identity::authority("next", now_ms(), DAY).unwrap();
    let fingerprint = next.certificate().unwrap().fingerprint;
    files.write("bundle.crt", &format!("{}{}", files.internal_ca.chain, next.chain));
    let trusts = |broker: &Running| broker.report().internal_bundle.contains(&fingerprint);
    eventually("all trust the new CA", async || brokers.iter().all(trusts)).await;
    files.internal_ca = next;
    for name in NAMES {
        files.install(name, &files.member(&Role::Broker(name.into())).identity);
    }
    let has_moved = |broker: &Running| {
        let open = broker.report().internal_connections;
        let all: u32 = open.values().sum();
        all >= 2 && open.get(&fingerprint) == Some(&all)
    };
    eventually("no connection has the old CA", async || brokers.iter().all(has_moved)).await;
    let offset = x.publish(request(&["k"], "")).await.unwrap().base_offset;
    eventually("the stream continues", async || {
        let messages = stream.take(1).await.unwrap();
        assert!(messages.iter().all(|message| message.delivery_attempt == 1));
        messages.iter().any(|message| message.offset == offset)
    })
    .await;
    trio.stop().await;
}
