//! Limits of the topics and subscriptions that clients create. Objects of resources do not count,
//! and a change that adds nothing is always allowed. Each broker decides by its own metadata, so
//! simultaneous requests at several brokers can exceed a limit by one request for each of them.

use crate::error::{Error, ErrorKind};
use crate::facade::broker::Broker;
use tokio::sync::MutexGuard;
use weir_core::machine::metadata::state::MetadataState;
use weir_security::Session;
use weir_security::settings::{Declare, Settings, is_default};

/// The kind of an object that is applied.
#[derive(Clone, Copy)]
pub(super) enum Object {
    Topic { partitions: u32 },
    Subscription,
}

impl Broker {
    /// Fails with `NotDeclarable` if a client may not add this object. The caller holds the result
    /// until its change is applied, so that the next request counts it.
    pub(super) async fn admit_declaration(
        &self,
        session: &Session,
        name: &str,
        owner_uid: &str,
        object: Object,
    ) -> Result<Option<MutexGuard<'_, ()>>, Error> {
        let settings = self.settings().borrow().clone();
        let is_unlimited = is_default(&settings.declare) && is_default(&settings.quotas.declared);
        if session.principal.is_internal() || !owner_uid.is_empty() || is_unlimited {
            return Ok(None);
        }
        let turn = self.declaring.lock().await;
        let checked = check(&self.engine.view.metadata(), &settings, name, object);
        checked.map(|()| Some(turn)).map_err(|why| Error::new(ErrorKind::NotDeclarable, why))
    }
}

fn check(
    meta: &MetadataState,
    settings: &Settings,
    name: &str,
    object: Object,
) -> Result<(), String> {
    let limits = settings.quotas.declared;
    let (namespace, _) = name.split_once('/').unwrap_or_default();
    let names = format!("{namespace}/")..format!("{namespace}0"); // '0' follows '/'
    let within = |what: &str, limit: Option<u32>, used: usize, added: usize| match limit {
        _ if added == 0 => Ok(()),
        _ if settings.declare == Declare::None => Err(format!(
            "clients may not create {what} here (declare: none); declare {name} with a resource"
        )),
        Some(limit) if used + added > limit as usize => Err(format!(
            "clients may create {limit} {what} in namespace {namespace}, which has {used}; \
             delete some, or raise quotas.declared.{what}"
        )),
        _ => Ok(()),
    };
    let Object::Topic { partitions } = object else {
        let used = meta.subscriptions.range(names).filter(|(_, s)| s.owner_uid.is_empty()).count();
        let added = usize::from(!meta.subscriptions.contains_key(name));
        return within("subscriptions", limits.subscriptions, used, added);
    };
    let topics = || meta.topics.range(names.clone()).filter(|(_, t)| t.owner_uid.is_empty());
    let before = meta.topics.get(name).map(|topic| topic.groups.len());
    within("topics", limits.topics, topics().count(), usize::from(before.is_none()))?;
    let added = (partitions as usize).saturating_sub(before.unwrap_or(0));
    within("partitions", limits.partitions, topics().map(|(_, t)| t.groups.len()).sum(), added)
}
