//! The way of each request: the guard, then a page or a change, then the headers of the response.

use crate::address::Address;
use crate::failure::Failure;
use crate::html::layout::{self, Page};
use crate::pages::{
    clients, dead_letters, delivery, exchanges, groups, message, messages, overview, publish, seek,
    subscription, subscriptions, topics, transactions,
};
use crate::visit::{Console, Visit};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use std::sync::Arc;
use std::time::Duration;

/// Largest form. A byte of a message takes up to three.
const FORM_BYTES_MAX: usize = 4 << 20;
/// Largest form of a browser that has not signed in.
const SIGN_IN_BYTES_MAX: usize = 1 << 10;
/// Time within which the brokers must return what a page reads.
const PAGE_WITHIN: Duration = Duration::from_secs(15);

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, forms would have the origin `null`.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

macro_rules! assets {
    ($($name:literal: $kind:literal,)*) => {
        &[$((concat!("/assets/", $name), $kind, include_str!(concat!("../assets/", $name)))),*]
    };
}

/// Path, type and content of the files that need no token.
const ASSETS: &[(&str, &str, &str)] = assets! {
    "console.css": "text/css",
    "icon.svg": "image/svg+xml",
    "theme.js": "text/javascript",
    "console.js": "text/javascript",
    "charts.js": "text/javascript",
    "live.js": "text/javascript",
    "tail.js": "text/javascript",
};

pub(crate) async fn handle(State(console): State<Arc<Console>>, request: Request) -> Response {
    let refused = |failure: Failure| (failure.status, failure.message + "\n").into_response();
    let mut response = admit(console, request).await.unwrap_or_else(refused);
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn admit(console: Arc<Console>, request: Request) -> Result<Response, Failure> {
    let (head, body) = request.into_parts();
    let access = &console.access;
    access.check_site(&head.method, &head.headers)?;
    let is_change = match head.method {
        Method::GET | Method::HEAD => false,
        Method::POST => true,
        _ => return Err(Failure::new(StatusCode::METHOD_NOT_ALLOWED, "use GET or POST")),
    };
    let path = head.uri.path();
    if let Some((_, kind, content)) = ASSETS.iter().find(|asset| asset.0 == path && !is_change) {
        return Ok(([(header::CONTENT_TYPE, *kind)], *content).into_response());
    }
    let is_signed_in = access.is_signed_in(&head.headers);
    if !is_signed_in && path != "/" {
        return Ok(sign_in(&console, &head.headers, ""));
    }
    let address = if is_change {
        let limit = if is_signed_in { FORM_BYTES_MAX } else { SIGN_IN_BYTES_MAX };
        let form = axum::body::to_bytes(body, limit).await.map_err(|_| {
            let message =
                "the form is too large; publish large messages with `weir publish --file`";
            Failure::new(StatusCode::PAYLOAD_TOO_LARGE, message)
        })?;
        Address::parse(path, &form)
    } else {
        Address::parse(path, head.uri.query().unwrap_or_default().as_bytes())
    };
    if !is_signed_in || !address.get("token").is_empty() {
        return Ok(sign_in(&console, &head.headers, address.get("token").trim()));
    }
    let visit = Visit::new(console.clone(), address).await;
    let response = if is_change { change(&visit).await } else { show_in_time(&visit).await };
    Ok(response.unwrap_or_else(|failure| Page::failed(&failure).respond(&visit)))
}

/// Exchanges the token for a cookie, which takes it out of the address bar, or asks for it.
fn sign_in(console: &Console, headers: &HeaderMap, token: &str) -> Response {
    if console.access.accepts(token) {
        let cookie = [(header::SET_COOKIE, console.access.cookie(headers))];
        return (cookie, Redirect::to("/")).into_response();
    }
    let page = Html(layout::sign_in(!token.is_empty()).into_string());
    (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], page).into_response()
}

fn no_page() -> Failure {
    Failure::new(StatusCode::NOT_FOUND, "the console has no such page")
}

async fn show_in_time(visit: &Visit) -> Result<Response, Failure> {
    tokio::time::timeout(PAGE_WITHIN, show(visit)).await.map_err(|_| {
        let message = "the brokers did not answer in time; the overview shows what is wrong";
        Failure::new(StatusCode::GATEWAY_TIMEOUT, message)
    })?
}

/// Serves the requests that change nothing.
async fn show(visit: &Visit) -> Result<Response, Failure> {
    let page = match visit.address.path() {
        "/" => overview::overview(visit)?,
        "/findings" => overview::findings(visit)?,
        "/topics" => topics::list(visit)?,
        "/topic" => topics::topic(visit)?,
        "/messages" => messages::browse(visit).await?,
        "/message" => message::show(visit).await?,
        "/publish" => publish::form(visit, None)?,
        "/subscriptions" => subscriptions::list(visit)?,
        "/subscription" => subscription::show(visit).await?,
        "/consumers" => clients::consumers(visit).await?,
        "/delivery" => delivery::show(visit).await?,
        "/connections" => clients::connections(visit).await?,
        "/exchanges" => exchanges::list(visit).await?,
        "/exchange" => exchanges::exchange(visit).await?,
        "/route" => exchanges::publish_form(visit, None)?,
        "/groups" => groups::list(visit)?,
        "/group" => groups::group(visit).await?,
        "/transactions" => transactions::list(visit).await?,
        "/seek" => seek::preview(visit).await?,
        "/dead-letters" => dead_letters::list(visit)?,
        "/redrive" => dead_letters::of_subscription(visit).await?,
        "/tail" => return messages::tail(visit).await,
        "/value" => return message::download(visit).await,
        _ => return Err(no_page()),
    };
    Ok(page.respond(visit))
}

/// Serves the requests that change the cluster.
async fn change(visit: &Visit) -> Result<Response, Failure> {
    if !visit.allows_changes() {
        return Err(Failure::new(StatusCode::FORBIDDEN, layout::READ_ONLY));
    }
    let then = match visit.address.path() {
        "/publish" => match publish::publish(visit).await {
            Ok(then) => then,
            Err(failure) => return Ok(publish::form(visit, Some(failure))?.respond(visit)),
        },
        "/seek" => seek::apply(visit).await?,
        "/redrive" => dead_letters::redrive(visit).await?,
        "/skip-dead-letters" => dead_letters::skip(visit).await?,
        "/skip" => delivery::skip(visit).await?,
        "/route" => match exchanges::publish(visit).await {
            Ok(then) => then,
            Err(failure) => {
                return Ok(exchanges::publish_form(visit, Some(failure))?.respond(visit));
            }
        },
        _ => return Err(no_page()),
    };
    Ok(Redirect::to(&then.to_string()).into_response())
}
