//! Exchanges, bindings and routing, also compared with a model that searches lists.

use super::queues::{declaration, declare, delete, without_effect};
use super::*;
use crate::features::{LEVEL_QUEUES, LEVEL_SAFEGUARDS};
use crate::machine::metadata::exchanges::{BINDINGS_MAX, ROUTES_BYTES_MAX};
use crate::machine::metadata::hashing::choose;
use crate::machine::metadata::routing::{MATCH, Routed, Way};
use crate::pattern;
use ExchangeKind::{ConsistentHash, Direct, Fanout, Headers, Topic};
use proptest::prelude::*;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

fn full(name: &str) -> String {
    format!("default/{name}")
}

fn spec(kind: ExchangeKind) -> ExchangeSpec {
    ExchangeSpec { kind: kind.into(), ..Default::default() }
}

fn exchange(name: &str, spec: ExchangeSpec) -> CommandKind {
    CommandKind::DeclareExchange(DeclareExchange { name: full(name), spec })
}

fn retract(name: &str, if_unused: bool) -> CommandKind {
    CommandKind::RetractExchange(RetractExchange { name: full(name), if_unused })
}

fn binding(source: &str, key: &str, queue: &str) -> Binding {
    let (source, destination) = (full(source), full(queue));
    Binding { source, key: key.into(), destination, ..Default::default() }
}

fn argument(name: &str, value: Option<&'static str>) -> Argument {
    Argument { name: name.into(), value: value.map(Into::into) }
}

fn listing(bindings: Vec<Binding>) -> ApplyExchange {
    ApplyExchange { name: full("x"), owner_uid: "uid".into(), bindings, ..Default::default() }
}

/// A state with the queue `q`, after further commands.
fn after(kinds: impl IntoIterator<Item = CommandKind>) -> MetadataState {
    let mut state = formed(1);
    for kind in [declare(declaration("default/q"))].into_iter().chain(kinds) {
        apply(&mut state, kind.clone()).unwrap_or_else(|why| panic!("{kind:?}: {why}"));
    }
    state
}

fn keys(state: &MetadataState) -> Vec<&str> {
    state.routes.bindings().keys().map(|binding| binding.key.as_str()).collect()
}

#[test]
fn a_resource_owns_only_the_listed_bindings_of_a_predefined_exchange() {
    let name = full("amq.topic");
    let list = |spec| {
        let listed = listing(vec![binding("amq.topic", "listed", "q")]);
        CommandKind::ApplyExchange(ApplyExchange { name: name.clone(), spec, ..listed })
    };
    let inbound = Binding { to_exchange: true, ..binding("amq.direct", "in", "amq.topic") };
    let mut state = after([binding("amq.topic", "client", "q"), inbound].map(CommandKind::Bind));
    state.feature_level = LEVEL_QUEUES.stored();
    assert!(without_effect(&state, list(spec(Topic))).is_err());

    state.feature_level = LEVEL_SAFEGUARDS.stored();
    for changed in [spec(Direct), ExchangeSpec { internal: true, ..spec(Topic) }] {
        assert!(without_effect(&state, list(changed)).is_err());
    }

    let before = state.routes.clone();
    apply(&mut state, list(spec(Topic))).unwrap();
    assert_eq!(keys(&state), ["in", "client", "listed"]);
    assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);

    let deletion = Delete { name, owner_uid: "uid".into(), release: false };
    apply(&mut state, CommandKind::DeleteExchange(deletion)).unwrap();
    assert_eq!(state.routes, before);
}

#[test]
fn a_topic_is_delayed_if_every_way_to_it_passes_a_delaying_exchange() {
    let link = |from, to| CommandKind::Bind(Binding { to_exchange: true, ..binding(from, "", to) });
    let mut state = after([
        exchange("front", spec(Fanout)),
        exchange("later", ExchangeSpec { delays: true, ..spec(Fanout) }),
        exchange("back", spec(Fanout)),
        link("front", "later"),
        link("later", "back"),
        link("back", "front"),
        CommandKind::Bind(binding("back", "", "q")),
    ]);
    let message = Routed { keys: &[""], headers: &[] };
    let delayed = Way { delays: true, ..Way::default() };
    assert_eq!(
        state.routes.route("default/front", message, |_| false),
        [("default/q", delayed)].into()
    );

    apply(&mut state, link("front", "back")).unwrap();
    assert_eq!(
        state.routes.route("default/front", message, |_| false),
        [("default/q", Way::default())].into()
    );
}

#[test]
fn the_binding_of_a_reader_needs_feature_level_11() {
    let command = Command::from(CommandKind::BindAsReader(binding("x", "", "q"))).to_bytes();
    assert!(Command::read(&command, LEVEL_QUEUES).is_err());
    assert!(Command::read(&command, LEVEL_SAFEGUARDS).is_ok());
}

#[test]
fn a_consistent_hash_exchange_needs_feature_level_11() {
    let declaration = exchange("x", spec(ConsistentHash));
    let command = Command::from(declaration.clone()).to_bytes();
    assert!(Command::read(&command, LEVEL_QUEUES).is_err());
    assert!(Command::read(&command, LEVEL_SAFEGUARDS).is_ok());

    let mut state = after([]);
    state.feature_level = LEVEL_QUEUES.stored();
    assert!(without_effect(&state, declaration).is_err());
}

#[test]
fn a_listed_weight_replaces_that_of_a_client_and_an_ending_queue_is_never_chosen() {
    let hashing = ExchangeSpec { hash_property: "timestamp".into(), ..spec(ConsistentHash) };
    let list = |weights: &[&str]| {
        let bindings = weights.iter().map(|weight| binding("x", weight, "q")).collect();
        CommandKind::ApplyExchange(ApplyExchange { spec: hashing.clone(), ..listing(bindings) })
    };
    let mut state = after([declare(declaration("default/r"))]);
    state.feature_level = LEVEL_SAFEGUARDS.stored();
    for (change, expected) in [
        (list(&[]), vec![]),
        (CommandKind::Bind(binding("x", "1", "q")), vec!["1"]),
        (CommandKind::Bind(binding("x", "2", "q")), vec!["1"]),
        (list(&["3"]), vec!["3"]),
        (list(&["4"]), vec!["4"]),
        (CommandKind::Bind(binding("x", "5", "r")), vec!["4", "5"]),
    ] {
        apply(&mut state, change).unwrap();
        assert_eq!(keys(&state), expected);
    }
    assert!(without_effect(&state, list(&["4", "6"])).is_err());
    assert!(state.routes.hashes_properties());
    assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);

    for open in ["default/q", "default/r"] {
        let message = Routed { keys: &["k"], headers: &[] };
        let topics = state.routes.route("default/x", message, |name| name != open);
        assert_eq!(topics, [(open, Way::default())].into());
    }
}

#[test]
fn headers_match_as_in_rabbitmq() {
    let headers: &[(&str, &[u8])] = &[("a", b"1"), ("b", b"2"), ("x-c", b"3")];
    for (mode, conditions, expected) in [
        (None, vec![], true),
        (Some("any"), vec![], false),
        (None, vec![("a", Some("1")), ("b", None)], true),
        (Some("all"), vec![("a", Some("1")), ("b", Some("1"))], false),
        (Some("all"), vec![("d", None)], false),
        (Some("any"), vec![("a", Some("2")), ("b", Some("2"))], true),
        (Some("all"), vec![("x-c", Some("4"))], true),
        (Some("all-with-x"), vec![("x-c", Some("4"))], false),
        (Some("all-with-x"), vec![("x-c", Some("3"))], true),
        (Some("any"), vec![("x-c", Some("3"))], false),
        (Some("any-with-x"), vec![("x-c", Some("3"))], true),
    ] {
        let all = conditions.iter().copied().chain(mode.map(|mode| (MATCH, Some(mode))));
        let arguments = all.map(|(name, value)| argument(name, value)).collect();
        let state =
            after([CommandKind::Bind(Binding { arguments, ..binding("amq.match", "k", "q") })]);
        let topics =
            state.routes.route("default/amq.match", Routed { keys: &[""], headers }, |_| false);
        assert_eq!(topics.len() == 1, expected, "{mode:?} {conditions:?}");
    }
}

#[test]
fn a_list_replaces_the_last_one_and_leaves_the_bindings_of_clients() {
    let to_q = |key| binding("x", key, "q");
    let mut state = after([
        exchange("x", ExchangeSpec { auto_delete: true, ..spec(Direct) }),
        CommandKind::Bind(to_q("client")),
        CommandKind::ApplyExchange(listing(vec![to_q("kept"), to_q("old")])),
        CommandKind::ApplyExchange(listing(vec![to_q("kept"), to_q("new")])),
    ]);
    assert_eq!(keys(&state), ["client", "kept", "new"]);
    assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);
    for repeated in [exchange("x", spec(Topic)), CommandKind::Bind(to_q("kept"))] {
        assert_eq!(without_effect(&state, repeated), Ok(Answer::Done));
    }
    let of_other = Delete { name: full("x"), owner_uid: "other".into(), release: false };
    for refused in [
        retract("x", false),
        CommandKind::Unbind(to_q("kept")),
        CommandKind::DeleteExchange(of_other.clone()),
        CommandKind::ApplyExchange(ApplyExchange { owner_uid: "other".into(), ..listing(vec![]) }),
        CommandKind::ApplyExchange(ApplyExchange { spec: spec(Topic), ..listing(vec![]) }),
        CommandKind::ApplyExchange(listing(vec![binding("x", "", "missing")])),
        CommandKind::ApplyExchange(listing(vec![binding("amq.topic", "", "q")])),
    ] {
        assert!(without_effect(&state, refused.clone()).is_err(), "{refused:?}");
    }

    let release = Delete { name: full("x"), owner_uid: "uid".into(), release: true };
    apply(&mut state, CommandKind::DeleteExchange(release)).unwrap();
    assert_eq!(keys(&state).len(), 3);
    apply(&mut state, CommandKind::DeleteExchange(of_other)).unwrap();
    assert_eq!(state.routes, Routes::default());
}

#[test]
fn wrong_exchanges_and_bindings_are_refused_and_change_nothing() {
    let state = after([declare(declaration("other/q"))]);
    let good = || binding("amq.headers", "", "q");
    let with = |arguments| Binding { arguments, ..good() };
    let bindings = [
        Binding { destination: "other/q".into(), ..good() },
        Binding { source: "amq.direct".into(), ..good() },
        Binding { to_exchange: true, ..good() },
        Binding { key: "k".repeat(256), ..good() },
        binding("amq.other", "", "q"),
        with(vec![argument(&"n".repeat(4_096), None)]),
        with(vec![argument("b", None), argument("a", None)]),
        with(vec![argument("a", None), argument("a", Some("1"))]),
        with(vec![argument(MATCH, Some("most"))]),
        with(vec![argument(MATCH, None)]),
    ];
    let internal = DeclareExchange { name: "weir-system/x".into(), spec: spec(Direct) };
    let others = [
        exchange("amq.other", spec(Direct)),
        exchange("a/b", spec(Direct)),
        exchange("", spec(Direct)),
        exchange("x", ExchangeSpec { kind: 5, ..spec(Direct) }),
        exchange("x", ExchangeSpec { hash_header: "h".into(), ..spec(Direct) }),
        exchange("x", ExchangeSpec { hash_header: "h".repeat(256), ..spec(ConsistentHash) }),
        exchange("x", ExchangeSpec { hash_property: "app_id".into(), ..spec(ConsistentHash) }),
        exchange("x", ExchangeSpec { alternate: "other/y".into(), ..spec(Direct) }),
        CommandKind::DeclareExchange(internal),
        retract("amq.topic", false),
    ];
    for kind in bindings.map(CommandKind::Bind).into_iter().chain(others) {
        assert!(without_effect(&state, kind.clone()).is_err(), "{kind:?}");
    }
}

#[test]
fn bindings_are_limited_in_number_and_in_size_until_their_queue_is_deleted() {
    for name_bytes in [0, 3_000] {
        let numbered = |number: usize| Binding {
            arguments: vec![argument(&"n".repeat(name_bytes), None)],
            ..binding("amq.topic", &format!("{number:06}"), "q")
        };
        let fitting = BINDINGS_MAX.min(ROUTES_BYTES_MAX / numbered(0).encoded_len());
        let mut state = after([]);
        (0..fitting - 5).for_each(|number| state.routes.bind(&numbered(number), BoundBy::Client));
        let is_taken = |n: &usize| apply(&mut state, CommandKind::Bind(numbered(*n))).is_ok();
        assert_eq!((fitting - 5..fitting + 99).take_while(is_taken).count(), 5);
        assert!(without_effect(&state, CommandKind::Bind(numbered(0))).is_ok());
        let deletion = delete(&state, "default/q");
        apply(&mut state, deletion).unwrap();
        assert_eq!(state.routes, Routes::default());
    }
}

#[test]
fn from_level_11_a_namespace_at_the_limit_leaves_a_bounded_reserve_to_the_others() {
    let fill = |state: &mut MetadataState, namespace: &str| {
        let numbered = |number: &usize| Binding {
            source: format!("{namespace}/amq.topic"),
            key: format!("{number:06}"),
            destination: format!("{namespace}/amq.fanout"),
            to_exchange: true,
            arguments: vec![argument(&"n".repeat(4_000), None)],
        };
        (0..).take_while(|n| apply(state, CommandKind::Bind(numbered(n))).is_ok()).count()
    };
    let mut state = after([CommandKind::ApplyExchange(listing(Vec::new()))]);
    state.feature_level = crate::features::LEVEL_QUEUES.stored();
    let all = fill(&mut state, "default");
    assert_eq!(fill(&mut state, "tenant0"), 0);

    state.feature_level = crate::features::LEVEL_SAFEGUARDS.stored();
    assert_eq!(fill(&mut state, "default"), all);
    for (namespace, share) in [("tenant0", all / 8), ("tenant1", all / 16), ("tenant2", all / 32)] {
        assert!(fill(&mut state, namespace).abs_diff(share) <= 1, "half of what is left");
    }
    assert!(without_effect(&state, CommandKind::ApplyExchange(listing(Vec::new()))).is_ok());
}

#[derive(Clone, Debug)]
enum Change {
    Queue(String),
    DeleteQueue(String),
    Exchange(String, ExchangeSpec),
    Retract(String, bool),
    /// With true, for a reader.
    Bind(Binding, bool),
    /// Removes the binding at this place of the model.
    Unbind(prop::sample::Index),
}

#[derive(Default)]
struct Model {
    queues: BTreeSet<String>,
    exchanges: BTreeMap<String, ExchangeSpec>,
    bindings: Vec<Binding>,
    of_readers: BTreeSet<Binding>,
}

impl Model {
    fn has_ends(&self, binding: &Binding) -> bool {
        let Binding { source, destination, to_exchange, .. } = binding;
        let has = |name: &String| self.exchanges.contains_key(name);
        has(source)
            && if *to_exchange { has(destination) } else { self.queues.contains(destination) }
    }

    /// Returns the command of a change, and whether it succeeds.
    fn change(&mut self, change: Change, state: &MetadataState) -> (CommandKind, bool) {
        let sources = BTreeSet::from_iter(self.bindings.iter().map(|b| b.source.clone()));
        let done = match change {
            Change::Queue(name) => {
                self.queues.insert(full(&name));
                (declare(declaration(&full(&name))), true)
            }
            Change::DeleteQueue(name) => {
                self.queues.remove(&full(&name));
                (delete(state, &full(&name)), true)
            }
            Change::Exchange(name, spec) => {
                self.exchanges.entry(full(&name)).or_insert(spec.clone());
                (exchange(&name, spec), true)
            }
            Change::Retract(name, if_unused) => {
                let succeeds = !(if_unused && sources.contains(&full(&name)));
                self.exchanges.retain(|known, _| !succeeds || *known != full(&name));
                (retract(&name, if_unused), succeeds)
            }
            Change::Bind(mut binding, is_of_reader)
                if self.exchanges.get(&binding.source).is_some_and(ExchangeSpec::is_hashing) =>
            {
                binding.key = binding.key.len().to_string();
                let is_valid = self.has_ends(&binding) && binding.key != "0" && !is_of_reader;
                let succeeds = is_valid || self.bindings.contains(&binding);

                let ends = |b: &Binding| Binding { key: String::new(), ..b.clone() };
                if is_valid && self.bindings.iter().all(|other| ends(other) != ends(&binding)) {
                    self.bindings.push(binding.clone());
                }
                let bind = if is_of_reader { CommandKind::BindAsReader } else { CommandKind::Bind };
                (bind(binding), succeeds)
            }
            Change::Bind(binding, is_of_reader) => {
                let succeeds = self.has_ends(&binding);
                if is_of_reader && !self.bindings.contains(&binding) {
                    self.of_readers.insert(binding.clone());
                }
                self.bindings.extend(succeeds.then(|| binding.clone()));
                let bind = if is_of_reader { CommandKind::BindAsReader } else { CommandKind::Bind };
                (bind(binding), succeeds)
            }
            Change::Unbind(at) => {
                let all = &self.bindings;
                let gone = all.get(at.index(all.len() + 1)).cloned().unwrap_or_default();
                self.bindings.retain(|binding| *binding != gone);
                (CommandKind::Unbind(gone), true)
            }
        };
        for _ in 0..=self.exchanges.len() {
            self.bindings = self.bindings.iter().filter(|b| self.has_ends(b)).cloned().collect();
            self.exchanges.retain(|name, spec| {
                let is_used = self.bindings.iter().any(|binding| binding.source == *name);
                !spec.auto_delete || is_used || !sources.contains(name)
            });
        }
        self.of_readers.retain(|binding| self.bindings.contains(binding));
        done
    }

    /// Follows all bindings but the `ignored` ones.
    fn route(
        &self,
        source: &str,
        keys: &[&str],
        ignored: &BTreeSet<Binding>,
        seen: &mut BTreeSet<String>,
    ) -> BTreeSet<&str> {
        let Some(spec) = self.exchanges.get(source).filter(|_| seen.insert(source.into())) else {
            return BTreeSet::new();
        };
        let matches = |binding: &&Binding| match spec.kind() {
            Direct => keys.contains(&binding.key.as_str()),
            Topic => keys.iter().any(|k| binding.key == *k || pattern::matches(&binding.key, k)),
            Fanout | Headers => true,
            ConsistentHash => {
                let all = self.bindings.iter().filter(|b| b.source == source);
                let all = Vec::from_iter(all.cloned().map(Arc::new));
                **choose(&Vec::from_iter(&all), keys[0].as_bytes()).unwrap() == **binding
            }
        };
        let mut selected = self.bindings.iter().filter(|b| b.source == source).filter(matches);
        if selected.clone().next().is_none() {
            return self.route(&spec.alternate, keys, ignored, seen);
        }
        let further = |binding: &'_ Binding| match binding.to_exchange {
            true => self.route(&binding.destination, keys, ignored, seen),
            false => {
                self.queues.get(&binding.destination).map(String::as_str).into_iter().collect()
            }
        };
        selected.by_ref().filter(|binding| !ignored.contains(binding)).flat_map(further).collect()
    }
}

/// Queues and exchanges share these names, of which one begins another.
const NAME: &str = "a|ab|b";
const KEY: &str = "((a|a|b|ab||\\*|#|#a)\\.){0,2}(a|a|b||\\*|#)";

fn change() -> impl Strategy<Value = Change> {
    let kind = prop::sample::select(vec![Direct, Fanout, Topic, Topic, Topic, ConsistentHash]);
    let spec = (kind, any::<bool>(), prop::option::of(NAME)).prop_map(|(kind, auto_delete, to)| {
        let alternate = to.as_deref().map(full).unwrap_or_default();
        ExchangeSpec { auto_delete, alternate, ..spec(kind) }
    });
    let bound = (NAME, KEY, NAME, prop::bool::weighted(0.3), any::<bool>());
    prop_oneof![
        4 => NAME.prop_map(Change::Queue),
        1 => NAME.prop_map(Change::DeleteQueue),
        4 => (NAME, spec).prop_map(|(name, spec)| Change::Exchange(name, spec)),
        1 => (NAME, any::<bool>()).prop_map(|(name, unused)| Change::Retract(name, unused)),
        10 => bound.prop_map(|(source, key, to, to_exchange, is_of_reader)| {
            Change::Bind(Binding { to_exchange, ..binding(&source, &key, &to) }, is_of_reader)
        }),
        2 => any::<prop::sample::Index>().prop_map(Change::Unbind),
    ]
}

proptest! {
    #[test]
    fn exchanges_bindings_and_routes_are_those_of_the_model(
        steps in prop::collection::vec((change(), prop::collection::vec(KEY, 1..3)), 60),
    ) {
        let (mut state, mut model) = (formed(1), Model::default());
        state.feature_level = LEVEL_SAFEGUARDS.stored();
        let none = BTreeSet::new();
        for (change, keys) in steps {
            let (kind, succeeds) = model.change(change, &state);
            prop_assert_eq!(apply(&mut state, kind).is_ok(), succeeds);
            prop_assert!(state.routes.exchanges().keys().eq(model.exchanges.keys()));
            let bindings = state.routes.bindings().keys().map(AsRef::as_ref);
            prop_assert!(bindings.eq(BTreeSet::<&Binding>::from_iter(&model.bindings)));
            let keys = Vec::from_iter(keys.iter().map(String::as_str));
            for source in model.exchanges.keys() {
                let routed = state.routes.route(source, Routed { keys: &keys, headers: &[] }, |_| false);
                let without = |ignored| model.route(source, &keys, ignored, &mut BTreeSet::new());
                let required = routed.iter().filter(|(_, way)| !way.is_optional).map(|(name, _)| *name);
                prop_assert_eq!(BTreeSet::from_iter(required), without(&model.of_readers));
                prop_assert_eq!(BTreeSet::from_iter(routed.into_keys()), without(&none));
            }
        }
        prop_assert_eq!(MetadataState::decode(&state.encode_to_vec()[..]).unwrap(), state);
    }
}
