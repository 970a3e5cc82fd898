//! Policies, which give settings to the queues and exchanges of a namespace; feature level 11.

use super::queue::Queue;
use super::specs::SubscriptionSpec;
use crate::pattern::name::{self, encode, namespace};
use crate::pattern::regex::Pattern;
use crate::pattern::stored;
use imbl::OrdMap;
use prost::Message as _;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use weir_limits::policy::{Target, applies, check_definition};

/// A policy, as in RabbitMQ.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QueuePolicy {
    /// Full name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Regular expression that is searched in names, without their namespace and escapes.
    #[prost(string, tag = "2")]
    pub pattern: String,
    /// One of [`weir_limits::policy::APPLY_TO`].
    #[prost(string, tag = "3")]
    pub apply_to: String,
    /// Of the policies that match, the one with the highest priority applies.
    #[prost(sint32, tag = "4")]
    pub priority: i32,
    /// Values as text, by [key](weir_limits::policy::KEYS).
    #[prost(btree_map = "string, string", tag = "5")]
    pub definition: BTreeMap<String, String>,
    /// Uid of the resource that declares it.
    #[prost(string, tag = "6")]
    pub owner_uid: String,
    /// Generation of that resource.
    #[prost(uint64, tag = "7")]
    pub generation: u64,
}

/// What was declared about a queue that has a policy.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Governed {
    /// Full name of the policy.
    #[prost(string, tag = "1")]
    pub policy: String,
    /// The declared spec.
    #[prost(message, required, tag = "2")]
    pub spec: SubscriptionSpec,
    /// The declared properties.
    #[prost(message, required, tag = "3")]
    pub queue: Queue,
}

/// Limit of one policy, in bytes.
const POLICY_BYTES_MAX: usize = 4 << 10;

impl QueuePolicy {
    /// Checks its name, its pattern and its definition.
    ///
    /// # Errors
    /// A message that names what is wrong.
    pub fn check(&self) -> Result<(), String> {
        let check_name = |text: &str| match name::is_valid(&encode(text)) {
            true => Ok(()),
            false => Err(format!("'{}' is not a name", name::shown(text))),
        };
        check_definition(&self.apply_to, self.definition.iter(), check_name)?;
        Pattern::new(&self.pattern)?;

        if !stored::is_full_name(&self.name) || self.encoded_len() > POLICY_BYTES_MAX {
            return Err(format!(
                "a policy needs a full name, and may have {POLICY_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }

    /// Sorts the policy that wins first.
    pub(crate) fn rank(&self) -> (Reverse<i32>, &str) {
        (Reverse(self.priority), &self.name)
    }

    /// Full name of the exchange that a key names; empty for the default exchange.
    pub fn exchange(&self, key: &str) -> Option<String> {
        Some(match self.definition.get(key)?.as_str() {
            "" => String::new(),
            text => format!("{}/{}", namespace(&self.name), encode(text)),
        })
    }
}

/// A policy that is ready for matching.
#[derive(Debug, PartialEq)]
pub(crate) struct CompiledPolicy {
    pub(crate) policy: QueuePolicy,
    /// `None` only in a checkpoint of a higher feature level, which is refused after its decoding.
    pub(crate) pattern: Option<Pattern>,
    pub(crate) targets: Vec<Target>,
}

/// The range of all full names of a namespace.
pub(crate) fn in_namespace(namespace: &str) -> Range<String> {
    format!("{namespace}/")..format!("{namespace}0") // '0' follows '/'
}

/// All policies of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueuePolicies(OrdMap<String, Arc<CompiledPolicy>>);

impl QueuePolicies {
    /// The policy with a full name.
    pub fn get(&self, name: &str) -> Option<&QueuePolicy> {
        self.0.get(name).map(|compiled| &compiled.policy)
    }

    /// All policies, by name.
    pub fn all(&self) -> impl Iterator<Item = &QueuePolicy> {
        self.0.values().map(|compiled| &compiled.policy)
    }

    pub(crate) fn compiled(&self) -> &OrdMap<String, Arc<CompiledPolicy>> {
        &self.0
    }

    /// The policies of a namespace, the one that wins first.
    pub(crate) fn ranked(&self, namespace: &str) -> Vec<&CompiledPolicy> {
        let mut all =
            Vec::from_iter(self.0.range(in_namespace(namespace)).map(|(_, found)| &**found));
        all.sort_by(|a, b| a.policy.rank().cmp(&b.policy.rank()));
        all
    }

    pub(crate) fn insert(&mut self, policy: QueuePolicy) {
        let mut targets = vec![Target::Classic, Target::Quorum, Target::Exchange];
        let keys = || policy.definition.keys().map(String::as_str);
        targets.retain(|target| applies(&policy.apply_to, keys(), *target));

        let pattern = Pattern::new(&policy.pattern).ok();
        self.0.insert(policy.name.clone(), Arc::new(CompiledPolicy { policy, pattern, targets }));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }
}

impl From<Vec<QueuePolicy>> for QueuePolicies {
    fn from(stored: Vec<QueuePolicy>) -> Self {
        let mut policies = Self::default();
        for policy in stored {
            policies.insert(policy);
        }
        policies
    }
}
