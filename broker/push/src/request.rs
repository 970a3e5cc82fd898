//! Sends one push request, and decides what its response means for the message.

use super::cloud_event::to_request;
use super::connections::Http;
use super::response_limit::CONNECT_MAX;
use http::header::RETRY_AFTER;
use http::{HeaderName, HeaderValue, StatusCode};
use std::fmt::Write as _;
use std::time::Duration;
use weir_engine::model::Push;
use weir_engine::subscribe::response::Message;

/// Longest `Retry-After` that an endpoint can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// Outcome of one request.
pub(super) enum PushOutcome {
    Taken,
    /// not available: deliver the message again, after the requested time if there is one
    Later(Option<Duration>, String),
    /// the delivery failed
    Refused(Option<Duration>, String),
}

/// The longest time that a request can take, including the time to connect.
pub(super) fn request_timeout(push: &Push) -> Duration {
    CONNECT_MAX + Duration::from_millis(push.timeout_ms)
}

/// POSTs a message to the endpoint of its subscription.
pub(super) async fn post(http: &Http, push: &Push, topic: &str, message: &Message) -> PushOutcome {
    let mut request = match to_request(&push.endpoint, topic, message) {
        Ok(request) => request,
        Err(why) => return PushOutcome::Refused(None, why),
    };
    for (name, value) in &push.headers {
        let (Ok(name), Ok(mut value)) = (HeaderName::try_from(name), HeaderValue::try_from(value))
        else {
            return PushOutcome::Later(None, "a secret header is invalid".to_owned());
        };
        value.set_sensitive(true);
        request.headers_mut().insert(name, value);
    }

    let responded = tokio::time::timeout(request_timeout(push), http.request(request));
    let response = match responded.await {
        Err(_) => {
            return PushOutcome::Refused(
                None,
                format!("no response within {} ms", push.timeout_ms),
            );
        }
        Ok(Err(error)) => {
            let mut why = error.to_string();
            let mut source = std::error::Error::source(&error);
            while let Some(cause) = source {
                let _ = write!(why, ": {cause}");
                source = cause.source();
            }
            return if error.is_connect() {
                PushOutcome::Later(None, why)
            } else {
                PushOutcome::Refused(None, why)
            };
        }
        Ok(Ok(response)) => response,
    };

    let status = response.status();
    let after =
        response.headers().get(RETRY_AFTER).and_then(|v| v.to_str().ok()?.trim().parse().ok());
    let after = after.map(|seconds: u64| Duration::from_secs(seconds).min(RETRY_AFTER_MAX));
    match status {
        s if s.is_success() => PushOutcome::Taken,
        StatusCode::TOO_MANY_REQUESTS
        | StatusCode::BAD_GATEWAY
        | StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::GATEWAY_TIMEOUT => {
            PushOutcome::Later(after, format!("the endpoint responded with {status}"))
        }
        // without Retry-After, the backoff of the subscription applies
        _ => PushOutcome::Refused(
            after.filter(|a| !a.is_zero()),
            format!("the endpoint responded with {status}"),
        ),
    }
}
