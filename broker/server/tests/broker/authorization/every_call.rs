//! Every call of clients and administrators passes the authorizer. The descriptors of `weir.v1`
//! list the calls, so a new one fails this test until it is added.

use super::*;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};

/// Name of a call that is the same in the spellings of Protobuf and of Rust.
fn key(service: &str, method: &str) -> String {
    format!("{service}.{method}").replace('_', "").to_lowercase()
}

fn declared_calls() -> BTreeSet<String> {
    let set = prost_types::FileDescriptorSet::decode(weir_proto::FILE_DESCRIPTOR_SET).unwrap();
    let files = set.file.iter().filter(|file| file.package() == "weir.v1");
    // peers have no grants, and sessions concern only the caller
    let is_decided = |name: &str| !["Peer", "Session"].contains(&name);
    let services = files.flat_map(|file| &file.service).filter(|s| is_decided(s.name()));
    services.flat_map(|s| s.method.iter().map(|m| key(s.name(), m.name()))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_grant_every_call_is_refused_alike_for_missing_and_existing_objects() {
    let tenants = Tenants::start(&["a/b"]).await;
    let Tenants { operator, x, .. } = &tenants;
    let mut times = [Vec::new(), Vec::new()];
    for (kind, topic) in ["a", "b"].into_iter().enumerate().cycle().take(2_000) {
        let begun = Instant::now();
        denial(x.publish(topic).await);
        times[kind].push(begun.elapsed());
    }
    let [missing, existing] = times.map(|mut all| *all.select_nth_unstable(500).1);
    println!("median of a refusal: {missing:?} for a missing topic, {existing:?} otherwise");
    let missing = refusals(x.0.clone()).await;
    operator.apply_topic("a/a", "").await.unwrap();
    operator.subscribe("a/a", reading("a/a")).await.unwrap();
    let spec = Some(v1::ExchangeSpec::default());
    let exchange = message!(ApplyExchangeRequest { name: "a/a".into(), spec: spec });
    let mut exchanges = v1::exchanges_client::ExchangesClient::new(operator.0.clone());
    exchanges.apply_exchange(exchange).await.unwrap();
    assert_eq!(refusals(x.0.clone()).await, missing);
    assert_eq!(missing.into_keys().collect::<BTreeSet<_>>(), declared_calls());
    assert_eq!(
        denial(x.publish("shop/orders").await),
        "system:serviceaccount:a:x may not Publish to shop/orders: \
         ask for an AccessPolicy in namespace shop (kubectl weir access request prints one)"
    );
    tenants.broker.running.stop().await;
}

/// Makes every call about the objects named `a`, and returns the bytes of each refusal.
async fn refusals(channel: Channel) -> BTreeMap<String, Vec<u8>> {
    let mut called = BTreeMap::new();
    macro_rules! denied {
        ($service:ident.$method:ident($kind:ident { $($fields:tt)* })) => {
            denied!($service.$method(message!($kind { $($fields)* })))
        };
        ($service:ident.$method:ident($request:expr)) => {{
            let call = key(stringify!($service), stringify!($method));
            let status = $service.$method($request).await.map(drop).expect_err(&call);
            let reason = status.get_details_error_info().map(|info| info.reason);
            assert_eq!(reason.as_deref(), Some("DENIED"), "{call}: {status}");
            assert!(!status.message().contains("default/"), "{call} ignores the namespace");
            called.insert(call, status.details().to_vec());
        }};
    }
    let name = || "a".to_owned();

    let mut publisher = PublisherClient::new(channel.clone());
    for (partition, at) in [(None, None), (Some(0), None), (Some(0), Some(1))] {
        let list = vec![message!(Message { deliver_at_ms: at })];
        denied!(publisher.publish(PublishRequest {
            topic: name(),
            partition: partition,
            messages: list
        }));
    }
    denied!(publisher.cancel_scheduled(CancelScheduledRequest {
        topic: name(),
        partition: Some(0),
        offset: Some(0)
    }));
    let routed = Some(v1::Message::default());
    denied!(
        publisher
            .publish_to_exchange(PublishToExchangeRequest { exchange: name(), message: routed })
    );
    denied!(publisher.allocate_producer_ids(AllocateProducerIdsRequest { count: 1 }));
    let open = Some(message!(PublishOpen { topic: name() }));
    denied!(publisher.publish_messages(iter([message!(PublishMessagesRequest { open: open })])));
    // a stream names no topic; each of its batches is refused
    let batches = iter([message!(PublishBatch { topic: name(), partition: Some(0) })]);
    let mut acks = publisher.publish_stream(batches).await.unwrap().into_inner();
    let ack = acks.message().await.unwrap().unwrap();
    match &ack.outcome {
        Some(v1::publish_ack::Outcome::Error(error)) => assert_eq!(error.reason, "DENIED"),
        other => panic!("{other:?}"),
    }
    called.insert(key("publisher", "publish_stream"), ack.encode_to_vec());

    let mut log = LogClient::new(channel.clone());
    denied!(log.fetch(FetchRequest { topic: name(), partition: Some(0) }));
    denied!(log.fetch_stream(FetchRequest { topic: name(), partition: Some(0) }));
    denied!(log.read(ReadRequest { topic: name() }));
    denied!(log.get_latest(GetLatestRequest { topic: name() }));
    denied!(log.list_pending(ListPendingRequest { topic: name(), subscription: name() }));
    denied!(log.delete_records(DeleteRecordsRequest { topic: name() }));
    denied!(log.list_offsets(ListOffsetsRequest { topic: name(), partition: Some(0) }));

    let mut subscriber = SubscriberClient::new(channel.clone());
    let first = message!(PullRequest {
        open: Some(message!(PullOpen { subscription: name(), partition: Some(0) }))
    });
    denied!(subscriber.streaming_pull(iter([first])));
    denied!(subscriber.pull(PullMessagesRequest { subscription: name() }));
    denied!(subscriber.receive(ReceiveRequest { subscription: name() }));
    denied!(
        subscriber
            .acknowledge_ids(AcknowledgeIdsRequest { subscription: name(), ack_ids: vec![name()] })
    );
    denied!(subscriber.nack_ids(NackIdsRequest { subscription: name(), ack_ids: vec![name()] }));
    denied!(
        subscriber.extend_ids(ExtendIdsRequest { subscription: name(), ack_ids: vec![name()] })
    );
    let acks = vec![message!(OffsetRange { end: 1 })];
    denied!(subscriber.acknowledge(AcknowledgeRequest {
        subscription: name(),
        partition: Some(0),
        offsets: acks
    }));
    let nacks = vec![message!(Nacked { end: 1 })];
    denied!(subscriber.nack(NackRequest {
        subscription: name(),
        partition: Some(0),
        offsets: nacks
    }));
    let leases = vec![message!(SettledLease { how: Some(v1::settled_lease::How::Ack(true)) })];
    denied!(subscriber.settle(SettleRequest {
        subscription: name(),
        partition: Some(0),
        leases: leases
    }));
    let later = vec![message!(Extension { end: 1, deadline_ms: 1 })];
    denied!(subscriber.extend_deadline(ExtendDeadlineRequest {
        subscription: name(),
        partition: Some(0),
        offsets: later
    }));
    denied!(subscriber.acknowledge_with_publish(AcknowledgeWithPublishRequest {
        subscription: name(),
        partition: Some(0),
        offset: Some(0),
        give_back: true
    }));
    let start = v1::seek_request::To::Offset(0);
    denied!(
        subscriber.get_position(GetPositionRequest { subscription: name(), partition: Some(0) })
    );
    denied!(subscriber.seek(SeekRequest {
        subscription: name(),
        partition: Some(0),
        to: Some(start)
    }));
    denied!(subscriber.list_consumers(ListConsumersRequest { subscription: name() }));
    denied!(subscriber.describe_message(MessageRequest { subscription: name() }));
    denied!(subscriber.skip(SkipRequest { subscription: name(), offsets: vec![0] }));
    denied!(subscriber.redrive(MessageRequest { subscription: name() }));

    let mut connections = v1::connections_client::ConnectionsClient::new(channel.clone());
    denied!(connections.list_connections(ListConnectionsRequest {}));

    let mut requester = v1::requester_client::RequesterClient::new(channel.clone());
    denied!(requester.inbox(InboxRequest {}));
    let reply = v1::Message::default();
    let reply = v1::ReplyRequest { address: "1/a".into(), message: Some(reply) };
    assert_eq!(reason(requester.reply(reply).await), "NO_INBOX", "the address is the grant");

    let mut groups = v1::groups_client::GroupsClient::new(channel.clone());
    denied!(groups.list_groups(ListGroupsRequest {}));
    denied!(groups.describe_group(DescribeGroupRequest { name: name() }));
    denied!(groups.reset_group(ResetGroupRequest { name: name() }));
    denied!(groups.delete_group(DeleteGroupRequest { name: name() }));

    let mut transactions = v1::transactions_client::TransactionsClient::new(channel.clone());
    denied!(transactions.init_transactions(InitTransactionsRequest { transactional_id: name() }));
    let all = || vec![message!(TransactionPublish { topic: name() })];
    denied!(transactions.commit(CommitRequest { transactional_id: name(), publishes: all() }));
    denied!(transactions.commit(CommitRequest { transactional_id: name() }));
    denied!(transactions.prepare(PrepareRequest { group: name(), publishes: all() }));
    let decision = v1::Decision::Commit.into();
    denied!(transactions.decide(DecideRequest { group: name(), id: name(), decision: decision }));
    denied!(transactions.check(CheckRequest { group: name() }));
    denied!(transactions.list_transactions(ListTransactionsRequest {}));
    denied!(transactions.get_transaction(TransactionRequest { name: name() }));
    denied!(transactions.abort_transaction(TransactionRequest { name: name() }));
    denied!(transactions.resume_transaction(TransactionRequest { name: name(), id: name() }));

    let mut metadata = MetadataClient::new(channel.clone());
    let seen = metadata.get(message!(GetMetadataRequest {})).await.unwrap().into_inner();
    assert_eq!((seen.brokers.len(), seen.topics.len(), seen.subscriptions.len()), (0, 0, 0));
    assert_eq!((seen.answered_by, seen.controller, seen.metadata_group), (0, 0, None));
    let status = metadata.describe(message!(DescribeRequest {})).await.unwrap().into_inner();
    assert_eq!(status, Default::default());
    called.extend(
        ["requester.reply", "metadata.get", "metadata.describe"].map(|call| (call.into(), vec![])),
    );

    let mut admin = AdminClient::new(channel.clone());
    let spec = message!(TopicSpec { partitions: 1, replicas: 1 });
    denied!(admin.apply_topic(ApplyTopicRequest { name: name(), spec: Some(spec) }));
    denied!(admin.change_topic(ChangeTopicRequest { name: name(), spec: Some(spec) }));
    denied!(admin.delete_topic(DeleteRequest { name: name() }));
    let spec = message!(SubscriptionSpec { topic: name() });
    denied!(admin.apply_subscription(ApplySubscriptionRequest { name: name(), spec: Some(spec) }));
    denied!(admin.change_subscription(ChangeSubscriptionRequest { name: name() }));
    denied!(admin.delete_subscription(DeleteRequest { name: name() }));
    denied!(admin.take_snapshot(SnapshotRequest { subscription: name(), name: name() }));
    denied!(admin.delete_snapshot(SnapshotRequest { subscription: name(), name: name() }));
    denied!(admin.open_redrive(OpenRedriveRequest { subscription: name() }));
    denied!(admin.add_broker(AddBrokerRequest { name: name() }));
    denied!(admin.drain_broker(DrainBrokerRequest { id: 1 }));
    denied!(admin.set_broker_rack(SetBrokerRackRequest { id: 1, rack: name() }));
    denied!(admin.finalize_upgrade(FinalizeUpgradeRequest {}));
    denied!(admin.set_log_level(SetLogLevelRequest { filter: "info".into() }));

    let mut balancing = v1::balancing_client::BalancingClient::new(channel.clone());
    denied!(balancing.get_balance(GetBalanceRequest {}));
    denied!(balancing.move_partition(MovePartitionRequest { topic: name(), to_broker: 1 }));
    denied!(balancing.cancel_move(CancelMoveRequest { topic: name() }));

    let mut exchanges = v1::exchanges_client::ExchangesClient::new(channel.clone());
    let spec = Some(v1::ExchangeSpec::default());
    denied!(exchanges.apply_exchange(ApplyExchangeRequest { name: name(), spec: spec }));
    denied!(exchanges.delete_exchange(DeleteRequest { name: name() }));
    denied!(exchanges.bind(Binding { source: name(), destination: name() }));
    denied!(exchanges.unbind(Binding { source: name(), destination: name() }));
    denied!(exchanges.get_exchange(GetExchangeRequest { name: name() }));
    denied!(exchanges.list_bindings(ListBindingsRequest { exchange: name() }));
    let listed = exchanges.list_exchanges(message!(ListExchangesRequest {})).await.unwrap();
    called.insert(key("exchanges", "list_exchanges"), listed.get_ref().encode_to_vec());

    let mut queues = v1::queues_client::QueuesClient::new(channel.clone());
    let definition = [("max-length".into(), "1".into())].into();
    let spec = v1::QueuePolicySpec { apply_to: "all".into(), definition, ..Default::default() };
    let queue = v1::QueueDefinition { name: name(), ..Default::default() };
    denied!(queues.declare_definitions(DeclareDefinitionsRequest { queues: vec![queue] }));
    let policy = message!(QueuePolicy { name: name(), spec: Some(spec) });
    denied!(queues.apply_queue_policy(ApplyQueuePolicyRequest { policy: Some(policy) }));
    denied!(queues.delete_queue_policy(DeleteRequest { name: name() }));
    denied!(queues.get_queue_policy(GetQueuePolicyRequest { name: name() }));
    let listed = queues.list_queue_policies(message!(ListQueuePoliciesRequest {})).await.unwrap();
    called.insert(key("queues", "list_queue_policies"), listed.get_ref().encode_to_vec());

    let mut access = AccessClient::new(channel.clone());
    let permission = Some(on_topic(Read, "a"));
    denied!(access.check(CheckAccessRequest { principal: Y.into(), permission: permission }));
    denied!(access.who_can(on_topic(Read, "a")));
    denied!(access.list_denials(ListDenialsRequest {}));

    let (mut security, full) = (SecurityClient::new(channel.clone()), || "a/a".to_owned());
    denied!(security.apply_policy(ApplyPolicyRequest { name: full() }));
    denied!(security.check_policies(CheckPoliciesRequest {}));
    denied!(security.delete_policy(DeleteRequest { name: full() }));
    denied!(security.get_policy(GetRequest { name: full() }));
    let verifier = message!(ScramVerifier {
        mechanism: "SCRAM-SHA-256".into(),
        salt: vec![1; 16].into(),
        iterations: 8_192,
        stored_key: vec![1; 32].into(),
        server_key: vec![1; 32].into()
    });
    denied!(security.apply_user(ApplyUserRequest { name: full(), verifiers: vec![verifier] }));
    denied!(security.delete_user(DeleteRequest { name: full() }));
    denied!(security.get_user(GetRequest { name: full() }));
    denied!(security.apply_issuer(Issuer {
        name: name(),
        kind: v1::IssuerKind::Oidc.into(),
        issuer: name(),
        audiences: vec![name()],
        jwks_uri: "https://example.org/keys".into()
    }));
    denied!(security.delete_issuer(DeleteRequest { name: name() }));
    denied!(security.revoke(Revocation { of: Some(v1::revocation::Of::Principal(Y.into())) }));
    denied!(security.list_objects(ListObjectsRequest {}));
    denied!(security.list_issuers(ListIssuersRequest {}));
    denied!(security.get_security(GetSecurityRequest {}));

    let mut backup = v1::backup_client::BackupClient::new(channel.clone());
    denied!(backup.read_positions(ReadPositionsRequest {}));
    denied!(backup.read_groups(ReadGroupsRequest {}));
    denied!(backup.read_transaction_ends(ReadTransactionEndsRequest {}));
    denied!(backup.await_transactions(AwaitTransactionsRequest {}));
    denied!(backup.begin_restore(BeginRestoreRequest {}));
    denied!(backup.stage_topic(StageTopicRequest {}));
    denied!(backup.restore_part(RestorePartRequest {}));
    denied!(backup.restore_group(ResetGroupRequest { name: name() }));
    denied!(backup.seal_partition(SealPartitionRequest {}));
    denied!(backup.commit_restore(CommitRestoreRequest {}));
    denied!(backup.restore_exchange(RestoreExchangeRequest {}));
    denied!(backup.abort_restore(AbortRestoreRequest {}));
    called
}
