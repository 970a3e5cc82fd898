//! The rules of all AccessPolicies, indexed by subject and namespace. A decision visits only the
//! rules that the object's namespace has for the caller, and does not allocate. Grants that need no
//! policy are in `authorizer.rs`.

use crate::action::{Action, Resource};
use crate::principal::{Principal, Subject};
use std::collections::HashMap;
use weir_pattern::{covers, is_pattern};

/// Limit of the names that the policies of one namespace list for one subject. It bounds the work
/// that one tenant can add to the requests of others.
pub const NAMES_MAX: u32 = 4_096;
/// Number of names as which a pattern counts.
pub const PATTERN_NAMES: u32 = 8;

/// A rule of a policy, as input of a [`PolicyIndex`].
#[derive(Clone, Debug, Default)]
pub struct Rule {
    /// Subjects in the text form of [`Subject`].
    pub subjects: Vec<String>,
    /// Allowed actions.
    pub actions: Vec<Action>,
    /// Names or patterns of topics, without a namespace.
    pub topics: Vec<String>,
    /// Names or patterns of subscriptions, without a namespace.
    pub subscriptions: Vec<String>,
    /// Beginnings of transactional ids, without a namespace.
    pub transactional_id_prefixes: Vec<String>,
    /// True if the rule does not allow [`Resource::TemporaryQueues`].
    pub without_temporary_queues: bool,
}

impl Rule {
    /// Its part of [`NAMES_MAX`].
    fn cost(&self) -> u32 {
        let names =
            self.topics.iter().chain(&self.subscriptions).chain(&self.transactional_id_prefixes);
        names.map(|name| if is_pattern(name) { PATTERN_NAMES } else { 1 }).sum::<u32>().max(1)
    }
}

/// Identifies a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleName<'a> {
    /// Full name of the policy.
    pub policy: &'a str,
    /// Position in the policy, starting with 1.
    pub number: u32,
}

/// Objects that a principal may describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope<'a> {
    /// True for topics, false for subscriptions.
    pub of_topics: bool,
    /// Their namespace.
    pub namespace: &'a str,
    /// A name or a pattern.
    pub pattern: &'a str,
}

/// A range of the text or of the patterns of an index.
#[derive(Clone, Copy, Debug)]
struct Span(u32, u32);

#[derive(Debug)]
struct Compiled {
    policy: Span,
    namespace: Span,
    number: u32,
    cost: u32,
    /// one bit for each [`Action`]
    actions: u8,
    without_temporary_queues: bool,
    topics: Span,
    subscriptions: Span,
    id_prefixes: Span,
}

/// The rules of a subject.
#[derive(Debug, Default)]
struct Granted {
    /// positions, in the order of their namespaces
    rules: Vec<u32>,
    /// cost of the rules in the last namespace
    cost: u32,
    /// number of different namespaces of the rules
    namespaces: u32,
}

/// Every call reads these maps, and the standard hash would take a quarter of a decision.
type BySubject = HashMap<Box<str>, Granted, foldhash::fast::RandomState>;

/// Compiled policies. Their texts share one allocation, which is limited to 4 GiB.
#[derive(Debug, Default)]
pub struct PolicyIndex {
    text: String,
    patterns: Vec<Span>,
    rules: Vec<Compiled>,
    principals: BySubject,
    groups: BySubject,
    namespaces: BySubject,
}

fn bit(action: Action) -> u8 {
    1 << action as u8
}

impl PolicyIndex {
    /// Compiles policies, each given by its full name and its rules. Rules beyond [`NAMES_MAX`]
    /// grant nothing; [`Self::overloaded_subject`] finds them before they are stored.
    pub fn compile<'a, R>(policies: impl Iterator<Item = (&'a str, R)>) -> Self
    where
        R: Iterator<Item = Rule>,
    {
        let split = |(name, rules): (&'a str, R)| Some((name.split_once('/')?.0, name, rules));
        let mut policies: Vec<_> = policies.filter_map(split).collect();
        policies.sort_by_key(|(namespace, ..)| *namespace);
        let mut index = Self::default();
        let mut previous = "";
        let mut first = 0;
        for (namespace, name, rules) in policies {
            if namespace != previous {
                (previous, first) = (namespace, index.rules.len() as u32);
            }
            let policy = index.add_text(name);
            let namespace = Span(policy.0, policy.0 + namespace.len() as u32);
            for (number, rule) in (1..).zip(rules) {
                let cost = rule.cost();
                let allowed = rule.actions.into_iter().filter(|a| *a != Action::Administer);
                let actions = allowed.fold(0, |all, a| all | bit(a) | bit(Action::Describe));
                if actions == 0 {
                    continue;
                }
                rule.subjects.iter().for_each(|subject| index.add_subject(subject, cost, first));
                let topics = index.add_patterns(&rule.topics);
                let subscriptions = index.add_patterns(&rule.subscriptions);
                let id_prefixes = index.add_patterns(&rule.transactional_id_prefixes);
                let rule = Compiled {
                    policy,
                    namespace,
                    number,
                    cost,
                    actions,
                    without_temporary_queues: rule.without_temporary_queues,
                    topics,
                    subscriptions,
                    id_prefixes,
                };
                index.rules.push(rule);
            }
        }
        index.text.shrink_to_fit();
        index.patterns.shrink_to_fit();
        index.rules.shrink_to_fit();
        index
    }

    fn add_text(&mut self, text: &str) -> Span {
        let start = self.text.len() as u32;
        self.text.push_str(text);
        Span(start, self.text.len() as u32)
    }

    fn add_patterns(&mut self, patterns: &[String]) -> Span {
        let start = self.patterns.len() as u32;
        for pattern in patterns {
            let span = self.add_text(pattern);
            self.patterns.push(span);
        }
        Span(start, self.patterns.len() as u32)
    }

    /// Gives a subject the rule that is added next. `first` is the first rule of its namespace.
    fn add_subject(&mut self, subject: &str, cost: u32, first: u32) {
        let (map, name) = match subject.split_once(':') {
            Some(("group", name)) => (&mut self.groups, name),
            Some(("namespace", name)) => (&mut self.namespaces, name),
            _ => (&mut self.principals, subject),
        };
        let granted = map.entry(name.into()).or_default();
        let rule = self.rules.len() as u32;
        let last = granted.rules.last().copied();
        let total = cost + if last >= Some(first) { granted.cost } else { 0 };
        if last != Some(rule) && total <= NAMES_MAX {
            granted.rules.push(rule);
            granted.cost = total;
            granted.namespaces += u32::from(last < Some(first));
        }
    }

    #[inline]
    fn text(&self, Span(start, end): Span) -> &str {
        &self.text[start as usize..end as usize]
    }

    fn patterns(&self, Span(start, end): Span) -> impl Iterator<Item = &str> {
        self.patterns[start as usize..end as usize].iter().map(|span| self.text(*span))
    }

    /// The rules of each subject that contains a principal.
    fn rules_of<'a>(&'a self, principal: &Principal) -> impl Iterator<Item = &'a Granted> {
        let namespace = principal.namespace.iter().filter_map(|name| self.namespaces.get(&**name));
        let groups = principal.groups.iter().filter_map(|name| self.groups.get(&**name));
        self.principals.get(&*principal.name).into_iter().chain(namespace).chain(groups)
    }

    /// The rules of a subject in one namespace.
    #[inline]
    fn within<'a>(
        &'a self,
        granted: &Granted,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Compiled> {
        let rule = |at: &u32| &self.rules[*at as usize];
        // most subjects have rules in one namespace, which needs no search
        let first = match granted.namespaces {
            1 => 0,
            _ => granted.rules.partition_point(|at| self.text(rule(at).namespace) < namespace),
        };
        let rules = granted.rules[first..].iter().map(rule);
        rules.take_while(move |rule| self.text(rule.namespace) == namespace)
    }

    /// Returns a subject that would exceed [`NAMES_MAX`] if a policy had these rules.
    pub fn overloaded_subject<'a>(&self, policy: &str, rules: &'a [Rule]) -> Option<&'a str> {
        let (namespace, _) = policy.split_once('/')?;
        let in_others = |subject: &str| -> u32 {
            let granted = match subject.split_once(':') {
                Some(("group", name)) => self.groups.get(name),
                Some(("namespace", name)) => self.namespaces.get(name),
                _ => self.principals.get(subject),
            };
            let rules = granted.into_iter().flat_map(|granted| self.within(granted, namespace));
            rules.filter(|rule| self.text(rule.policy) != policy).map(|rule| rule.cost).sum()
        };
        let mut totals = HashMap::new();
        for (rule, cost) in rules.iter().map(|rule| (rule, rule.cost())) {
            for subject in &rule.subjects {
                let total = totals.entry(subject).or_insert_with(|| in_others(subject));
                *total += cost;
                if *total > NAMES_MAX {
                    return Some(subject);
                }
            }
        }
        None
    }

    /// Finds the first of a subject's rules that allows an action.
    fn find(&self, granted: &Granted, action: Action, on: Resource<'_>) -> Option<RuleName<'_>> {
        let (namespace, name) = on.split()?;
        for rule in self.within(granted, namespace) {
            let of =
                if let Resource::Subscription(_) = on { rule.subscriptions } else { rule.topics };
            let has_prefix = || {
                matches!(on, Resource::TransactionalId(_))
                    && self.patterns(rule.id_prefixes).any(|prefix| name.starts_with(prefix))
            };
            if rule.actions & bit(action) != 0
                && (self.patterns(of).any(|own| covers(own, name)) || has_prefix())
            {
                return Some(RuleName { policy: self.text(rule.policy), number: rule.number });
            }
        }
        None
    }

    /// Returns a rule that allows an action, if there is one.
    pub fn decide(&self, by: &Principal, action: Action, on: Resource<'_>) -> Option<RuleName<'_>> {
        // the subjects of `rules_of`, without the cost of its chained iterators
        let find = |of: &BySubject, name: &str| self.find(of.get(name)?, action, on);
        find(&self.principals, &by.name)
            .or_else(|| find(&self.namespaces, by.namespace.as_deref()?))
            .or_else(|| by.groups.iter().find_map(|group| find(&self.groups, group)))
    }

    /// Returns any rule that applies to a principal. With `queues_in`, the rule must allow temporary
    /// queues in that namespace.
    pub(crate) fn any_rule(
        &self,
        principal: &Principal,
        queues_in: Option<&str>,
    ) -> Option<RuleName<'_>> {
        let all = self.rules_of(principal).flat_map(|granted| &granted.rules);
        let rule = all.map(|at| &self.rules[*at as usize]).find(|rule| {
            queues_in.is_none_or(|namespace| {
                self.text(rule.namespace) == namespace && !rule.without_temporary_queues
            })
        })?;
        Some(RuleName { policy: self.text(rule.policy), number: rule.number })
    }

    /// Lists the subjects that may take an action, each with one rule, in no particular order.
    pub fn who_can(&self, action: Action, on: Resource<'_>) -> Vec<(Subject, RuleName<'_>)> {
        let mut found = Vec::new();
        let mut search = |map: &BySubject, subject: fn(String) -> Subject| {
            for (name, rules) in map {
                let rule = self.find(rules, action, on);
                found.extend(rule.map(|rule| (subject(name.to_string()), rule)));
            }
        };
        search(&self.principals, Subject::Principal);
        search(&self.groups, Subject::Group);
        search(&self.namespaces, Subject::Namespace);
        found
    }

    /// Lists the objects that policies let a principal describe, possibly with repetitions.
    pub fn scopes<'a>(&'a self, principal: &Principal) -> impl Iterator<Item = Scope<'a>> {
        self.rules_of(principal).flat_map(|granted| &granted.rules).flat_map(move |at| {
            let rule = &self.rules[*at as usize];
            let namespace = self.text(rule.namespace);
            let scopes = |span, of_topics| {
                self.patterns(span).map(move |pattern| Scope { of_topics, namespace, pattern })
            };
            scopes(rule.topics, true).chain(scopes(rule.subscriptions, false))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    /// As full names, `a-b/x` is before `a/x`; as namespaces, `a` is first.
    const NAMESPACES: &[&str] = &["a", "a-b", "b"];
    const PRINCIPALS: &[&str] =
        &["system:serviceaccount:a:x", "user:b/x", "subscription:a/x", "anonymous"];
    const SETS: &[&str] = &["namespace:a", "namespace:b", "group:system:authenticated", "group:a"];

    type Policy = (String, Vec<Rule>);

    fn policies() -> impl Strategy<Value = Vec<Policy>> {
        let texts = |of: Vec<&'static str>| vec(select(of).prop_map(str::to_owned), 0..3);
        let names = || texts(vec!["x", "x.*", "*", "#"]);
        let prefixes = texts(vec!["x", "x.", "y", "zz"]);
        let actions = vec(select(&Action::ALL[..]), 0..3);
        let subjects = texts([PRINCIPALS, SETS].concat());
        let rule = (subjects, actions, names(), names(), prefixes, any::<bool>()).prop_map(
            |(subjects, actions, topics, subscriptions, prefixes, without_queues)| Rule {
                subjects,
                actions,
                topics,
                subscriptions,
                transactional_id_prefixes: prefixes,
                without_temporary_queues: without_queues,
            },
        );
        vec((select(NAMESPACES), vec(rule, 0..5)), 0..8).prop_map(|all| {
            let named = |((namespace, rules), n)| (format!("{namespace}/p{n}"), rules);
            all.into_iter().zip(0..).map(named).collect()
        })
    }

    fn compile(policies: &[Policy]) -> PolicyIndex {
        PolicyIndex::compile(policies.iter().map(|p| (&*p.0, p.1.iter().cloned())))
    }

    /// All rules that allow an action, by the definition.
    fn naive<'a>(
        policies: &'a [Policy],
        (principal, action, on): (&Principal, Action, Resource<'_>),
    ) -> Vec<RuleName<'a>> {
        let (namespace, name) = on.split().unwrap();
        let mut found = Vec::new();
        for (policy, rules) in policies.iter().filter(|p| p.0.starts_with(&format!("{namespace}/")))
        {
            for (number, rule) in (1..).zip(rules) {
                let Rule { subjects, actions, topics, subscriptions, .. } = rule;
                let lists = |names: &[String]| names.iter().any(|pattern| covers(pattern, name));
                let mut prefixes = rule.transactional_id_prefixes.iter();
                let is_named = match on {
                    Resource::Topic(_) => lists(topics),
                    Resource::Subscription(_) => lists(subscriptions),
                    _ => lists(topics) || prefixes.any(|start| name.starts_with(start)),
                };
                let implies = |a: &Action| action == *a || action == Action::Describe;
                if actions.iter().filter(|a| **a != Action::Administer).any(implies)
                    && is_named
                    && subjects
                        .iter()
                        .any(|s| Subject::try_from(s.clone()).unwrap().contains(principal))
                {
                    found.push(RuleName { policy, number });
                }
            }
        }
        found
    }

    proptest! {
        #[test]
        fn temporary_queues_need_a_rule_that_does_not_exclude_them(policies in policies()) {
            let index = compile(&policies);
            for by in PRINCIPALS.iter().map(|name| Principal::parse(name).unwrap()) {
                let is_caller = |s: &String| Subject::try_from(s.clone()).unwrap().contains(&by);
                let applies = |rule: &Rule| {
                    rule.subjects.iter().any(is_caller)
                        && rule.actions.iter().any(|action| *action != Action::Administer)
                };
                let has_grant = policies.iter().flat_map(|p| &p.1).any(applies);
                prop_assert_eq!(index.any_rule(&by, None).is_some(), has_grant);

                let mut own = policies.iter().filter(|p| p.0.starts_with("a/")).flat_map(|p| &p.1);
                let may_create = own.any(|rule| applies(rule) && !rule.without_temporary_queues);
                prop_assert_eq!(index.any_rule(&by, Some("a")).is_some(), may_create);
            }
        }

        /// Each of the 256 sets of policies decides 756 requests.
        #[test]
        fn decisions_equal_a_naive_evaluation_in_any_order_of_rules(policies in policies()) {
            let mut other: Vec<_> = policies.iter().chain(&policies).rev().cloned().collect();
            other.iter_mut().for_each(|(_, rules)| rules.reverse());
            let (index, other) = (compile(&policies), compile(&other));
            let short = ["x", "x.y", "z"];
            let names = NAMESPACES.iter().flat_map(|n| short.map(|x| format!("{n}/{x}")));
            let names: Vec<String> = names.collect();
            let resources = names.iter().flat_map(|n| {
                [Resource::Topic(n), Resource::Subscription(n), Resource::TransactionalId(n)]
            });
            for on in resources {
                for by in PRINCIPALS.iter().map(|name| Principal::parse(name).unwrap()) {
                    for action in Action::ALL {
                        let rules = naive(&policies, (&by, action, on));
                        let decided = index.decide(&by, action, on);
                        prop_assert!(decided.map_or(rules.is_empty(), |r| rules.contains(&r)));
                        prop_assert_eq!(other.decide(&by, action, on).is_some(), decided.is_some());
                        let is_listed = index.who_can(action, on).iter().any(|s| s.0.contains(&by));
                        prop_assert_eq!(is_listed, decided.is_some());
                    }
                    if let Resource::TransactionalId(_) = on {
                        continue; // the metadata lists no ids
                    }
                    let (namespace, name) = on.split().unwrap();
                    let kind = (matches!(on, Resource::Topic(_)), namespace);
                    let mut of = index.scopes(&by).filter(|s| (s.of_topics, s.namespace) == kind);
                    let may_describe = index.decide(&by, Action::Describe, on).is_some();
                    prop_assert_eq!(of.any(|s| covers(s.pattern, name)), may_describe);
                }
            }
        }
    }
}
