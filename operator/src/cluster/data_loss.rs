//! `spec.acceptDataLoss`: the variables of the brokers, and the condition that asks to remove the
//! field. The brokers decide whether it acts. The functions are pure.

use crate::conditions::ConditionUpdate;
use crate::reason::Reason;
use k8s_openapi::api::core::v1::EnvVar;
use weir_crds::StreamClusterSpec;

/// They are part of the pods' template, so that no pod keeps them once the field is removed.
pub(super) fn variables(spec: &StreamClusterSpec) -> Vec<EnvVar> {
    let Some(request) = &spec.accept_data_loss else { return Vec::new() };
    let all = [
        ("WEIR_ACCEPT_DATA_LOSS", request.id.clone()),
        ("WEIR_ABSENT_BROKERS", request.absent_brokers.join(",")),
    ];
    let variable = |(name, value): (&str, String)| {
        (!value.is_empty()).then(|| EnvVar {
            name: name.into(),
            value: Some(value),
            value_from: None,
        })
    };
    all.into_iter().filter_map(variable).collect()
}

/// Returns the condition of a cluster that has the field. `is_led` is true if the brokers report a
/// leader for every group.
pub(super) fn condition(spec: &StreamClusterSpec, is_led: bool) -> Option<ConditionUpdate> {
    let id = &spec.accept_data_loss.as_ref()?.id;
    let (reason, text) = if is_led && !spec.is_hibernated() {
        let text = "every partition has a leader; remove spec.acceptDataLoss, because restored \
            volumes would not remember that its id was used";
        (Reason::RemoveAcceptDataLoss, text)
    } else {
        let text = "the loss is accepted when all brokers start together, as after a hibernation; \
            their logs say what they wait for";
        (Reason::DataLossPending, text)
    };
    Some(ConditionUpdate::new("AcceptsDataLoss", true, reason, format!("{id}: {text}")))
}
