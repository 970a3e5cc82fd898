//! The resource kind AccessPolicy, see [`Declared`].

use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::conditions::ConditionUpdate;
use crate::declared::{Applied, Declared, Existing, Lookup, Named, Owner};
use crate::reason::{Blocked, Reason};
use tonic::transport::Channel;
use weir_crds::access::{AccessPolicy, AccessPolicyStatus};
use weir_crds::{ClusterRef, StreamCluster};
use weir_proto::v1::security_client::SecurityClient;
use weir_proto::{levels, v1};
use weir_security::pattern::matches;

/// Warnings that a status lists.
const WARNINGS_MAX: usize = 5;

impl Declared for AccessPolicy {
    type Spec = Vec<v1::AccessRule>;

    const FINALIZER: &'static str = "weir.dev/access-policy";
    const GIVES_ACCESS: bool = true;

    fn level_needed(&self) -> u32 {
        let mut rules = self.spec.rules.iter();
        let has_new_field = rules.any(|rule| {
            !rule.transactional_id_prefixes.is_empty() || rule.without_temporary_queues
        });
        if has_new_field { levels::SAFEGUARDS } else { levels::SECURITY }
    }

    fn cluster_ref(&self) -> Option<&ClusterRef> {
        self.spec.cluster_ref.as_ref()
    }

    fn validate_in(&self, _: &StreamCluster) -> Result<Named<Self::Spec>, Blocked> {
        let valid = self.validate()?;
        Ok(Named { name: valid.name, spec: valid.rules })
    }

    async fn find(lookup: Lookup<'_>) -> Result<Option<Existing<Self::Spec>>, BrokerError> {
        let found = lookup.get(|mut at, request| async move { at.get_policy(request).await });
        Ok(found.await?.map(|p| Existing { spec: Some(p.rules), owner_uid: p.owner_uid }))
    }

    /// The status needs the version of the change.
    fn must_apply(&self, _: &str, _: &ClusterSnapshot) -> bool {
        self.status.as_ref().is_none_or(|s| s.applied_generation != self.metadata.generation)
    }

    async fn apply(
        to: Channel,
        Named { name, spec: rules }: Named<Self::Spec>,
        Owner { uid: owner_uid, generation }: Owner,
    ) -> Applied {
        let request = v1::ApplyPolicyRequest { name, rules, owner_uid, generation };
        SecurityClient::new(to).apply_policy(request).await
    }

    async fn delete(to: Channel, request: v1::DeleteRequest) -> Applied {
        SecurityClient::new(to).delete_policy(request).await
    }

    fn observe(
        &self,
        applied: &Named<Self::Spec>,
        snapshot: &ClusterSnapshot,
        version: Option<u64>,
    ) -> (AccessPolicyStatus, Vec<ConditionUpdate>) {
        let before = self.status.as_ref().filter(|_| version.is_none());
        let version = version.map(|new| new as i64).or(before.and_then(|s| s.version));
        let total = snapshot.metadata.brokers.iter().filter(|b| b.phase != "expected").count();
        let has_it = |report: &&v1::SecurityReport| Some(report.policy_version as i64) >= version;
        // A restarted broker catches up before it serves. So the number does not fall, and the
        // restart does not change the status of thousands of policies.
        let confirmed = before.and_then(|s| s.brokers).unwrap_or(0) as usize;
        let brokers = snapshot.reports().filter(has_it).count().max(confirmed).min(total);
        let holds = brokers >= snapshot.reports().count().clamp(1, total.max(1));
        let reason = if holds { Reason::Enforced } else { Reason::Creating };
        let status = AccessPolicyStatus {
            applied_generation: self.metadata.generation,
            version,
            brokers: Some(brokers as i32),
            warnings: warnings(applied, snapshot),
            ..Default::default()
        };
        let text = format!("in force on {brokers} of {total} brokers");
        (status, vec![ConditionUpdate::new("Ready", holds, reason, text)])
    }
}

fn warnings(policy: &Named<Vec<v1::AccessRule>>, snapshot: &ClusterSnapshot) -> Vec<String> {
    let lenient = snapshot.reports().map(|r| &r.authorization_mode).find(|mode| *mode != "Enforce");
    let mut all = Vec::from_iter(
        lenient.map(|mode| format!("the cluster serves requests without a grant (mode {mode})")),
    );
    let prefix = policy.name.split_inclusive('/').next().unwrap_or_default();
    let v1::GetMetadataResponse { topics, subscriptions, .. } = &snapshot.metadata;
    let topics: Vec<_> = topics.iter().filter_map(|t| t.name.strip_prefix(prefix)).collect();
    let subscriptions = subscriptions.iter().filter_map(|s| s.name.strip_prefix(prefix)).collect();
    for (rule, number) in policy.spec.iter().zip(1..) {
        for (kind, patterns, names) in [
            ("topic", &rule.topics, &topics),
            ("subscription", &rule.subscriptions, &subscriptions),
        ] {
            let is_used = |pattern: &String| names.iter().any(|name| matches(pattern, name));
            if all.len() < WARNINGS_MAX && !patterns.is_empty() && !patterns.iter().any(is_used) {
                all.push(format!("rule {number} matches no {kind} yet"));
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_ready_once_all_responding_brokers_have_its_version_and_stays_so_in_a_restart() {
        let mut policy = AccessPolicy::new("orders", Default::default());
        let applied = Named { name: "shop/orders".into(), spec: Vec::new() };
        for (applied_at, versions, brokers, is_ready) in [
            (Some(7), &[][..], 0, false),
            (None, &[7, 6, 9], 2, false),
            (None, &[7, 9], 2, true),
            (None, &[7, 7, 9], 3, true),
            (None, &[9, 0], 3, true),
            (Some(10), &[9, 9, 10], 1, false),
        ] {
            let mut snapshot = ClusterSnapshot::default();
            snapshot.metadata.brokers = vec![Default::default(); 3];
            let report = |v: &u64| v1::SecurityReport { policy_version: *v, ..Default::default() };
            snapshot.reports.set(versions.iter().map(report).collect()).unwrap();
            let (status, ready) = policy.observe(&applied, &snapshot, applied_at);
            assert_eq!(ready[0].message, format!("in force on {brokers} of 3 brokers"));
            assert_eq!(ready[0].holds, is_ready, "{versions:?}");
            policy.status = Some(status);
        }
    }
}
