//! ListConfigResources, DescribeConfigs, AlterConfigs and IncrementalAlterConfigs. Brokers show the
//! defaults of topics, and cannot be configured here.

use crate::codec::*;
use crate::context::RequestContext;
use crate::errors::{self, AdminError, outcome};
use crate::group_configs;
use crate::limits::{Close, check_elements};
use crate::topic_configs::{Config, Configs, Type, type_of};
use crate::topics::{self, CONTROLLER_TIMEOUT, SOURCE_DEFAULT, SOURCE_TOPIC, once_each};
use std::time::Duration;
use tokio::time::Instant;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::groups::{GroupConfig, GroupName};
use weir_security::Action;

/// Types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
/// Loggers, and subscriptions of client metrics. Neither has configurations.
const WITHOUT_CONFIGS: [i8; 2] = [8, 16];
/// Source of a value that was set for a group.
const SOURCE_GROUP: i8 = 8;
/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The names that the defaults of topics have at a broker.
const BROKER_NAMES: [(&str, &str); 6] = [
    ("cleanup.policy", "log.cleanup.policy"),
    ("max.message.bytes", "message.max.bytes"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    ("min.insync.replicas", "min.insync.replicas"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
];

fn of_broker(cx: &RequestContext) -> Result<Vec<Config>, AdminError> {
    errors::visible_cluster(cx)?;
    let defaults = Configs::new(topics::defaults(cx)?);
    let own = |name, of_type, value| Config { name, value, of_type, is_set: false };
    let creates = topics::creates_automatically(cx);
    let kafka = cx.broker.settings().borrow().kafka;
    let mut all = vec![
        own("auto.create.topics.enable", Type::Boolean, creates.to_string()),
        own("default.replication.factor", Type::Int, defaults.spec.replicas.to_string()),
        own(
            "group.initial.rebalance.delay.ms",
            Type::Int,
            kafka.initial_rebalance_delay_ms.to_string(),
        ),
        own("num.partitions", Type::Int, defaults.spec.partitions.to_string()),
        own(
            "offsets.retention.minutes",
            Type::Int,
            (kafka.offset_retention_ms / 60_000).to_string(),
        ),
        own("transaction.max.timeout.ms", Type::Int, kafka.max_transaction_timeout_ms.to_string()),
    ];
    all.extend(defaults.all().filter_map(|config| {
        let (_, name) = BROKER_NAMES.iter().find(|(of_topic, _)| *of_topic == config.name)?;
        Some(own(*name, config.of_type, config.value))
    }));
    Ok(all)
}

fn group_error(error: Error) -> AdminError {
    match error.kind {
        ErrorKind::Denied => AdminError::new(Code::GROUP_AUTHORIZATION_FAILED, error.message),
        ErrorKind::InvalidName => AdminError::new(Code::INVALID_REQUEST, error.message),
        _ => error.into(),
    }
}

fn find(
    cx: &RequestContext,
    resource: &DescribeConfigsResource,
    feature_level: u32,
) -> Result<Vec<Config>, AdminError> {
    match resource.resource_type {
        TOPIC => {
            let name = cx.topic_name(&resource.resource_name)?;
            let topic = cx.broker.listed_topic(&cx.session, Action::Describe, &name);
            let topic = topic.map_err(|e| AdminError::new(errors::of_lookup(e.kind), e.message))?;
            Ok(Configs::of(&topic.spec).shown_at(feature_level).all().collect())
        }
        // the empty name asks for the values that were set for all brokers
        BROKER if resource.resource_name.is_empty() => of_broker(cx).map(|_| Vec::new()),
        BROKER => of_broker(cx),
        GROUP => GroupName::new(&cx.session.namespace, &resource.resource_name)
            .and_then(|group| cx.broker.groups.config(&cx.session, &group))
            .map(|config| group_configs::all(&config))
            .map_err(group_error),
        _ => Err(AdminError::new(
            Code::INVALID_REQUEST,
            "only topics, groups and brokers are described",
        )),
    }
}

async fn resources(cx: &RequestContext, types: &[i8]) -> Result<Vec<ConfigResource>, AdminError> {
    let cluster = errors::visible_cluster(cx)?;
    if types
        .iter()
        .any(|kind| ![TOPIC, BROKER, GROUP].contains(kind) && !WITHOUT_CONFIGS.contains(kind))
    {
        return Err(AdminError::new(Code::UNSUPPORTED_VERSION, "a type of resources is unknown"));
    }
    // version 0 asks only for subscriptions of client metrics
    let is_asked = |kind| cx.version > 0 && (types.is_empty() || types.contains(&kind));
    let mut all = Vec::new();
    let mut add = |resource_type, resource_name| {
        all.push(ConfigResource { resource_name, resource_type });
    };
    if is_asked(BROKER) {
        cluster.running_brokers().await.iter().for_each(|id| add(BROKER, id.0.to_string().into()));
    }
    if is_asked(GROUP) {
        for id in cx.broker.groups.configured(&cx.session) {
            add(GROUP, id.into());
        }
    }
    if is_asked(TOPIC) {
        cx.topics(&cluster, "").for_each(|(name, _)| add(TOPIC, name.into()));
    }
    Ok(all)
}

/// Handles ListConfigResources.
pub(crate) async fn list(
    cx: &RequestContext,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let found = resources(cx, &request.resource_types).await;
    let (error_code, _) = outcome(cx, &found).await;
    let config_resources = found.unwrap_or_default();
    ListConfigResourcesResponse { throttle_time_ms: 0, error_code, config_resources }
}

/// Handles DescribeConfigs.
pub(crate) async fn describe(
    cx: &RequestContext,
    request: DescribeConfigsRequest,
) -> Result<DescribeConfigsResponse, Close> {
    check_elements(cx, request.resources.len())?;
    let check_once =
        once_each(request.resources.iter().map(|r| (r.resource_type, &r.resource_name)));
    let level = cx.broker.feature_level_within(Duration::ZERO).await;
    let mut results = Vec::new();
    for resource in &request.resources {
        let DescribeConfigsResource { resource_type, resource_name, configuration_keys } = resource;
        let found =
            check_once((*resource_type, resource_name)).and_then(|()| find(cx, resource, level));
        let (error_code, error_message) = outcome(cx, &found).await;
        let keys = configuration_keys.as_deref().unwrap_or_default();
        let is_asked = |c: &Config| keys.is_empty() || keys.iter().any(|key| **key == *c.name);
        let shown = |config: Config| {
            let name = Text::from(config.name);
            let value = Some(Text::from(config.value));
            let source = match *resource_type {
                _ if !config.is_set => SOURCE_DEFAULT,
                GROUP => SOURCE_GROUP,
                _ => SOURCE_TOPIC,
            };
            let synonym =
                || DescribeConfigsSynonym { name: name.clone(), value: value.clone(), source };
            DescribeConfigsResourceResult {
                synonyms: request.include_synonyms.then(synonym).into_iter().collect(),
                name,
                value,
                read_only: *resource_type == BROKER,
                config_source: source,
                config_type: config.of_type as i8,
                ..Default::default()
            }
        };
        results.push(DescribeConfigsResult {
            error_code,
            error_message,
            resource_type: *resource_type,
            resource_name: resource_name.clone(),
            configs: found.into_iter().flatten().filter(is_asked).map(shown).collect(),
        });
    }
    Ok(DescribeConfigsResponse { results, ..Default::default() })
}

/// Adds elements to a list, or removes them.
fn edit_list(configs: &mut Configs, name: &str, edit: &str, adds: bool) -> Result<(), AdminError> {
    if type_of(name)? != Type::List {
        return Err(AdminError::new(Code::INVALID_CONFIG, format!("{name} is not a list; set it")));
    }
    let old = configs.all().find(|config| config.name == name).map(|c| c.value).unwrap_or_default();
    let edited = || edit.split(',').map(str::trim);
    let kept =
        old.split(',').filter(|element| !element.is_empty() && !edited().any(|e| e == *element));
    let new: Vec<_> = kept.chain(edited().filter(|_| adds)).collect();
    Ok(configs.set(name, &new.join(","))?)
}

async fn alter_one(
    cx: &RequestContext,
    resource: &IncrementalResource,
    replaces_all: bool,
    validate_only: bool,
    deadline: Instant,
) -> Result<(), AdminError> {
    if resource.resource_type == GROUP {
        let altered = alter_group(cx, resource, replaces_all, validate_only);
        let late =
            |_| AdminError::new(Code::REQUEST_TIMED_OUT, "the change is not confirmed; retry");
        return tokio::time::timeout_at(deadline, altered).await.map_err(late)?;
    }
    if resource.resource_type != TOPIC {
        let text = "only topics and groups are configured here; change the cluster's settings";
        return Err(AdminError::new(Code::INVALID_REQUEST, text));
    }
    let edit = |configs: &mut Configs| edit_all(cx, configs, resource, replaces_all);
    topics::change(cx, &resource.resource_name, validate_only, deadline, edit).await
}

async fn alter_group(
    cx: &RequestContext,
    resource: &IncrementalResource,
    replaces_all: bool,
    validate_only: bool,
) -> Result<(), AdminError> {
    let check_once = once_each(resource.configs.iter().map(|config| &config.name));
    for IncrementalConfig { name, config_operation, value } in &resource.configs {
        check_once(name)?;
        match (*config_operation, value) {
            (DELETE, _) | (SET, Some(_)) => {}
            (_, None) => return Err(AdminError::no_value(Code::INVALID_REQUEST)),
            _ => {
                return Err(AdminError::new(
                    Code::INVALID_CONFIG,
                    "groups have no lists; set a value",
                ));
            }
        }
    }

    let edit = |stored: &GroupConfig| {
        let mut given = if replaces_all { Default::default() } else { stored.given.clone() };
        for IncrementalConfig { name, config_operation, value } in &resource.configs {
            match value.as_ref().filter(|_| *config_operation == SET) {
                Some(value) => given.insert(name.to_string(), value.to_string()),
                None => given.remove(&**name),
            };
        }
        group_configs::parse(given)
    };
    let group =
        GroupName::new(&cx.session.namespace, &resource.resource_name).map_err(group_error)?;
    let is_named = |name: &str| resource.configs.iter().any(|config| *config.name == *name);
    let named = group_configs::named_limits(is_named);
    let configured = cx.broker.groups.configure(&cx.session, &group, validate_only, named, &edit);
    configured.await.map_err(group_error)
}

fn edit_all(
    cx: &RequestContext,
    configs: &mut Configs,
    resource: &IncrementalResource,
    replaces_all: bool,
) -> Result<(), AdminError> {
    let defaults = topics::defaults(cx)?;
    if replaces_all {
        configs.reset_all(&defaults);
    }
    let check_once = once_each(resource.configs.iter().map(|config| &config.name));
    for IncrementalConfig { name, config_operation, value } in &resource.configs {
        check_once(name)?;
        match (*config_operation, value) {
            (DELETE, _) => configs.reset(name, &defaults),
            (_, None) => return Err(AdminError::no_value(Code::INVALID_REQUEST)),
            (SET, Some(value)) => configs.set(name, value)?,
            (APPEND, Some(value)) => edit_list(configs, name, value, true)?,
            (SUBTRACT, Some(value)) => edit_list(configs, name, value, false)?,
            _ => return Err(AdminError::new(Code::INVALID_REQUEST, "the operation is unknown")),
        }
    }
    Ok(())
}

/// Handles IncrementalAlterConfigs. With `replaces_all`, it first resets all configurations.
pub(crate) async fn alter_incrementally(
    cx: &RequestContext,
    IncrementalAlterConfigsRequest { resources, validate_only }: IncrementalAlterConfigsRequest,
    replaces_all: bool,
) -> Result<AlterConfigsResponse, Close> {
    check_elements(cx, resources.len())?;
    let deadline = Instant::now() + CONTROLLER_TIMEOUT;
    let mut responses = Vec::new();
    for resource in resources {
        let altered = alter_one(cx, &resource, replaces_all, validate_only, deadline).await;
        let (error_code, error_message) = outcome(cx, &altered).await;
        responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        });
    }
    Ok(AlterConfigsResponse { responses, ..Default::default() })
}

/// Handles AlterConfigs, which resets every configuration that it does not name.
pub(crate) async fn alter(
    cx: &RequestContext,
    AlterConfigsRequest { resources, validate_only }: AlterConfigsRequest,
) -> Result<AlterConfigsResponse, Close> {
    let set = |AlterableConfig { name, value }| {
        let config_operation = if value.is_some() { SET } else { DELETE };
        IncrementalConfig { name, config_operation, value }
    };
    let resources = resources.into_iter().map(|resource| IncrementalResource {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        configs: resource.configs.into_iter().map(set).collect(),
    });
    let request = IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only };
    alter_incrementally(cx, request, true).await
}
