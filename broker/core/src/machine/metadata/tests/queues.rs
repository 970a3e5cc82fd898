//! Queues: a topic and a subscription that are created and deleted together.

use super::*;
use crate::features::{LEVEL_QUEUES, LEVEL_TRANSACTIONS};

const NAME: &str = "default/q";

pub(super) fn declaration(name: &str) -> DeclareQueue {
    let topic =
        TopicSpec { partitions: 1, replicas: 1, until_acknowledged: true, ..Default::default() };
    let start = Start::Earliest.into();
    let subscription = SubscriptionSpec { topic: name.into(), start, ..Default::default() };
    DeclareQueue { name: name.into(), topic, subscription, brokers: vec![1], ..Default::default() }
}

/// A temporary queue at a broker, whose owner is there, too.
pub(super) fn temporary(name: &str, broker: u64) -> DeclareQueue {
    let mut queue = DeclareQueue { brokers: vec![broker], ..declaration(name) };
    queue.topic.memory = true;
    queue.queue.owner = Some(Owner { broker, connection: 7 });
    queue
}

pub(super) fn declare(change: DeclareQueue) -> CommandKind {
    CommandKind::DeclareQueue(Box::new(change))
}

pub(super) fn delete(state: &MetadataState, name: &str) -> CommandKind {
    let id = state.subscriptions.get(name).map_or(0, |queue| queue.id);
    CommandKind::DeleteQueue(DeleteQueue { name: name.into(), id })
}

fn from(source: &str) -> Binding {
    Binding { source: source.into(), destination: NAME.into(), ..Default::default() }
}

fn bound() -> DeclareQueue {
    DeclareQueue { binding: Some(from("default/amq.fanout")), ..declaration(NAME) }
}

fn with_queue(change: DeclareQueue) -> MetadataState {
    let mut state = formed(1);
    apply(&mut state, declare(change)).unwrap();
    state
}

/// Applies a command that must change nothing, and returns its answer.
pub(super) fn without_effect(
    state: &MetadataState,
    kind: CommandKind,
) -> Result<Answer, MetadataError> {
    let mut after = state.clone();
    let answer = apply(&mut after, kind.clone());
    assert!(MetadataState { version: state.version, ..after } == *state, "{kind:?}");
    answer
}

#[test]
fn a_queue_is_created_with_its_binding_and_deleted_with_it() {
    let mut state = with_queue(bound());
    let group = state.topics[NAME].groups[0];
    assert_eq!(state.subscriptions[NAME].topic_id, state.topics[NAME].id);
    assert_eq!(state.routes.bindings().len(), 1);
    assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);

    let deletion = delete(&state, NAME);
    apply(&mut state, deletion).unwrap();
    assert!(state.topics.is_empty() && state.subscriptions.is_empty());
    assert!(state.deleted_groups.contains_key(&group));
    assert_eq!(state.routes, Routes::default());
}

#[test]
fn a_repeated_deletion_spares_the_next_queue_of_that_name() {
    let mut state = with_queue(bound());
    let deletion = delete(&state, NAME);
    apply(&mut state, deletion.clone()).unwrap();
    assert_eq!(without_effect(&state, deletion.clone()), Ok(Answer::Done));
    apply(&mut state, declare(bound())).unwrap();
    assert_eq!(without_effect(&state, deletion), Ok(Answer::Done));
}

#[test]
fn a_second_declaration_changes_nothing() {
    let mut other = bound();
    other.queue.arguments.insert("x-max-length".into(), "5".into());
    assert_eq!(without_effect(&with_queue(declaration(NAME)), declare(other)), Ok(Answer::Done));
}

#[test]
fn a_refused_declaration_leaves_no_part() {
    let changes: [fn(&mut DeclareQueue); 8] = [
        |queue| queue.binding = Some(from("default/missing")),
        |queue| queue.binding.as_mut().unwrap().destination = "default/t".into(),
        |queue| queue.subscription.topic = "default/t".into(),
        |queue| queue.subscription.start = Start::Latest.into(),
        |queue| queue.subscription.dead_letter_topic = names::COORDINATORS.into(),
        |queue| queue.topic.partitions = 2,
        |queue| queue.brokers = vec![7],
        |queue| *queue = declaration("default/t"),
    ];
    let mut state = formed(1);
    apply(&mut state, replicated(1, &[1])).unwrap();
    for change in changes {
        let mut queue = bound();
        change(&mut queue);
        assert!(without_effect(&state, declare(queue.clone())).is_err(), "{queue:?}");
    }
}

/// Makes the queue the concern of somebody else.
fn claims() -> [CommandKind; 3] {
    let (topic, subscription) = expiring().parts();
    let owner_uid = "uid".to_owned();
    let topic = ApplyTopic { owner_uid: owner_uid.clone(), placements: Vec::new(), ..topic };
    [
        CommandKind::ApplyTopic(topic),
        CommandKind::ApplySubscription(ApplySubscription { owner_uid, ..subscription }),
        subscribe("default/audit", NAME, ""),
    ]
}

fn expiring() -> DeclareQueue {
    let mut queue = bound();
    queue.subscription.expire_after_ms = 1_000;
    queue
}

#[test]
fn a_client_deletes_nothing_that_a_resource_owns_or_another_subscription_reads() {
    for claim in claims() {
        let mut state = with_queue(bound());
        apply(&mut state, claim).unwrap();
        let refusal = without_effect(&state, delete(&state, NAME));
        assert!(matches!(refusal, Err(MetadataError::Invalid(_))), "{refusal:?}");
    }
    let mut state = formed(1);
    apply(&mut state, replicated(1, &[1])).unwrap();
    apply(&mut state, subscribe("default/t", "default/t", "")).unwrap();
    assert!(without_effect(&state, delete(&state, "default/t")).is_err());
    assert_eq!(without_effect(&state, declare(declaration("default/t"))), Ok(Answer::Done));
}

#[test]
fn a_queue_remains_one_after_a_pause_and_a_snapshot() {
    let mut state = with_queue(bound());
    let mut paused = bound().parts().1;
    paused.spec.paused = true;
    apply(&mut state, CommandKind::ApplySubscription(paused)).unwrap();
    let snapshot = TakeSnapshot { subscription: NAME.into(), name: "before".into() };
    apply(&mut state, CommandKind::TakeSnapshot(snapshot)).unwrap();
    let deletion = delete(&state, NAME);
    apply(&mut state, deletion).unwrap();
    assert!(state.subscriptions.is_empty());
}

#[test]
fn an_unused_queue_expires_with_its_topic_unless_that_is_claimed() {
    for claim in claims().map(Some).into_iter().chain([None]) {
        let mut state = with_queue(expiring());
        claim.iter().for_each(|claim| _ = apply(&mut state, claim.clone()).unwrap());
        let used = RecordUse { names: vec![NAME.into()], at_ms: 1 };
        apply(&mut state, CommandKind::RecordUse(used)).unwrap();
        let expire = ExpireSubscription { name: NAME.into(), at_ms: 9_000 };
        apply(&mut state, CommandKind::ExpireSubscription(expire)).unwrap();
        assert!(!state.subscriptions.contains_key(NAME));
        assert_eq!(state.topics.contains_key(NAME), claim.is_some());
        assert_eq!(state.routes.bindings().len(), state.topics.len());
    }
}

#[test]
fn a_broker_of_level_9_applies_no_command_of_queues() {
    let mut kept = declaration(NAME);
    kept.topic.until_acknowledged = false;
    for kind in [
        declare(kept),
        CommandKind::ApplyTopic(bound().parts().0),
        CommandKind::DeleteQueue(Default::default()),
        CommandKind::DeclareExchange(Default::default()),
        CommandKind::RetractExchange(Default::default()),
        CommandKind::ApplyExchange(Default::default()),
        CommandKind::DeleteExchange(Default::default()),
        CommandKind::Bind(Default::default()),
        CommandKind::Unbind(Default::default()),
        CommandKind::LoseMemory(Default::default()),
        placed(NAME, TopicSpec { memory: true, ..Default::default() }, &[]),
        CommandKind::ApplySubscription(ApplySubscription {
            queue: Some(Box::default()),
            ..Default::default()
        }),
    ] {
        let command = Command::from(kind);
        let read = |level| Command::read(&command.to_bytes(), level);
        assert!(read(LEVEL_TRANSACTIONS).is_err(), "{command:?}");
        assert_eq!(read(LEVEL_QUEUES), Ok(Command { level: 10, ..command.clone() }));
    }
}
