//! Checks of the specs of topics and subscriptions, which brokers, the operator and the command line
//! share. The bounds and defaults are those of `weir-limits`.

use crate::v1;
use tonic::codegen::http::uri::Authority;
use tonic::codegen::http::{HeaderName, Uri};
pub use weir_limits::*;

/// A numeric field of a spec, with its value if it is set.
pub type Number = (Limit, Option<u64>);

/// Returns all numbers of a topic's spec.
pub fn of_topic(spec: &v1::TopicSpec) -> Vec<Number> {
    with_values(TOPIC, &spec.numbers())
}

/// Returns all numbers of a subscription's spec.
pub fn of_subscription(spec: &v1::SubscriptionSpec) -> Vec<Number> {
    with_values(SUBSCRIPTION, &spec.numbers())
}

fn with_values(limits: &[Limit], values: &[(&str, Option<u64>)]) -> Vec<Number> {
    let value = |limit: &Limit| values.iter().find(|(wire, _)| *wire == limit.wire)?.1;
    limits.iter().map(|limit| (*limit, value(limit))).collect()
}

fn check_numbers(numbers: &[Number]) -> Result<(), OutOfBounds> {
    let mut checked = numbers.iter().filter_map(|(limit, value)| Some(limit.check((*value)?)));
    checked.try_for_each(|result| result.map(drop))
}

/// Checks all numbers of a topic's spec.
pub fn check_topic(spec: &v1::TopicSpec) -> Result<(), OutOfBounds> {
    check_numbers(&of_topic(spec))?;
    let local = [
        (LOCAL_RETENTION, spec.local_retention_ms),
        (LOCAL_RETENTION_BYTES, spec.local_retention_bytes),
    ];
    if let Some((limit, _)) = local.iter().find(|(_, value)| spec.memory && value.is_some()) {
        return Err(limit.refuse("does not apply to a memory topic, which is not on disk; omit it"));
    }

    let cleanup = spec.cleanup.unwrap_or_default();
    if v1::CleanupPolicy::try_from(cleanup.policy).is_err() {
        let policy = Limit { wire: "cleanup.policy", path: "spec.cleanup.policy", ..MIN_LAG };
        return Err(policy.refuse("must be delete, compact or compactAndDelete"));
    }
    if cleanup.max_lag_ms.is_some_and(|max| max < cleanup.min_lag_ms()) {
        return Err(MAX_LAG.refuse("must not be below the minimum lag"));
    }
    Ok(())
}

/// Checks that an endpoint is an absolute HTTP or HTTPS URL. The HTTP client would connect to port
/// 80 or 443 if the port were invalid.
fn check_endpoint(endpoint: &str) -> Result<(), OutOfBounds> {
    ENDPOINT.check_chars(endpoint)?;
    let has_user = |uri: Uri| uri.authority().is_some_and(|a| a.as_str().contains('@'));
    if endpoint.parse().is_ok_and(has_user) {
        return Err(ENDPOINT.refuse("must not contain a user or a password; use secret headers"));
    }
    let has_host = |authority: &Authority| {
        let host = authority.host();
        let has_port = authority.as_str() != host;
        !host.is_empty() && (!has_port || authority.port_u16().is_some_and(|port| port > 0))
    };
    let is_valid = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.authority().is_some_and(has_host)
    };
    if endpoint.parse().is_ok_and(is_valid) {
        return Ok(());
    }
    Err(ENDPOINT.refuse(
        "must be an http:// or https:// URL with a host, such as http://mail.shop.svc/events; \
         a port is 1 to 65535",
    ))
}

/// Size of all secret headers of a subscription, in bytes.
const PUSH_HEADERS_BYTES_MAX: usize = 8 << 10;
/// Headers that would change the target or the framing of a push request.
const RESERVED_HEADERS: [&str; 7] =
    ["host", "connection", "transfer-encoding", "upgrade", "te", "trailer", "expect"];
/// Prefixes of the headers that describe a pushed message.
const RESERVED_PREFIXES: [&str; 3] = ["content-", "ce-", "x-weir-"];

/// Checks the secret headers of push requests. The error never contains a value.
fn check_headers(headers: &[v1::PushHeader]) -> Result<(), OutOfBounds> {
    let bytes: usize = headers.iter().map(|h| h.name.len() + h.value.len()).sum();
    if headers.len() as u64 > PUSH_HEADERS.max || bytes > PUSH_HEADERS_BYTES_MAX {
        let count = PUSH_HEADERS.max;
        let text = format!(
            "must have at most {count} headers with {PUSH_HEADERS_BYTES_MAX} bytes together"
        );
        return Err(PUSH_HEADERS.refuse(text));
    }
    for v1::PushHeader { name, value } in headers {
        let Ok(name) = HeaderName::try_from(name) else {
            return Err(PUSH_HEADERS.refuse("has a name that is not valid for an HTTP header"));
        };
        if RESERVED_HEADERS.contains(&name.as_str())
            || RESERVED_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix))
        {
            return Err(PUSH_HEADERS.refuse(format!("must not set the reserved header '{name}'")));
        }
        if value.is_empty() || !value.bytes().all(|b| b == b' ' || b.is_ascii_graphic()) {
            return Err(PUSH_HEADERS.refuse(format!("needs printable ASCII text for '{name}'")));
        }
    }
    Ok(())
}

/// Checks that only the mode `group` has the fields of an adopted group, and none for delivery.
fn check_adoption(spec: &v1::SubscriptionSpec) -> Result<(), OutOfBounds> {
    let mode = Limit { wire: "mode", path: "spec.mode", reason: "MODE", ..GROUP_ID };
    if spec.mode() != v1::SubscriptionMode::Group {
        if spec.hold_retention || !spec.group_id.is_empty() {
            return Err(mode.refuse("must be group for a group id or for holding retention"));
        }
        return Ok(());
    }
    if !spec.group_id.is_empty() {
        GROUP_ID.check_chars(&spec.group_id)?;
    }
    let allowed = v1::SubscriptionSpec {
        topic: spec.topic.clone(),
        from_earliest: spec.from_earliest,
        start_ms: spec.start_ms,
        mode: spec.mode,
        group_id: spec.group_id.clone(),
        hold_retention: spec.hold_retention,
        ..Default::default()
    };
    if *spec == allowed {
        return Ok(());
    }
    Err(mode.refuse(
        "is group, in which Kafka's clients read the topic themselves; \
         remove the settings for delivery and the limits of the backlog",
    ))
}

/// Checks all numbers and lengths of a subscription's spec, its push endpoint, and that the
/// smallest backoff does not exceed the largest.
pub fn check_subscription(spec: &v1::SubscriptionSpec) -> Result<(), OutOfBounds> {
    check_adoption(spec)?;
    check_numbers(&of_subscription(spec))?;
    if let Some(most) = spec.backoff_max_ms.filter(|most| *most < spec.backoff_min_ms) {
        let text = |ms| BACKOFF_MIN.text(ms);
        let message = format!(
            "is {}, more than the longest wait of {}",
            text(spec.backoff_min_ms),
            text(most)
        );
        return Err(BACKOFF_MIN.refuse(message));
    }
    if spec.backlog_quota.is_some_and(|quota| quota.messages.or(quota.bytes).is_none()) {
        return Err(BACKLOG_MESSAGES.refuse("must be set unless the quota has bytes"));
    }
    if !spec.filter.is_empty() {
        FILTER.check_chars(&spec.filter)?;
    }
    if !spec.selector.is_empty() {
        SELECTOR.check_chars(&spec.selector)?;
        if !spec.filter.is_empty() {
            return Err(SELECTOR.refuse("cannot be combined with a filter; remove one of them"));
        }
    }
    ROUTING_KEYS.check(spec.routing_keys.len() as u64)?;
    let Some(push) = &spec.push else { return Ok(()) };
    check_endpoint(&push.endpoint)?;
    check_headers(&push.headers)
}

/// Returns a subscription's spec as brokers store and report it, so that specs can be compared.
/// Only the fields of the first feature level get their defaults here. A later field stays unset,
/// or no subscription could be applied until all brokers know it.
pub fn with_defaults(mut spec: v1::SubscriptionSpec) -> v1::SubscriptionSpec {
    if spec.mode() == v1::SubscriptionMode::Group {
        return spec; // the defaults concern delivery
    }
    let ordered = [v1::SubscriptionMode::Exclusive, v1::SubscriptionMode::Failover];
    let is_ordered = ordered.map(i32::from).contains(&spec.mode);
    spec.ack_deadline_ms.get_or_insert(ACK_DEADLINE.default);
    spec.backoff_max_ms.get_or_insert(BACKOFF_MAX.default.max(spec.backoff_min_ms));
    spec.in_flight_max.get_or_insert(IN_FLIGHT.default as u32);
    if let Some(push) = &mut spec.push {
        let concurrency = if is_ordered { Some(1) } else { push.concurrency };
        push.concurrency = concurrency.or(Some(PUSH_CONCURRENCY.default as u32));
        push.timeout_ms.get_or_insert(PUSH_TIMEOUT.default);
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn secret_headers_cannot_redirect_a_request_and_are_never_shown() {
        let header =
            |name: &str, value: &str| v1::PushHeader { name: name.into(), value: value.into() };
        let valid = header("Authorization", "Bearer s3cret");
        assert_eq!(check_headers(&vec![valid.clone(); 16]), Ok(()));
        for headers in [
            vec![valid; 17],
            vec![header("a", &"s3cret".repeat(2_000))],
            vec![header("Host", "s3cret")],
            vec![header("Content-Length", "s3cret")],
            vec![header("a b", "s3cret")],
            vec![header("a", "s3cret\r\nhost: b")],
            vec![header("a", "")],
        ] {
            let refusal = check_headers(&headers).unwrap_err();
            assert!(!format!("{refusal:?} {headers:?}").contains("s3cret"));
        }
        let refusal = check_endpoint("http://user:s3cret@mail/").unwrap_err().message;
        assert!(refusal.contains("password") && !refusal.contains("s3cret"));
    }

    #[test]
    fn a_memory_topic_has_no_local_limit() {
        let stored = || v1::TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
        let by_time = v1::TopicSpec { local_retention_ms: Some(1_000), ..stored() };
        let by_size = v1::TopicSpec { local_retention_bytes: Some(1), ..stored() };
        for (spec, limit) in [(by_time, LOCAL_RETENTION), (by_size, LOCAL_RETENTION_BYTES)] {
            assert_eq!(check_topic(&spec), Ok(()));
            let refusal = check_topic(&v1::TopicSpec { memory: true, ..spec }).unwrap_err();
            assert_eq!(refusal.limit, limit);
        }
    }

    #[test]
    fn the_table_has_exactly_the_numbers_of_the_specs() {
        let topic = v1::TopicSpec::default().numbers();
        let subscription = v1::SubscriptionSpec::default().numbers();
        for (limits, numbers) in [(TOPIC, &topic[..]), (SUBSCRIPTION, &subscription[..])] {
            let rows = BTreeSet::from_iter(limits.iter().map(|limit| limit.wire));
            let fields = BTreeSet::from_iter(numbers.iter().map(|(wire, _)| *wire));
            assert_eq!(rows, fields, "lib/limits/src/lib.rs differs from weir.proto");
        }
    }

    #[test]
    fn defaults_depend_on_the_other_fields_and_replace_no_value() {
        let push = Some(v1::Push { concurrency: Some(9), ..Default::default() });
        let mode = v1::SubscriptionMode::Shared.into();
        let shared = v1::SubscriptionSpec { mode, push: push.clone(), ..Default::default() };
        let ordered = v1::SubscriptionSpec { push, backoff_min_ms: 90_000, ..Default::default() };
        let (shared, ordered) = (with_defaults(shared), with_defaults(ordered));
        assert_eq!((shared.backoff_max_ms, ordered.backoff_max_ms), (Some(60_000), Some(90_000)));
        let concurrency = |spec: &v1::SubscriptionSpec| spec.push.as_ref().unwrap().concurrency;
        assert_eq!((concurrency(&shared), concurrency(&ordered)), (Some(9), Some(1)));
        assert_eq!(with_defaults(shared.clone()), shared);
    }

    #[test]
    fn an_endpoint_is_a_url_with_a_valid_port() {
        for good in [
            "http://mail.shop.svc/events",
            "https://example.org:8443/a?b=c:99999",
            "http://[::1]:1",
            "http://[::1]/",
        ] {
            assert_eq!(check_endpoint(good), Ok(()), "{good}");
        }
        for bad in ["", "mail", "ftp://x/y", "http://", "/events", "http:// x", "http://:80/"] {
            assert!(check_endpoint(bad).is_err(), "{bad}");
        }
        for port in ["0", "65536", "99999", "x", "-1", ""] {
            assert!(check_endpoint(&format!("http://a:{port}/")).is_err(), "{port}");
            assert!(check_endpoint(&format!("http://[::1]:{port}")).is_err(), "{port}");
        }
    }

    #[test]
    fn a_smallest_backoff_above_the_largest_is_refused() {
        let spec = v1::SubscriptionSpec {
            backoff_min_ms: 300_000,
            backoff_max_ms: Some(1_000),
            ..Default::default()
        };
        let refused = check_subscription(&spec).unwrap_err();
        assert_eq!(
            (refused.limit.path, refused.message.as_str()),
            ("spec.redelivery.minBackoff", "is 5m, more than the longest wait of 1s",)
        );
        assert!(check_subscription(&v1::SubscriptionSpec { backoff_max_ms: None, ..spec }).is_ok());
    }
}
