//! Decides who may use the console. It acts with the credentials of its process, so it must refuse
//! other users of the machine, who lack the token, and other sites in the user's browser.

use crate::failure::Failure;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, StatusCode};
use std::net::IpAddr;
use subtle::ConstantTimeEq as _;

/// Bounds of the length of a token that the user chooses.
const TOKEN_CHARS: std::ops::RangeInclusive<usize> = 16..=256;

/// Who may use the console, and for what.
#[derive(Clone)]
pub struct Access {
    /// From [`random_token`] or [`check_token`].
    pub token: String,
    /// Names under which browsers reach the console, besides those of loopback.
    pub hosts: Vec<String>,
    pub allows_changes: bool,
}

/// Returns a token of 122 random bits.
pub fn random_token() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// Returns a token without the white space around it, if it is long enough and fits into a cookie.
pub fn check_token(text: &str) -> Result<String, &'static str> {
    let token = text.trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~+/=".contains(c);
    (TOKEN_CHARS.contains(&token.len()) && token.chars().all(is_allowed))
        .then(|| token.to_owned())
        .ok_or("a token has 16 to 256 letters, digits or -._~+/=; `openssl rand -hex 16` makes one")
}

/// Returns a host for [`Access::hosts`].
pub fn check_host(text: &str) -> Result<String, &'static str> {
    let is_host = text.parse::<Authority>().is_ok_and(|parsed| parsed.host() == text);
    (is_host && !text.contains('*'))
        .then(|| text.to_owned())
        .ok_or("use one host without a scheme or a port, such as weir.example.org")
}

/// Returns a header, which is empty if it is absent. One that is not text matches nothing.
fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).map_or("", |value| value.to_str().unwrap_or("?"))
}

fn authority(headers: &HeaderMap) -> Option<Authority> {
    Some(header(headers, "host")).filter(|host| !host.contains('@'))?.parse().ok()
}

/// Browsers send a cookie to all ports of its host, so each console needs a name of its own.
fn cookie_name(headers: &HeaderMap) -> String {
    format!("weir-console-{}", authority(headers).and_then(|at| at.port_u16()).unwrap_or(0))
}

impl Access {
    /// Refuses a request for another host, as after DNS rebinding, and one that another site has
    /// made. Other sites may link to the console.
    pub(crate) fn check_site(&self, method: &Method, headers: &HeaderMap) -> Result<(), Failure> {
        let refused = |message: &str| Err(Failure::new(StatusCode::FORBIDDEN, message));
        if !authority(headers).is_some_and(|at| self.serves(at.host())) {
            return refused("this Host is not allowed; add it with --allowed-host");
        }
        let origin = header(headers, "origin");
        let from = origin.strip_prefix("http://").or(origin.strip_prefix("https://"));
        let is_own = from.is_some_and(|from| from.eq_ignore_ascii_case(header(headers, "host")));
        let is_embedded = matches!(header(headers, "sec-fetch-site"), "cross-site" | "same-site")
            && header(headers, "sec-fetch-dest") != "document";
        if is_embedded || !(is_own || origin.is_empty() && method.is_safe()) {
            return refused("this Origin is not allowed; only the console's own pages may call it");
        }
        Ok(())
    }

    fn serves(&self, host: &str) -> bool {
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
            || host.eq_ignore_ascii_case("localhost")
            || self.hosts.iter().any(|own| own.eq_ignore_ascii_case(host))
    }

    pub(crate) fn accepts(&self, token: &str) -> bool {
        self.token.as_bytes().ct_eq(token.as_bytes()).into()
    }

    /// Returns true if a request has the token in its cookie, or as a bearer token.
    pub(crate) fn is_signed_in(&self, headers: &HeaderMap) -> bool {
        let prefix = format!("{}=", cookie_name(headers));
        // The cookies of other programs on this host may have any bytes.
        let cookies = headers.get("cookie").map(|all| String::from_utf8_lossy(all.as_bytes()));
        let cookies = cookies.unwrap_or_default();
        let own = cookies.split(';').filter_map(|cookie| cookie.trim().strip_prefix(&prefix));
        let bearer = header(headers, "authorization").strip_prefix("Bearer ");
        own.chain(bearer).any(|token| self.accepts(token))
    }

    /// Returns the value of `Set-Cookie` that signs a browser in. `Lax` lets links work.
    pub(crate) fn cookie(&self, headers: &HeaderMap) -> String {
        let has_tls = header(headers, "x-forwarded-proto") == "https"
            || header(headers, "origin").starts_with("https://");
        let secure = if has_tls { "; Secure" } else { "" };
        format!("{}={}; Path=/; HttpOnly; SameSite=Lax{secure}", cookie_name(headers), self.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access() -> Access {
        Access { token: "right".into(), hosts: vec!["weir.test".into()], allows_changes: false }
    }

    fn headers(lines: &[&'static str]) -> HeaderMap {
        let pairs = lines.iter().map(|line| line.split_once(": ").unwrap());
        pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_loopback_and_the_allowed_hosts_are_served() {
        let is_served = |lines: &[_]| access().check_site(&Method::GET, &headers(lines)).is_ok();
        for own in ["host: 127.0.0.1:1", "host: [::1]:1", "host: localhost", "host: Weir.test:8"] {
            assert!(is_served(&[own]), "{own}");
        }
        for other in [
            "host: other.test",
            "host: 127.0.0.1.other.test",
            "host: a.weir.test",
            "host: other.test@localhost",
            "host: 0.0.0.0:1",
            "accept: */*",
        ] {
            assert!(!is_served(&[other]), "{other}");
        }
    }

    #[test]
    fn a_change_needs_the_own_origin_and_other_sites_may_only_link() {
        let is_served = |method: Method, more: &[&'static str]| {
            access().check_site(&method, &headers(&[&["host: localhost:1"], more].concat())).is_ok()
        };
        assert!(is_served(Method::POST, &["origin: http://localhost:1"]));
        assert!(!is_served(Method::POST, &[]));
        for other in ["origin: http://localhost:2", "origin: null", "origin: https://weir.test"] {
            assert!(!is_served(Method::POST, &[other]) && !is_served(Method::GET, &[other]));
        }
        let site = "sec-fetch-site: same-site";
        assert!(is_served(Method::GET, &[site, "sec-fetch-dest: document"]));
        assert!(!is_served(Method::GET, &[site, "sec-fetch-dest: image"]));
    }

    #[test]
    fn the_token_is_taken_from_the_cookie_of_this_port_or_from_a_bearer() {
        let is_in = |line| access().is_signed_in(&headers(&["host: localhost:1", line]));
        assert!(is_in("cookie: a=é; weir-console-1=right") && is_in("authorization: Bearer right"));
        for wrong in ["cookie: weir-console-2=right", "cookie: weir-console-1=", "accept: right"] {
            assert!(!is_in(wrong), "{wrong}");
        }
        let proxied = headers(&["host: weir.test", "x-forwarded-proto: https"]);
        assert!(access().cookie(&proxied).ends_with("HttpOnly; SameSite=Lax; Secure"));
    }

    #[test]
    fn weak_tokens_and_hosts_that_match_nothing_are_refused() {
        assert_eq!(check_token("0123456789abcdef\n").unwrap(), "0123456789abcdef");
        assert!(check_token(&random_token()).is_ok() && random_token() != random_token());
        assert!(["", "short", "0123456789; abcdef"].iter().all(|t| check_token(t).is_err()));
        assert!(["", "*", "a:1", "https://a", "a@b"].iter().all(|h| check_host(h).is_err()));
    }
}
