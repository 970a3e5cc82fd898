//! Translates permissions into AccessPolicies. One of Weir's actions allows several of RabbitMQ's
//! operations, so it is granted only on names for which the user may perform them all.

use super::export::{Export, Permission, TopicPermission};
use super::expression::{Expression, Names};
use super::findings::Findings;
use super::hosts::Host;
use super::topology::{PREDEFINED, SERVER_NAMED};
use std::collections::{BTreeMap, BTreeSet};
use weir_crds::access::{AccessPolicy, AccessPolicySpec, AccessRule, ITEMS_MAX, RuleAction};
use weir_crds::subject::SubjectRef;
use weir_pattern::{covers, is_pattern};
use weir_proto::{names, v1};
use weir_security::policy::{NAMES_MAX, PATTERN_NAMES};

const TOPIC_EXCHANGE: &str = "amq.topic";

/// The AccessPolicy of one user in one namespace.
#[derive(Debug, PartialEq)]
pub(super) struct UserGrants {
    /// Full name of the user, who is not created.
    pub(super) user: String,
    pub(super) spec: AccessPolicySpec,
    pub(super) request: v1::ApplyPolicyRequest,
}

pub(super) fn translate(export: &Export, host: &Host, findings: &mut Findings) -> Vec<UserGrants> {
    let subject = |user: &str| format!("permissions of {user} in {}", host.name);
    let mut by_user = BTreeMap::<String, Vec<&Permission>>::new();
    for permission in export.permissions.iter().filter(|item| host.has(&item.vhost)) {
        let user = permission.user.as_str();
        // The names of users have the same syntax as namespaces.
        match names::namespace_of_virtual_host(user) {
            _ if user == "guest" => findings
                .note(subject(user), "not imported, because RabbitMQ limits guest to localhost"),
            Ok(Some(name)) => by_user.entry(name).or_default().push(permission),
            _ => findings.note(subject(user), "not imported, because no user can have this name"),
        }
    }

    let mut all = Vec::new();
    for (name, permissions) in by_user {
        let user = format!("{}/{name}", host.namespace);
        let [permission] = permissions[..] else {
            let message = format!("not imported, because user {user} would get them all");
            for permission in permissions {
                findings.difference(subject(&permission.user), &message);
            }
            continue;
        };

        let subject = subject(&permission.user);
        let rules = rules(export, host, permission, &subject, findings);
        if rules.is_empty() {
            findings.note(subject, "not imported, because no grant remains");
            continue;
        }

        match access_policy(host, &name, rules) {
            Ok((spec, request)) => {
                findings.note(
                    subject,
                    format!("they become grants for the user who logs in as {user}"),
                );
                all.push(UserGrants { user, spec, request });
            }
            Err(why) => findings.difference(subject, format!("not imported, because {why}")),
        }
    }
    all
}

fn access_policy(
    host: &Host,
    user: &str,
    mut rules: Vec<AccessRule>,
) -> Result<(AccessPolicySpec, v1::ApplyPolicyRequest), String> {
    let granted = rules.iter().flat_map(|rule| rule.topics.iter().chain(&rule.subscriptions));
    let cost: u32 = granted.map(|name| if is_pattern(name) { PATTERN_NAMES } else { 1 }).sum();
    if cost > NAMES_MAX {
        return Err(format!("the grants would list more than {NAMES_MAX} names"));
    }

    for rule in &mut rules {
        rule.from = vec![SubjectRef { user: Some(user.to_owned()), ..Default::default() }];
    }
    let spec = AccessPolicySpec { rules, cluster_ref: None };
    let mut policy = AccessPolicy::new(&format!("rabbitmq-{user}"), spec);
    policy.metadata.namespace = Some(host.namespace.clone());

    let request = policy.validate().map_err(|invalid| invalid.to_string())?;
    Ok((policy.spec, request))
}

/// Returns rules without callers, and reports where they allow less than the permission.
fn rules(
    export: &Export,
    host: &Host,
    permission: &Permission,
    subject: &str,
    findings: &mut Findings,
) -> Vec<AccessRule> {
    let [configure, write, read] = [&permission.configure, &permission.write, &permission.read]
        .map(|text| {
            let expression = Expression::new(text);
            if expression.is_unreadable() {
                findings.difference(
                    subject,
                    format!("Weir cannot read '{text}', so it grants nothing"),
                );
            } else if !expression.is_exact {
                findings.note(
                    subject,
                    format!("no pattern equals '{text}', so new names may need further grants"),
                );
            }
            expression
        });
    let all_three = [&configure, &write, &read];
    let candidates = candidates(export, host, all_three);
    let exactly = |name: &str| Names::Exactly(name.to_owned());

    let unwritable = restricted(export, host, permission, |topic| &topic.write);
    let unreadable = restricted(export, host, permission, |topic| &topic.read);
    for exchange in &unwritable {
        findings.difference(
            subject,
            format!("grants cannot restrict routing keys, so {exchange} gets no Publish"),
        );
    }
    for exchange in &unreadable {
        findings.note(
            subject,
            format!("grants cannot restrict routing keys, so {exchange} gets no Read"),
        );
    }

    // For the default exchange and amq.topic, Weir checks the routing key instead of the exchange.
    let mut publish = granted(&candidates, &[&write], &unwritable);
    let may_use_keys = write.covers(&exactly("amq.default"))
        && write.covers(&exactly(TOPIC_EXCHANGE))
        && !unwritable.contains(&TOPIC_EXCHANGE);
    if !may_use_keys && !publish.is_empty() {
        findings.difference(
            subject,
            format!(
                "Publish on {} is not granted, because it would also allow those routing keys with \
             amq.default and amq.topic",
                std::mem::take(&mut publish).join(", ")
            ),
        );
    } else if may_use_keys && publish != ["#"] {
        findings.difference(
            subject,
            "amq.default and amq.topic accept only the granted names as routing keys",
        );
    }

    let mut bind = granted(&candidates, &[&read], &unreadable);
    let server_named = Names::StartingWith(SERVER_NAMED.to_owned());
    let may_listen = all_three.iter().all(|expression| expression.covers(&server_named))
        && read.covers(&exactly(TOPIC_EXCHANGE))
        && !unreadable.contains(&TOPIC_EXCHANGE);
    if !may_listen && !bind.is_empty() {
        findings.note(
            subject,
            format!(
                "Read on {}, which new bindings need, is not granted, because it would also allow \
             binding server-named queues and binding to amq.topic",
                std::mem::take(&mut bind).join(", ")
            ),
        );
    } else if may_listen && bind != ["#"] {
        findings.note(subject, "amq.topic accepts only the granted names as binding keys");
    }

    // Manage can redirect the messages of a queue or an exchange, and Seek can repeat them.
    let consume = granted(&candidates, &[&read], &[]);
    let manage = granted(&candidates, &all_three, &unreadable);
    if manage != consume || manage != granted(&candidates, &[&configure], &[]) {
        let message = "creating, deleting and purging are granted only on names that configure, \
            write and read all match";
        findings.note(subject, message);
    }

    // `*.#` matches every name, but unlike `#`, it does not allow setting policies.
    let users = export.users.iter().filter(|user| user.name == permission.user);
    let mut tags = users.flat_map(|user| user.tags());
    let is_policymaker = tags.any(|tag| ["policymaker", "administrator"].contains(&tag));
    let manage_queues =
        if manage == ["#"] && !is_policymaker { vec!["*.#".to_owned()] } else { manage.clone() };

    let without_temporary_queues = !allows_temporary_queues(&configure, &read, subject, findings);

    use RuleAction::{Consume, Manage, Publish, Read, Seek};
    let rule = |allow: &[RuleAction]| AccessRule {
        allow: allow.to_vec(),
        without_temporary_queues,
        ..Default::default()
    };
    let mut rules = Vec::new();
    for (action, topics) in [(Publish, publish), (Read, bind), (Manage, manage)] {
        let chunks = topics.chunks(ITEMS_MAX).map(<[String]>::to_vec);
        rules.extend(chunks.map(|topics| AccessRule { topics, ..rule(&[action]) }));
    }
    for (actions, queues) in [(&[Consume][..], consume), (&[Manage, Seek][..], manage_queues)] {
        let chunks = queues.chunks(ITEMS_MAX).map(<[String]>::to_vec);
        rules.extend(chunks.map(|subscriptions| AccessRule { subscriptions, ..rule(actions) }));
    }
    rules
}

/// Whoever creates a server-named queue may also consume from it, so both expressions must match.
fn allows_temporary_queues(
    configure: &Expression,
    read: &Expression,
    subject: &str,
    findings: &mut Findings,
) -> bool {
    let all = Names::StartingWith(SERVER_NAMED.to_owned());
    let is_allowed = configure.covers(&all) && read.covers(&all);

    let example = Names::Exactly(format!("{SERVER_NAMED}JzTY20BRgKO-HjmUJj0wLg"));
    if !is_allowed && configure.covers(&example) {
        let message = "server-named queues are not granted, because configure and read may not \
            match all their names";
        findings.note(subject, message);
    }
    is_allowed
}

/// Returns the names for which grants are considered: those in the expressions and in the export.
fn candidates(export: &Export, host: &Host, expressions: [&Expression; 3]) -> BTreeSet<Names> {
    let queues = export.queues.iter().map(|queue| (&queue.vhost, queue.name.as_str()));
    let exchanges = export.exchanges.iter().map(|item| (&item.vhost, item.name.as_str()));
    let exported = queues.chain(exchanges).filter(|(vhost, _)| host.has(vhost));
    let known = exported.map(|(_, name)| name).chain(PREDEFINED.map(|(name, _)| name));

    let written = expressions.iter().flat_map(|expression| expression.matched.iter().cloned());
    written.chain(known.map(|name| Names::Exactly(name.to_owned()))).collect()
}

/// Returns the exchanges with which a user may use only some routing keys.
fn restricted<'a>(
    export: &'a Export,
    host: &Host,
    permission: &Permission,
    keys: fn(&TopicPermission) -> &String,
) -> Vec<&'a str> {
    let all = export.topic_permissions.iter();
    let own = all.filter(|topic| host.has(&topic.vhost) && topic.user == permission.user);
    let limited = own.filter(|topic| !Expression::new(keys(topic)).covers(&Names::ALL));
    limited.map(|topic| topic.exchange.as_str()).collect()
}

/// Returns names and patterns for the candidates that all expressions cover.
fn granted(
    candidates: &BTreeSet<Names>,
    expressions: &[&Expression],
    excluded: &[&str],
) -> Vec<String> {
    let is_covered = |set: &&Names| expressions.iter().all(|expression| expression.covers(set));

    // The order of the candidates puts each pattern before all that it covers.
    let mut granted = Vec::<String>::new();
    for text in candidates.iter().filter(is_covered).filter_map(Names::in_grant) {
        let mut patterns = granted.iter().take_while(|earlier| is_pattern(earlier));
        let is_redundant = patterns.any(|pattern| covers(pattern, &text));
        let is_excluded = excluded.iter().any(|name| covers(&text, &names::encode(name)));
        if !is_redundant && !is_excluded {
            granted.push(text);
        }
    }
    granted
}
