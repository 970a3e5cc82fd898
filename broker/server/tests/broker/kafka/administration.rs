//! The requests of Kafka's tools about partitions, replicas, quotas and users.

use super::logs::{batch, batches_of, fetching, timed, with_topic};
use super::sasl::connect;
use super::topics::{creation, edit};
use super::{Client, single, trio, with_kafka};
use crate::authentication::passwords::apply_user;
use crate::secured::tokens::Tokens;
use crate::secured::{self, Secured};
use weir_harness::eventually;
use weir_kafka::codec::*;
use weir_records::Compression;
use weir_security::{Action, Subject};
use weir_settings_file::Mechanism;

pub(super) fn pages(names: &[&str], limit: i32) -> DescribeTopicPartitionsRequest {
    let topics = names.iter().map(|name| TopicRequest { name: (*name).into() }).collect();
    DescribeTopicPartitionsRequest { topics, response_partition_limit: limit, cursor: None }
}

fn of_t(partitions: Option<&[i32]>) -> Option<Vec<AskedPartitions>> {
    partitions.map(|all| vec![AskedPartitions { topic: "t".into(), partitions: all.to_vec() }])
}

pub(super) fn election(election_type: i8, partitions: Option<&[i32]>) -> ElectLeadersRequest {
    ElectLeadersRequest { election_type, topic_partitions: of_t(partitions), timeout_ms: 0 }
}

pub(super) fn reassignment(
    partition_index: i32,
    replicas: Option<Vec<i32>>,
) -> AlterPartitionReassignmentsRequest {
    let partitions = vec![ReassignablePartition { partition_index, replicas }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions }];
    AlterPartitionReassignmentsRequest { topics, ..Default::default() }
}

pub(super) fn quota_change() -> AlterClientQuotasRequest {
    AlterClientQuotasRequest { entries: vec![Default::default()], validate_only: false }
}

pub(super) fn password_change() -> AlterUserScramCredentialsRequest {
    let deletion = |mechanism| ScramCredentialDeletion { name: "shop/erp".into(), mechanism };
    AlterUserScramCredentialsRequest { deletions: [1, 2].map(deletion).into(), upsertions: vec![] }
}

/// Follows the cursors. Returns each partition as `NAME-INDEX` and each refusal as `NAME:CODE`.
async fn all_pages(client: &mut Client, mut request: DescribeTopicPartitionsRequest) -> String {
    let mut found = Vec::new();
    loop {
        let response = client.call(0, &request).await;
        let partitions: usize = response.topics.iter().map(|topic| topic.partitions.len()).sum();
        assert!(partitions <= request.response_partition_limit.max(1) as usize);
        for topic in response.topics {
            let (name, Code(code)) = (topic.name.unwrap(), topic.error_code);
            found.extend((code != 0).then(|| format!("{name}:{code}")));
            found.extend(topic.partitions.iter().map(|p| format!("{name}-{}", p.partition_index)));
        }
        request.cursor = response.next_cursor;
        if request.cursor.is_none() {
            return found.join(" ");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_any_size_have_each_partition_once_and_create_no_topic() {
    let broker = single().await;
    broker.change(|settings| settings.listeners[1].auto_create_topics = true).await;
    let mut client = with_topic(&broker, 3).await;
    for (name, partitions) in [("a", 2), ("z", 1)] {
        let created = client.call(7, &creation(name, (partitions, 1), &[])).await;
        assert_eq!(created.topics[0].error_code, Code::NONE);
    }
    for limit in 0..8 {
        let named = all_pages(&mut client, pages(&["z", "t", "missing", "t", "a/b"], limit)).await;
        assert_eq!(named, "a/b:17 missing:3 t-0 t-1 t-2 z-0");
        assert_eq!(all_pages(&mut client, pages(&[], limit)).await, "a-0 a-1 t-0 t-1 t-2 z-0");
    }
    for (name, partition_index, expected) in
        [("t", 2, "t-2 z-0"), ("t", i32::MAX, "z-0"), ("t", -1, "t:42 z:42"), ("a", 0, "t:42 z:42")]
    {
        let cursor = Some(Cursor { topic_name: name.into(), partition_index });
        let request = DescribeTopicPartitionsRequest { cursor, ..pages(&["t", "z"], 1) };
        assert_eq!(all_pages(&mut client, request).await, expected);
    }
    let mut listed = async |version, resource_types| {
        let response = client.call(version, &ListConfigResourcesRequest { resource_types }).await;
        let names = response.config_resources.iter().map(|r| r.resource_name.to_string());
        (response.error_code.0, names.collect::<Vec<_>>().join(" "))
    };
    assert_eq!(listed(1, vec![]).await, (0, format!("{} a t z", broker.running.broker.0)));
    assert_eq!(listed(1, vec![2, 32]).await, (0, "a t z".to_owned()));
    assert_eq!(listed(1, vec![3]).await, (35, String::new()));
    assert_eq!(listed(0, vec![]).await, (0, String::new()));
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_directory_has_the_sizes_of_the_partitions_that_are_asked_for() {
    let broker = single().await;
    let mut client = with_topic(&broker, 2).await;
    // The largest batch that Kafka accepts by default: a header, and a record with 11 more bytes.
    let sized = |bytes: usize| {
        let value = Some(vec![0; bytes - 72].into());
        let record = weir_records::Record { value, ..Default::default() };
        weir_records::encode(&[record], Compression::None, None).unwrap()
    };
    assert_eq!(sized(1_048_588).len(), 1_048_588);
    assert_eq!(client.append(1, sized(1_048_588)).await.error_code, Code::NONE);
    assert_eq!(client.append(1, sized(1_048_589)).await.error_code, Code::MESSAGE_TOO_LARGE);
    for (asked, expected) in [(None, &[(0, 0), (1, 1)][..]), (Some(&[1, 1, 2, -1][..]), &[(1, 1)])]
    {
        let response = client.call(4, &DescribeLogDirsRequest { topics: of_t(asked) }).await;
        let [DescribeLogDirsTopic { partitions, .. }] = &response.results[0].topics[..] else {
            panic!("{response:?}")
        };
        let mib = partitions.iter().map(|p| (p.partition_index, p.partition_size >> 20));
        assert_eq!(mib.collect::<Vec<_>>(), expected);
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn elections_and_reassignments_report_the_state_and_change_nothing() {
    let mut trio = trio().await;
    trio.topic("t", 1).await;
    let mut client = Client::of(&trio.brokers[trio.leader("t", 0).await]).await;
    let elect = async |client: &mut Client, kind, asked: Option<&[i32]>| {
        let topics = client.call(2, &election(kind, asked)).await.replica_election_results;
        let results = topics.iter().flat_map(|topic| &topic.partition_result);
        results.map(|result| result.error_code.0).collect::<Vec<_>>()
    };
    eventually("the preferred one leads", async || {
        elect(&mut client, 0, Some(&[0, 1])).await == [84, 3]
    })
    .await;
    eventually("none is needed", async || elect(&mut client, 0, None).await.is_empty()).await;
    let mut described = client.call(0, &pages(&["t"], 1)).await.topics.remove(0).partitions;
    let replicas = described.remove(0).replica_nodes;
    let reversed = replicas.iter().rev().copied().collect();
    for (index, wanted, code) in
        [(0, Some(replicas.clone()), 0), (0, Some(reversed), 39), (0, None, 85), (1, None, 3)]
    {
        let response = client.call(1, &reassignment(index, wanted)).await;
        assert_eq!(response.responses[0].partitions[0].error_code, Code(code));
    }
    let moves = ListPartitionReassignmentsRequest::default();
    assert_eq!(client.call(0, &moves).await, Default::default());

    let preferred = trio.brokers.iter().position(|b| b.broker.0 == replicas[0] as u64).unwrap();
    trio.stop_broker(preferred).await;
    let mut client = Client::of(&trio.brokers[0]).await;
    eventually("another replica leads", async || {
        elect(&mut client, 0, None).await == [80] && elect(&mut client, 1, Some(&[0])).await == [84]
    })
    .await;
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_cannot_catch_up_is_listed_as_being_added_and_is_not_in_sync() {
    let mut trio = trio().await;
    trio.topic_with("t", 1, 1).await;
    let leader = trio.brokers[trio.leader("t", 0).await].broker;

    // A controller that first waits for reports would notice the stop, and choose no such broker.
    eventually("all brokers have reported", async || {
        let balance = trio.brokers[0].api().balance(&Default::default()).await;
        balance.is_ok_and(|balance| balance.state == "active")
    })
    .await;
    let is_spare =
        |b: &weir_broker::Running| b.broker != leader && b.view.controller() != Some(b.broker);
    trio.stop_broker(trio.brokers.iter().position(is_spare).unwrap()).await;

    let broker = trio.brokers.iter().find(|b| b.broker == leader).unwrap();
    let spec = weir_engine::model::TopicSpec { partitions: 1, replicas: 3, ..Default::default() };
    let change =
        weir_engine::model::ApplyTopic { name: "default/t".into(), spec, ..Default::default() };
    let (api, session) = (broker.api(), Default::default());
    eventually("it is changed", async || api.apply_topic(&session, change.clone()).await.is_ok())
        .await;
    let mut client = Client::of(broker).await;
    let request = ListPartitionReassignmentsRequest { topics: of_t(Some(&[0])), timeout_ms: 0 };
    let is_absent = |id: &i32| trio.brokers.iter().all(|b| b.broker.0 != *id as u64);
    let mut adding = Vec::new();
    eventually("the stopped broker is being added", async || {
        let topics = client.call(0, &request).await.topics;
        adding = topics.iter().flat_map(|t| t.partitions[0].adding_replicas.clone()).collect();
        adding.iter().any(is_absent)
    })
    .await;
    let shown = client.call(0, &pages(&["t"], 1)).await.topics.remove(0).partitions.remove(0);
    assert!(!adding.contains(&(leader.0 as i32)) && !shown.isr_nodes.iter().any(is_absent));
    assert!(adding.iter().all(|id| shown.replica_nodes.contains(id)), "{shown:?}");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_see_quotas_users_and_the_volume_and_they_cannot_change_them() {
    let mut settings = with_kafka(secured::settings(&[Mechanism::ServiceAccount]));
    settings.quotas.default.read_bytes_per_second = Some(5_000_000);
    settings.authorization.same_namespace = vec![Action::Manage];
    let administrator = Subject::Principal("system:serviceaccount:shop:admin".into());
    settings.authorization.administrators.push(administrator);
    let broker = Secured::start(settings).await;
    let tokens = Tokens::kubernetes(&broker).await;
    apply_user(&broker, &[("secret", None)]).await;
    for name in ["shop/t", "mail/other"] {
        crate::node::make_topic(broker.operator().await, name, 1).await;
    }
    for (account, described, changed) in [("a", 31, 31), ("admin", 0, 44)] {
        let mut client = connect(&broker).await;
        assert_eq!(client.present(&tokens.account("shop", account)).await.error_code, Code::NONE);
        eventually("the replica and the volume are known", async || {
            let dir = client.call(4, &DescribeLogDirsRequest::default()).await.results.remove(0);
            dir.topics.iter().map(|topic| &*topic.name).eq(["t"])
                && (dir.total_bytes > 0) == (described == 0)
        })
        .await;
        let quotas = client.call(1, &DescribeClientQuotasRequest::default()).await;
        let users = client.call(0, &DescribeUserScramCredentialsRequest::default()).await;
        assert_eq!([quotas.error_code, users.error_code], [Code(described); 2]);
        let quota = client.call(1, &quota_change()).await.entries.remove(0);
        let [user] = &client.call(0, &password_change()).await.results[..] else { panic!() };
        assert_eq!([quota.error_code, user.error_code], [Code(changed); 2]);
        if described != 0 {
            assert!(quotas.entries.is_none() && users.results.is_empty());
            continue;
        }
        assert!(quota.error_message.unwrap().contains("StreamCluster"));
        assert!(user.error_message.as_ref().unwrap().contains("StreamUser"));
        let rate = QuotaValue { key: "consumer_byte_rate".into(), value: 5e6 };
        assert_eq!(quotas.entries.unwrap()[0].values, [rate]);
        let mechanisms = users.results[0].credential_infos.iter().map(|info| info.mechanism);
        assert!(*users.results[0].user == *"shop/erp" && mechanisms.eq([1, 2]), "{users:?}");
        let users = Some(["x", "erp", "x"].map(|name| UserName { name: name.into() }).into());
        let results = client.call(0, &DescribeUserScramCredentialsRequest { users }).await.results;
        assert!(results.iter().map(|result| result.error_code.0).eq([91, 92]), "{results:?}");
    }
    broker.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_have_their_append_time_while_the_topic_asks_for_it() {
    let broker = single().await;
    let mut client = with_topic(&broker, 1).await;
    assert_eq!(client.append(0, batch(5)).await.log_append_time_ms, -1);
    let mut times = Vec::new();
    for operation in [0, 1] {
        let change = edit(operation, "message.timestamp.type", "LogAppendTime");
        assert_eq!(client.call(1, &change).await.responses[0].error_code, Code::NONE);
        times.push(
            client.append(0, timed(&[7, 6], Compression::Gzip, None)).await.log_append_time_ms,
        );
    }
    let [appended, -1] = times[..] else { panic!("{times:?}") };
    let stored = batches_of(&client.fetch_one(&fetching(&[(0, 0)])).await);
    let records = stored.iter().flat_map(|(.., batch)| weir_records::decode(batch).unwrap());
    let times: Vec<_> = records.map(|record| record.timestamp_ms).collect();
    assert_eq!(times, [5, appended, appended, 7, 6]);
    let found = client.list_offset(1_700_000_000_000).await;
    assert_eq!((found.offset, found.timestamp), (1, appended));
    let forged = client.append(0, stored[1].2.clone()).await;
    assert_eq!(forged.error_code, Code::INVALID_RECORD, "only brokers state an append time");
    broker.running.stop().await;
}
