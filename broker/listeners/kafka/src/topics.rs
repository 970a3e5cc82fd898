//! CreateTopics, CreatePartitions and DeleteTopics. A topic that a resource declares is changed
//! only through that resource.

use crate::codec::*;
use crate::context::RequestContext;
use crate::errors::{AdminError, outcome};
use crate::limits::{Close, check_elements};
use crate::topic_configs::Configs;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{ApplyTopic, Delete, Topic};
use weir_engine::retry_until;
use weir_proto::v1;
use weir_security::Action;

/// Limit of the repetitions of a change that others have overtaken.
const REPETITIONS_MAX: u32 = 16;
/// Time for which a request is retried without a metadata leader. With its last attempt, the
/// request usually ends before the 30 s after which clients give up.
pub(crate) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest wait for the leaders of new partitions.
const LEADERS_WITHIN: Duration = Duration::from_secs(2);
/// The topics in which Kafka's brokers keep their own state.
const RESERVED: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// Source of a value that is set for a topic.
pub(crate) const SOURCE_TOPIC: i8 = 1;
/// Source of a value that nothing has set.
pub(crate) const SOURCE_DEFAULT: i8 = 5;

/// Returns a check that refuses each name that occurs more than once.
pub(crate) fn once_each<T: Ord>(
    all: impl Iterator<Item = T>,
) -> impl Fn(T) -> Result<(), AdminError> {
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<_> = all.filter_map(|name| seen.replace(name)).collect();
    move |name| match repeated.contains(&name) {
        true => Err(AdminError::new(Code::INVALID_REQUEST, "the request names it more than once")),
        false => Ok(()),
    }
}

/// Returns the spec of a topic that is created without any value.
pub(crate) fn defaults(cx: &RequestContext) -> Result<v1::TopicSpec, AdminError> {
    Ok(weir_rpc::declare::topic_defaults(&cx.broker, &cx.session)?)
}

/// Finds a topic that the caller may change.
fn changeable(cx: &RequestContext, name: &str) -> Result<Topic, AdminError> {
    let name = cx.topic_name(name)?;
    existing(cx, &name)?; // authorizes the change
    let topic = cx.broker.listed_topic(&cx.session, Action::Manage, &name)?;
    if topic.owner_uid.is_empty() {
        return Ok(topic);
    }
    let uid = topic.owner_uid;
    let text = format!("the Topic resource with uid {uid} declares {name}; change that resource");
    Err(AdminError::new(Code::POLICY_VIOLATION, text))
}

/// Retries a change while the metadata leader is being replaced. Kafka's brokers do the same for
/// their controller, and librdkafka relies on that: it never retries NOT_CONTROLLER.
async fn retry_through_elections<F: Future<Output = Result<(), Error>>>(
    cx: &RequestContext,
    deadline: Instant,
    attempt: impl FnMut() -> F,
) -> Result<(), AdminError> {
    let is_retriable = |error: &Error| {
        AdminError::from(error.clone()).code == Code::NOT_CONTROLLER && !cx.stop.is_cancelled()
    };
    Ok(retry_until(deadline, is_retriable, attempt).await?)
}

/// Stores the spec of the topic with a full name. It is new unless it was `read`.
async fn store(
    cx: &RequestContext,
    name: &str,
    read: Option<&Topic>,
    configs: &Configs,
    validate_only: bool,
    deadline: Instant,
) -> Result<(), AdminError> {
    let time_left = deadline.saturating_duration_since(Instant::now());
    let wait_max = if configs.has_local_limit() { time_left } else { Duration::ZERO };
    let spec = configs.stored_at(cx.broker.feature_level_within(wait_max).await)?;
    let change = ApplyTopic { name: name.into(), spec, ..Default::default() };
    let attempt = || async {
        match read {
            _ if validate_only => cx.broker.check_topic(&cx.session, &change).await,
            Some(read) => cx.broker.change_topic(&cx.session, change.clone(), read).await.map(drop),
            None => cx.broker.apply_topic_if(&cx.session, change.clone(), Some(0)).await.map(drop),
        }
    };
    retry_through_elections(cx, deadline, attempt).await
}

/// Edits the spec of a topic. Begins again if another change is faster, so that it is not undone.
pub(crate) async fn change(
    cx: &RequestContext,
    name: &str,
    validate_only: bool,
    deadline: Instant,
    edit: impl Fn(&mut Configs) -> Result<(), AdminError>,
) -> Result<(), AdminError> {
    let mut repetitions = 0;
    loop {
        let topic = changeable(cx, name)?;
        let mut configs = Configs::of(&topic.spec);
        edit(&mut configs)?;
        match store(cx, &topic.name, Some(&topic), &configs, validate_only, deadline).await {
            Err(refusal) if refusal.is_stale() && repetitions < REPETITIONS_MAX => repetitions += 1,
            stored => return stored,
        }
    }
}

/// Waits until the partitions of topics have leaders, so that a client can use them at once.
async fn await_leaders(cx: &RequestContext, names: impl Iterator<Item = &Text>, timeout_ms: i32) {
    let end = Instant::now() + LEADERS_WITHIN.min(Duration::from_millis(timeout_ms.max(0) as u64));
    for name in names.filter_map(|name| cx.topic_name(name).ok()).collect::<Vec<_>>() {
        cx.broker.wait_for_leaders(&name, end).await;
    }
}

fn no_assignments<T>() -> Result<T, AdminError> {
    let text = "the brokers place replicas themselves; omit the assignment";
    Err(AdminError::new(Code::INVALID_REPLICA_ASSIGNMENT, text))
}

/// Returns the id of a topic that the caller may manage; `None` if it is not known to exist.
fn existing(cx: &RequestContext, name: &str) -> Result<Option<u64>, AdminError> {
    match cx.broker.topic_route(&cx.session, Action::Manage, name) {
        Ok(route) => Ok(Some(route.id)),
        Err(error) if matches!(error.kind, ErrorKind::UnknownTopic | ErrorKind::NotReady) => {
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Creates a topic. Returns its id, or 0 if it is only validated, and its configurations.
async fn create_one(
    cx: &RequestContext,
    topic: &CreatableTopic,
    validate_only: bool,
    deadline: Instant,
) -> Result<(u64, Configs), AdminError> {
    let name = cx.topic_name(&topic.name)?;
    let exists =
        || AdminError::new(Code::TOPIC_ALREADY_EXISTS, format!("topic {name} already exists"));
    if existing(cx, &name)?.is_some() {
        return Err(exists());
    }
    if RESERVED.contains(&&*topic.name) {
        let text = "the name is that of an internal topic of Kafka; use another one";
        return Err(AdminError::new(Code::INVALID_TOPIC_EXCEPTION, text));
    }
    if !topic.assignments.is_empty() {
        if (topic.num_partitions, topic.replication_factor) != (-1, -1) {
            let text = "an assignment excludes numbers of partitions and replicas; omit it";
            return Err(AdminError::new(Code::INVALID_REQUEST, text));
        }
        return no_assignments();
    }
    let mut configs = Configs::new(defaults(cx)?);
    let or_default = |given: i32, default| if given == -1 { default } else { given.max(0) as u32 };
    configs.spec.partitions = or_default(topic.num_partitions, configs.spec.partitions);
    configs.spec.replicas = or_default(topic.replication_factor.into(), configs.spec.replicas);
    for CreatableTopicConfig { name, value } in &topic.configs {
        let value = value.as_deref().ok_or_else(|| AdminError::no_value(Code::INVALID_CONFIG))?;
        configs.set(name, value)?;
    }
    let stored = store(cx, &name, None, &configs, validate_only, deadline).await;
    match (stored, existing(cx, &name)?) {
        // Another client was faster, or the outcome of this request is unknown.
        (Err(refusal), Some(_)) if refusal.code == Code::REQUEST_TIMED_OUT => Err(exists()),
        (stored, id) => stored.map(|()| (id.unwrap_or(0), configs)),
    }
}

/// Returns true if Metadata creates the topics that it names at the caller's listener.
pub(crate) fn creates_automatically(cx: &RequestContext) -> bool {
    let settings = cx.broker.settings().borrow();
    settings.listener(&cx.session.origin.listener).is_some_and(|l| l.auto_create_topics)
}

/// Creates a topic with the defaults, unless it exists. The error is one for Metadata.
pub(crate) async fn create_automatically(cx: &RequestContext, name: &Text) -> Result<(), Code> {
    let name = name.clone();
    let topic =
        CreatableTopic { name, num_partitions: -1, replication_factor: -1, ..Default::default() };
    let deadline = Instant::now(); // clients repeat Metadata themselves
    match create_one(cx, &topic, false, deadline).await.map_err(|refusal| refusal.code) {
        Ok(_) | Err(Code::TOPIC_ALREADY_EXISTS) => Ok(()),
        Err(Code::REQUEST_TIMED_OUT | Code::NOT_CONTROLLER) => Err(Code::LEADER_NOT_AVAILABLE),
        Err(Code::POLICY_VIOLATION) => Err(Code::UNKNOWN_TOPIC_OR_PARTITION),
        Err(code) => Err(code),
    }
}

/// Handles CreateTopics.
pub(crate) async fn create(
    cx: &RequestContext,
    request: CreateTopicsRequest,
) -> Result<CreateTopicsResponse, Close> {
    check_elements(cx, request.topics.len())?;
    let check_once = once_each(request.topics.iter().map(|topic| &topic.name));
    let deadline = Instant::now() + CONTROLLER_TIMEOUT;
    let mut topics = Vec::new();
    for topic in &request.topics {
        let created = async {
            check_once(&topic.name)?;
            create_one(cx, topic, request.validate_only, deadline).await
        };
        let created = created.await;
        let (error_code, error_message) = outcome(cx, &created).await;
        let name = topic.name.clone();
        let mut out =
            CreatableTopicResult { name, error_code, error_message, ..Default::default() };
        if let Ok((id, configs)) = created {
            out.topic_id = if id == 0 { Uuid::default() } else { cx.topic_uuid(id) };
            out.num_partitions = configs.spec.partitions as i32;
            out.replication_factor = (configs.spec.replicas | 1) as i16; // an even one is raised
            let shown = configs.all().map(|config| CreatableTopicConfigs {
                name: config.name.into(),
                value: Some(config.value.into()),
                config_source: if config.is_set { SOURCE_TOPIC } else { SOURCE_DEFAULT },
                ..Default::default()
            });
            out.configs = Some(shown.collect());
        }
        topics.push(out);
    }
    let created = topics.iter().filter(|topic| topic.topic_id != Uuid::default());
    await_leaders(cx, created.map(|topic| &topic.name), request.timeout_ms).await;
    Ok(CreateTopicsResponse { topics, ..Default::default() })
}

fn grow(configs: &mut Configs, to: &CreatePartitionsTopic) -> Result<(), AdminError> {
    if to.count <= configs.spec.partitions as i32 {
        let text = format!("the topic has {} partitions; ask for more", configs.spec.partitions);
        return Err(AdminError::new(Code::INVALID_PARTITIONS, text));
    }
    if to.assignments.as_ref().is_some_and(|all| !all.is_empty()) {
        return no_assignments();
    }
    configs.spec.partitions = to.count as u32;
    Ok(())
}

/// Handles CreatePartitions.
pub(crate) async fn create_partitions(
    cx: &RequestContext,
    request: CreatePartitionsRequest,
) -> Result<CreatePartitionsResponse, Close> {
    check_elements(cx, request.topics.len())?;
    let check_once = once_each(request.topics.iter().map(|topic| &topic.name));
    let deadline = Instant::now() + CONTROLLER_TIMEOUT;
    let mut results = Vec::new();
    for topic in &request.topics {
        let grown = async {
            check_once(&topic.name)?;
            let edit = |configs: &mut Configs| grow(configs, topic);
            change(cx, &topic.name, request.validate_only, deadline, edit).await
        };
        let (error_code, error_message) = outcome(cx, &grown.await).await;
        let name = topic.name.clone();
        results.push(CreatePartitionsTopicResult { name, error_code, error_message });
    }
    let grown = results.iter().filter(|result| result.error_code == Code::NONE);
    await_leaders(cx, grown.map(|result| &result.name), request.timeout_ms).await;
    Ok(CreatePartitionsResponse { results, ..Default::default() })
}

/// Deletes a topic by its name or by its id, and completes both.
async fn delete_one(
    cx: &RequestContext,
    asked: &mut DeleteTopicState,
    deadline: Instant,
) -> Result<(), AdminError> {
    let unknown = || AdminError::new(Code::UNKNOWN_TOPIC_ID, "no topic has this id");
    let topic = match (&asked.name, asked.topic_id == Uuid::default()) {
        // Clients that delete a topic if it exists expect this code.
        (Some(name), true) if cx.topic_name(name).is_err() => {
            return Err(AdminError::new(
                Code::UNKNOWN_TOPIC_OR_PARTITION,
                "no topic has this name",
            ));
        }
        (Some(name), true) => changeable(cx, name)?,
        (None, false) => {
            let (name, id) = cx.topic_by_uuid(asked.topic_id).ok_or_else(unknown)?;
            let visible = cx.broker.listed_topic(&cx.session, Action::Manage, &name);
            visible.map_err(|_| unknown())?;
            let topic = changeable(cx, cx.short_name(&name).unwrap_or_default())?;
            Some(topic).filter(|topic| topic.id == id).ok_or_else(unknown)?
        }
        _ => return Err(AdminError::new(Code::INVALID_REQUEST, "set either the name or the id")),
    };
    asked.name = cx.short_name(&topic.name).map(Text::from);
    asked.topic_id = cx.topic_uuid(topic.id);

    let attempt = || async {
        let change = Delete { name: topic.name.clone(), ..Default::default() };
        cx.broker.delete_topic_if(&cx.session, change, Some(topic.id)).await.map(drop)
    };
    retry_through_elections(cx, deadline, attempt).await
}

/// Handles DeleteTopics.
pub(crate) async fn delete(
    cx: &RequestContext,
    DeleteTopicsRequest { topics, topic_names, .. }: DeleteTopicsRequest,
) -> Result<DeleteTopicsResponse, Close> {
    check_elements(cx, topics.len() + topic_names.len())?;
    let named = |name| DeleteTopicState { name: Some(name), ..Default::default() };
    let all: Vec<_> = topics.into_iter().chain(topic_names.into_iter().map(named)).collect();
    let check_once = once_each(all.iter().map(|asked| (&asked.name, asked.topic_id)));
    let deadline = Instant::now() + CONTROLLER_TIMEOUT;
    let mut responses = Vec::new();
    for original in &all {
        let mut asked = original.clone();
        let deleted = async {
            check_once((&original.name, original.topic_id))?;
            delete_one(cx, &mut asked, deadline).await
        };
        let (error_code, error_message) = outcome(cx, &deleted.await).await;
        let DeleteTopicState { name, topic_id } = asked;
        responses.push(DeletableTopicResult { name, topic_id, error_code, error_message });
    }
    Ok(DeleteTopicsResponse { responses, ..Default::default() })
}
