//! Decides how a change of `spec.storage` reaches the StatefulSet, and reports the growth of
//! volumes. The functions are pure.
//!
//! The template of a StatefulSet's claims cannot change. So the StatefulSet is deleted without its
//! pods and claims, and a new one adopts them. In between, claims that never had a volume and that
//! ask for another class or size are deleted, and the new StatefulSet creates them again.
//!
//! Before another class or a smaller size reaches the template, the claims are annotated. Only such
//! claims are replaced with their brokers. One that was enlarged by hand, changed by a webhook or
//! kept from an earlier cluster may differ from the spec, and stays.

use super::claims::Step;
use super::names::{Names, OUTDATED_ANNOTATION, STORAGE_ANNOTATION};
use super::seen::{ClaimSeen, Seen};
use super::status::human_bytes;
use crate::reason::{Blocked, Reason};
use weir_crds::cluster::Storage;
use weir_crds::quantity;

/// Next step for the StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SetStep {
    /// Creates or updates it.
    #[default]
    Apply,
    /// Updates it so that it owns no claims, which Kubernetes could delete with it.
    Disown,
    /// Updates it, which shows that the API server accepts it, and deletes it without its pods.
    Delete,
    /// Does not create it yet, and deletes these claims.
    Wait(Vec<ClaimSeen>),
}

/// Returns the next step towards a StatefulSet whose claims are as `wanted`.
pub(super) fn plan(wanted: &Storage, seen: &Seen) -> SetStep {
    let bytes = quantity::bytes(&wanted.size).ok();
    let mut blank = seen.claims.iter().filter(|claim| claim.is_blank && !claim.terminating);
    let Some(template) = &seen.template_storage else {
        let differs = |c: &&ClaimSeen| c.class != wanted.class_name || c.requested_bytes != bytes;
        let outdated: Vec<ClaimSeen> = blank.filter(differs).cloned().collect();
        return if outdated.is_empty() { SetStep::Apply } else { SetStep::Wait(outdated) };
    };
    if seen.set.as_ref().is_some_and(|set| set.deletion_timestamp.is_some()) {
        return SetStep::Wait(Vec::new());
    }
    let is_current = template.class_name == wanted.class_name
        && quantity::bytes(&template.size).ok() == bytes
        && template.metadata == wanted.metadata;
    // such a claim was kept from an earlier cluster of this name
    let lacks_class = wanted.class_name.is_some() && blank.any(|claim| claim.class.is_none());
    if is_current && !lacks_class {
        SetStep::Apply
    } else if seen.set_owns_claims || !seen.template_observed {
        SetStep::Disown
    } else {
        SetStep::Delete
    }
}

/// Returns true if a volume of this class and size cannot become the `wanted` one by growing.
/// Without a class in the spec, any class will do.
fn differs(wanted: &Storage, class: &Option<String>, bytes: Option<u64>) -> bool {
    let has_other_class = wanted.class_name.is_some() && *class != wanted.class_name;
    has_other_class || quantity::bytes(&wanted.size).is_ok_and(|wanted| bytes > Some(wanted))
}

/// Returns true if a claim has to be replaced because `spec.storage` has changed.
pub(super) fn is_outdated(wanted: &Storage, seen: &Seen, claim: &ClaimSeen) -> bool {
    let changes = |template: &Storage| {
        differs(wanted, &template.class_name, quantity::bytes(&template.size).ok())
    };
    let template = seen.template_storage.as_ref().or(claim.former_template.as_ref());
    let predates = claim.predates_change || template.is_some_and(changes);
    predates && !claim.is_blank && differs(wanted, &claim.class, claim.requested_bytes)
}

/// Returns the steps that mark the outdated claims, and record the template in the others.
pub(super) fn marks(wanted: &Storage, seen: &Seen) -> Vec<Step> {
    let step = |claim: &ClaimSeen| {
        let is_outdated = is_outdated(wanted, seen, claim);
        let value = is_outdated.then(|| "true".to_owned());
        (is_outdated != claim.predates_change)
            .then(|| Step::annotate(claim, OUTDATED_ANNOTATION, value))
    };
    let marks = seen.claims.iter().filter(|claim| !claim.terminating).filter_map(step);
    marks.chain(template_records(wanted, seen)).collect()
}

/// Returns the steps that keep the template in the claims while the StatefulSet is replaced.
/// Otherwise a change of the spec between two StatefulSets would have nothing to be compared with.
fn template_records(wanted: &Storage, seen: &Seen) -> Vec<Step> {
    let Some(template) = &seen.template_storage else { return Vec::new() };
    let record = (plan(wanted, seen) != SetStep::Apply).then_some(template);
    let value = record.map(|template| serde_json::json!(template).to_string());

    let kept = seen
        .claims
        .iter()
        .filter(|claim| claim.is_bound && !claim.terminating && !is_outdated(wanted, seen, claim));
    kept.filter(|claim| claim.former_template.as_ref() != record)
        .map(|claim| Step::annotate(claim, STORAGE_ANNOTATION, value.clone()))
        .collect()
}

/// Describes the first volume that is smaller than its claim. The reason is `VolumeCannotGrow` if
/// its driver has failed.
pub(super) fn growth(names: &Names, seen: &Seen) -> Option<Blocked> {
    let claim = seen.claims.iter().find(|claim| claim.is_growing())?;
    let [has, wanted] = [claim.capacity_bytes?, claim.requested_bytes?].map(human_bytes);
    let text = format!("{} has {has} of {wanted}", names.claim(claim.ordinal));
    let failure = claim.resizing.as_ref().filter(|condition| condition.is_warning);
    let said = failure.or(seen.events.get(&claim.uid)).or(claim.resizing.as_ref());
    let has_failed = said.is_some_and(|said| said.is_warning);
    Some(Blocked {
        reason: if has_failed { Reason::VolumeCannotGrow } else { Reason::VolumeGrows },
        message: said.map_or(text.clone(), |said| format!("{text}: {}", said.message)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::seen::EventSeen;
    use serde_json::{Value, json};

    fn storage(size: &str, class: Option<&str>) -> Storage {
        Storage {
            size: size.to_owned(),
            class_name: class.map(str::to_owned),
            ..Default::default()
        }
    }

    fn claim(change: impl FnOnce(&mut Value)) -> ClaimSeen {
        let mut claim = json!({"metadata": {"name": "data-a-broker-0", "uid": "claim"},
            "spec": {"storageClassName": "old", "resources": {"requests": {"storage": "10Gi"}}},
            "status": {"phase": "Pending"}});
        change(&mut claim);
        ClaimSeen::new(&serde_json::from_value(claim).unwrap(), &Names::new("shop", "a")).unwrap()
    }

    #[test]
    fn a_change_of_the_class_between_two_stateful_sets_outdates_the_claims() {
        let former = Storage { size: "1Gi".into(), ..Default::default() };
        let larger = Storage { size: "2Gi".into(), ..Default::default() };
        let other = Storage { class_name: Some("other".into()), ..larger.clone() };
        let record =
            |seen: &Seen, value| Step::annotate(&seen.claims[0], STORAGE_ANNOTATION, value);
        let claims = vec![ClaimSeen { is_bound: true, ..Default::default() }];
        let mut seen =
            Seen { claims, template_storage: Some(former.clone()), ..Default::default() };
        let text = serde_json::json!(former).to_string();
        assert_eq!(marks(&larger, &seen), [record(&seen, Some(text))]);

        seen.claims[0].former_template = seen.template_storage.take();
        assert!(!is_outdated(&larger, &seen, &seen.claims[0]));
        assert!(is_outdated(&other, &seen, &seen.claims[0]));

        seen.template_storage = Some(larger.clone());
        assert_eq!(marks(&larger, &seen), [record(&seen, None)]);
    }

    #[test]
    fn a_stateful_set_with_other_claims_is_deleted_once_it_owns_none() {
        let old = storage("10Gi", Some("old"));
        let mut seen = Seen { template_storage: Some(old), ..Default::default() };
        assert_eq!(plan(&storage("10240Mi", Some("old")), &seen), SetStep::Apply);
        for wanted in [storage("20Gi", Some("old")), storage("10Gi", None)] {
            for (owns, is_observed, step) in [
                (true, true, SetStep::Disown),
                (false, false, SetStep::Disown),
                (false, true, SetStep::Delete),
            ] {
                (seen.set_owns_claims, seen.template_observed) = (owns, is_observed);
                assert_eq!(plan(&wanted, &seen), step);
            }
        }
        seen.claims = vec![claim(|c| c["spec"]["storageClassName"] = Value::Null)];
        assert_eq!(plan(&storage("10Gi", Some("old")), &seen), SetStep::Delete);
    }

    #[test]
    fn only_a_claim_that_never_had_a_volume_or_a_source_is_deleted_for_another_class() {
        let step = |wanted: &str, claim: ClaimSeen| {
            let seen = Seen { claims: vec![claim], ..Default::default() };
            plan(&storage("10Gi", Some(wanted)), &seen)
        };
        assert_eq!(step("new", claim(|_| ())), SetStep::Wait(vec![claim(|_| ())]));
        assert_eq!(step("old", claim(|_| ())), SetStep::Apply);
        let source = json!({"kind": "VolumeSnapshot", "name": "backup"});
        for (part, field, value) in [
            ("status", "phase", json!("Bound")),
            ("status", "phase", json!("Lost")),
            ("status", "phase", Value::Null),
            ("spec", "volumeName", json!("volume")),
            ("spec", "dataSource", source.clone()),
            ("spec", "dataSourceRef", source),
            ("spec", "selector", json!({})),
            ("metadata", "annotations", json!({"pv.kubernetes.io/bind-completed": "yes"})),
        ] {
            assert_eq!(step("new", claim(|c| c[part][field] = value)), SetStep::Apply, "{field}");
        }
    }

    #[test]
    fn a_volume_grows_until_it_has_the_capacity_and_a_failure_of_its_driver_is_reported() {
        let said = |capacity: &str, condition: &str, warning: Option<&str>| {
            let status = json!({"phase": "Bound", "capacity": {"storage": capacity},
                "conditions": [{"type": condition, "status": "True", "message": "why"}]});
            let mut seen = Seen::default();
            seen.claims.push(claim(|c| c["status"] = status));
            let event = |text: &str| EventSeen { is_warning: true, message: text.to_owned() };
            seen.events.extend(warning.map(|text| ("claim".to_owned(), event(text))));
            let found = growth(&Names::new("shop", "a"), &seen);
            found.map(|g| format!("{} {}", g.reason.name(), g.message)).unwrap_or_default()
        };
        let has = "data-a-broker-0 has 5.0Gi of 10Gi";
        assert_eq!(said("10Gi", "Resizing", None), "");
        assert_eq!(said("5Gi", "FileSystemResizePending", None), format!("VolumeGrows {has}: why"));
        assert_eq!(said("5Gi", "NodeResizeError", None), format!("VolumeCannotGrow {has}: why"));
        assert_eq!(said("5Gi", "Resizing", Some("full")), format!("VolumeCannotGrow {has}: full"));
    }
}
