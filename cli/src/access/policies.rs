//! Writes AccessPolicies that allow exactly a set of requests.

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use weir_proto::v1::permission::Object;
use weir_proto::v1::{self, Action};
use weir_security::Principal;

/// Rules of one policy, and names of one rule. Both keep a policy within the limits of brokers.
const ITEMS_MAX: usize = 25;

/// A principal, its action, and the field of a rule that lists the objects.
type Grant = (String, Action, &'static str);

/// The names of objects, by namespace and grant.
#[derive(Default)]
pub(super) struct Wanted(BTreeMap<String, BTreeMap<Grant, BTreeSet<String>>>);

impl Wanted {
    /// Adds a request. The error says why no policy allows it.
    pub(super) fn add(
        &mut self,
        principal: String,
        permission: v1::Permission,
    ) -> Result<(), String> {
        let action = permission.action();
        let (field, full) = match (action, permission.object) {
            (Action::Administer, _) | (_, None) => {
                return Err(format!(
                    "no AccessPolicy allows {principal} to {action:?} on the cluster; name a topic \
                     or a subscription, or use authorization.administrators"
                ));
            }
            (Action::Read | Action::Consume | Action::Seek, _)
                if permission.is_transactional_id =>
            {
                return Err(format!(
                    "{action:?} does not apply to a transactional id; use Publish"
                ));
            }
            (_, Some(Object::Topic(name))) if permission.is_transactional_id => {
                ("transactionalIdPrefixes", name)
            }
            (_, Some(Object::Topic(name))) => ("topics", name),
            (_, Some(Object::Subscription(name))) => ("subscriptions", name),
        };
        // Callers choose the names, and one that is a pattern would allow more.
        let full = weir_proto::names::full_name(&full)?;
        let (namespace, name) = full.split_once('/').expect("a full name");
        Principal::parse(&principal).ok_or_else(|| format!("no rule can name {principal}"))?;
        let grants = self.0.entry(namespace.to_owned()).or_default();
        grants.entry((principal, action, field)).or_default().insert(name.to_owned());
        Ok(())
    }

    /// Returns the policies. Their names end with a hash of their rules, so that applying them
    /// replaces no earlier policy with other rules.
    pub(super) fn into_policies(self, prefix: &str, cluster: (String, String)) -> Vec<Value> {
        let mut policies = Vec::new();
        for (namespace, grants) in self.0 {
            let mut rules = Vec::new();
            for ((principal, action, field), names) in grants {
                let from = subject(&principal);
                let allow = format!("{action:?}");
                let rule = |names| json!({"from": [from], "allow": [allow], field: names});
                let names = Vec::from_iter(names);
                rules.extend(names.chunks(ITEMS_MAX).map(rule));
            }
            for rules in rules.chunks(ITEMS_MAX) {
                let reference = json!({"namespace": cluster.0, "name": cluster.1});
                let spec = json!({"clusterRef": reference, "rules": rules});
                let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&spec) as u32;
                let metadata =
                    json!({"name": format!("{prefix}-{hash:08x}"), "namespace": namespace});
                policies.push(json!({"apiVersion": "weir.dev/v1alpha1", "kind": "AccessPolicy",
                    "metadata": metadata, "spec": spec}));
            }
        }
        policies
    }
}

fn subject(principal: &str) -> Value {
    match (principal.strip_prefix("system:serviceaccount:"), principal.split_once(':')) {
        (Some(account), _) => json!({"serviceAccount": account.replace(':', "/")}),
        (_, Some((kind @ ("user" | "subscription"), name))) => json!({kind: name}),
        _ => json!({"principal": principal}),
    }
}

/// Formats a policy. Values are written as JSON, because kubectl reads a bare `no` as a boolean.
pub(super) fn yaml(policy: &Value) -> String {
    let field =
        |of: &Value, indent: &str, name: &str| Some(format!("{indent}{name}: {}", of.get(name)?));
    let mut lines = ["apiVersion", "kind", "metadata"].map(|name| field(policy, "", name)).to_vec();
    let spec = &policy["spec"];
    lines.extend([Some("spec:".into()), field(spec, "  ", "clusterRef"), Some("  rules:".into())]);
    for rule in spec["rules"].as_array().into_iter().flatten() {
        lines.push(field(rule, "  - ", "from"));
        let names = ["allow", "topics", "subscriptions", "transactionalIdPrefixes"];
        lines.extend(names.map(|name| field(rule, "    ", name)));
    }
    lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_requested_transactional_id_becomes_a_prefix_and_no_topic() {
        let permission = v1::Permission {
            action: Action::Publish.into(),
            object: Some(Object::Topic("shop/billing-".into())),
            is_transactional_id: true,
        };
        let mut wanted = Wanted::default();
        wanted.add("user:a/b".into(), permission).unwrap();
        let text = yaml(&wanted.into_policies("p", ("weir".into(), "default".into()))[0]);

        let mut declared = Default::default();
        let mut errors = Vec::new();
        weir_crds::manifest::read_text("p".as_ref(), &text, &mut declared, &mut errors);
        assert_eq!(errors, []);
        let rule = &declared.policies[0].rules[0];
        assert_eq!(rule.transactional_id_prefixes, ["billing-"]);
        assert!(rule.topics.is_empty());
    }

    #[test]
    fn many_requests_become_valid_policies_that_allow_nothing_else() {
        let mut wanted = Wanted::default();
        let read = |name: &str| v1::Permission {
            action: Action::Read.into(),
            object: Some(Object::Topic(format!("shop/{name}"))),
            is_transactional_id: false,
        };
        let principals = ["user:a/b", "system:serviceaccount:a:b", "oidc:corp:\"x\": y"];
        let requests: BTreeSet<_> =
            (0..3_000).map(|at| (principals[at % 3].to_owned(), format!("t{at}"))).collect();
        for (principal, topic) in &requests {
            wanted.add(principal.clone(), read(topic)).unwrap();
        }
        assert!(wanted.add("user:a/b".into(), read("#")).is_err());
        let (mut declared, mut errors) = Default::default();
        for policy in wanted.into_policies("p", ("weir".into(), "default".into())) {
            weir_crds::manifest::read_text(
                "p".as_ref(),
                &yaml(&policy),
                &mut declared,
                &mut errors,
            );
        }
        assert_eq!(errors, []);
        let rules = declared.policies.iter().flat_map(|policy| &policy.rules);
        let allowed = rules.flat_map(|r| r.topics.iter().map(|t| (r.subjects.concat(), t.clone())));
        assert_eq!(allowed.collect::<BTreeSet<_>>(), requests);
    }
}
