//! Validates AccessPolicies and StreamUsers, and converts them for the brokers.

use crate::access::{self, AccessPolicy, AccessRule, RuleAction, ScramMechanism, StreamUser};
use crate::wire::{Invalid, full_name, invalid, millis};
use weir_proto::limits::{self, Limit};
use weir_proto::{names, v1};
use weir_security::scram::Hash;

/// Longest `spec.overlap`, 30 days.
const OVERLAP_MS_MAX: u64 = 30 * 86_400_000;

/// A user whose fields are valid.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidatedUser {
    /// Full name, `namespace/name`.
    pub name: String,
    /// Mechanisms that need a verifier.
    pub mechanisms: Vec<Hash>,
    /// Source of the password; `None` if it is generated.
    pub secret: Option<access::SecretKeyRef>,
    /// How long a replaced password stays valid.
    pub overlap_ms: u64,
}

impl AccessPolicy {
    /// Validates every rule, and converts the policy into a request without an owner.
    pub fn validate(&self) -> Result<v1::ApplyPolicyRequest, Invalid> {
        let name = full_name(&self.metadata)?;
        let namespace = self.metadata.namespace.as_deref().unwrap_or(names::NAMESPACE_DEFAULT);
        if self.spec.rules.len() > access::RULES_MAX {
            let message = format!("has more than {} rules; split the policy", access::RULES_MAX);
            return Err(invalid("spec.rules", message));
        }
        let rules = self.spec.rules.iter().zip(1..).map(|(declared, number)| {
            rule(declared, namespace)
                .map_err(|why| invalid("spec.rules", format!("rule {number}: {why}")))
        });
        let rules = rules.collect::<Result<_, _>>()?;
        Ok(v1::ApplyPolicyRequest { name, rules, ..Default::default() })
    }
}

fn rule(rule: &AccessRule, namespace: &str) -> Result<v1::AccessRule, String> {
    use RuleAction::*;
    let AccessRule {
        from,
        allow,
        topics,
        subscriptions,
        transactional_id_prefixes: prefixes,
        without_temporary_queues,
    } = rule;
    let needs_topics = allow.contains(&Read) || allow.contains(&Publish) && prefixes.is_empty();
    let allows = |some: [RuleAction; 2]| some.iter().any(|action| allow.contains(action));
    let defects = [
        (from.is_empty() || allow.is_empty(), "from and allow must not be empty"),
        (topics.is_empty() && needs_topics, access::NO_TOPICS),
        (subscriptions.is_empty() && allows([Consume, Seek]), access::NO_SUBSCRIPTIONS),
        (topics.is_empty() && subscriptions.is_empty() && prefixes.is_empty(), access::NO_OBJECTS),
    ];
    if let Some((_, why)) = defects.into_iter().find(|(is_present, _)| *is_present) {
        return Err(why.to_owned());
    }
    if from.len().max(topics.len()).max(subscriptions.len()).max(prefixes.len()) > access::ITEMS_MAX
    {
        return Err(format!("a list has more than {} items; split the rule", access::ITEMS_MAX));
    }
    if let Some(name) = topics.iter().chain(subscriptions).find(|n| !names::is_object_or_pattern(n))
    {
        return Err(format!(
            "{name:?} is not a name without a namespace, or a pattern such as orders.* or orders.#"
        ));
    }
    prefixes.iter().try_for_each(|prefix| names::check_id_prefix(prefix))?;

    let actions = allow.iter().map(|action| match action {
        Publish => v1::Action::Publish,
        Read => v1::Action::Read,
        Consume => v1::Action::Consume,
        Seek => v1::Action::Seek,
        Describe => v1::Action::Describe,
        Manage => v1::Action::Manage,
    });
    let subjects = from.iter().map(|subject| subject.resolve(namespace).map(String::from));
    Ok(v1::AccessRule {
        subjects: subjects.collect::<Result<_, _>>()?,
        actions: actions.map(i32::from).collect(),
        topics: topics.clone(),
        subscriptions: subscriptions.clone(),
        transactional_id_prefixes: prefixes.clone(),
        without_temporary_queues: *without_temporary_queues,
    })
}

impl StreamUser {
    /// Validates every field.
    pub fn validate(&self) -> Result<ValidatedUser, Invalid> {
        let spec = &self.spec;
        if spec.mechanisms.is_empty() {
            return Err(invalid("spec.mechanisms", "is empty; omit it for all mechanisms"));
        }
        let secret = spec.password.as_ref().map(|password| password.secret_ref.clone());
        if let Some(secret) = secret.as_ref().filter(|secret| !names::is_part(&secret.name)) {
            return Err(invalid("spec.password.secretRef.name", names::refusal(&secret.name)));
        }
        let all = [(ScramMechanism::Sha256, Hash::Sha256), (ScramMechanism::Sha512, Hash::Sha512)];
        let listed = all.into_iter().filter(|(mechanism, _)| spec.mechanisms.contains(mechanism));
        let limit =
            Limit { path: "spec.overlap", min: 0, max: OVERLAP_MS_MAX, ..limits::RETENTION };
        Ok(ValidatedUser {
            name: full_name(&self.metadata)?,
            mechanisms: listed.map(|(_, hash)| hash).collect(),
            secret,
            overlap_ms: millis(limit, &Some(spec.overlap.clone()))?.unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate(rule: &str) -> Result<v1::AccessRule, String> {
        super::rule(&serde_yaml_ng::from_str(rule).map_err(|e| e.to_string())?, "shop")
    }

    #[test]
    fn subjects_without_a_namespace_get_that_of_the_policy() {
        let from = "[{serviceAccount: a}, {user: bank/b}, {namespace: c}]";
        let rule = validate(&format!("{{from: {from}, allow: [Read], topics: ['a.#']}}")).unwrap();
        assert_eq!(rule.subjects, ["system:serviceaccount:shop:a", "user:bank/b", "namespace:c"]);
        assert_eq!(rule.actions, [v1::Action::Read as i32]);
    }

    #[test]
    fn a_rule_is_refused_if_it_has_no_effect_or_reaches_beyond_its_namespace() {
        for (rest, error) in [
            ("allow: [Publish], subscriptions: [a]", access::NO_TOPICS),
            ("allow: [Seek], topics: [a]", access::NO_SUBSCRIPTIONS),
            ("allow: [Read], transactionalIdPrefixes: [a]", access::NO_TOPICS),
            ("allow: [Publish], transactionalIdPrefixes: ['a*']", "is not a prefix"),
            ("allow: [Describe]", access::NO_OBJECTS),
            ("allow: [], topics: [a]", "must not be empty"),
            ("allow: [Administer], topics: [a]", "unknown variant"),
            ("allow: [Read], topics: [bank/a]", "is not a name without a namespace"),
            ("allow: [Read], topics: ['a*']", "or a pattern"),
        ] {
            let refused = validate(&format!("{{from: [{{user: a}}], {rest}}}")).unwrap_err();
            assert!(refused.contains(error), "{refused}");
        }
    }
}
