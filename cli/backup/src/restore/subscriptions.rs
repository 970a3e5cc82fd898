//! The requests that create the subscriptions of a backup.

use crate::SharedObserver;
use crate::format::Subscription;
use weir_client::Client;
use weir_proto::v1;

/// Pauses a new subscription whose push requests would lack their secret headers. Otherwise its
/// messages could all become dead letters.
pub(super) fn declared(
    client: &Client,
    Subscription { name, spec, .. }: &Subscription,
    observer: &SharedObserver,
) -> v1::ApplySubscriptionRequest {
    let mut spec = spec.clone();
    let headers = spec.push.as_mut().map(|push| std::mem::take(&mut push.headers));
    if headers.is_some_and(|all| !all.is_empty()) && client.cluster().subscription(name).is_none() {
        spec.paused = true;
        observer.note(format!(
            "subscription {name} is paused, because a backup has no secret headers; \
             apply it with them to continue"
        ));
    }
    v1::ApplySubscriptionRequest { name: name.clone(), spec: Some(spec), ..Default::default() }
}
