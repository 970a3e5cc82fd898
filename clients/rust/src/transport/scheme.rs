//! The prefix of an address, which selects its transport.

use crate::Error;
use tonic::codegen::http::uri::Authority;

/// Scheme of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    Http,
    Https,
    Unix,
    Inproc,
}

impl Scheme {
    /// Splits an address into its scheme and the remainder, which is `host:port` for the first two
    /// schemes.
    pub(crate) fn split(address: &str) -> (Self, &str) {
        let known = [
            ("http://", Self::Http),
            ("https://", Self::Https),
            ("unix:", Self::Unix),
            ("inproc:", Self::Inproc),
        ];
        let found = known
            .into_iter()
            .find_map(|(prefix, scheme)| Some((scheme, address.strip_prefix(prefix)?)));
        match found.unwrap_or((Self::Http, address)) {
            (scheme @ (Self::Http | Self::Https), rest) => (scheme, rest.trim_end_matches('/')),
            (scheme, rest) => (scheme, rest),
        }
    }

    /// Splits an address like [`Self::split`], and refuses one that is incomplete. The HTTP client
    /// would connect to port 80 if an address had no port or an invalid one.
    pub(crate) fn parse(address: &str) -> Result<(Self, &str), Error> {
        let (scheme, rest) = Self::split(address);
        let has_host_and_port = |authority: Authority| {
            !authority.host().is_empty() && authority.port_u16().is_some_and(|port| port > 0)
        };
        let is_valid = match scheme {
            Self::Unix | Self::Inproc => !rest.is_empty(),
            Self::Http | Self::Https => rest.parse::<Authority>().is_ok_and(has_host_and_port),
        };
        if is_valid { Ok((scheme, rest)) } else { Err(invalid(address)) }
    }

    /// Checks a comma-separated list of addresses. It drops `user:password@`, which has no effect,
    /// so that no later error shows it.
    pub(crate) fn parse_list(list: &str) -> Result<Vec<String>, Error> {
        let parse = |address: &str| match Self::parse(address) {
            Ok((scheme, _)) if scheme.is_local() => Ok(address.to_owned()),
            Ok(_) => Ok(replace_userinfo(address, "")),
            // The comma may be part of a password.
            Err(_) if list.contains('@') => Err(invalid(list)),
            Err(error) => Err(error),
        };
        list.split(',').map(str::trim).map(parse).collect()
    }

    /// Parses an address, which has this scheme unless it names another.
    pub(crate) fn resolve(self, address: &str) -> Result<(Self, &str), Error> {
        match Self::parse(address)? {
            (Self::Http, rest) if !address.starts_with("http://") => Ok((self, rest)),
            named => Ok(named),
        }
    }

    /// Returns true if the address is valid on this machine only. Other clients reach the broker at
    /// its advertised address.
    pub(crate) fn is_local(self) -> bool {
        matches!(self, Self::Unix | Self::Inproc)
    }
}

fn invalid(address: &str) -> Error {
    Error::Address(replace_userinfo(address, "***@"))
}

/// Replaces `user:password@`, also in an address that is not a valid URL.
fn replace_userinfo(address: &str, replacement: &str) -> String {
    let Some((start, host)) = address.rsplit_once('@') else { return address.to_owned() };
    match start.split_once("://") {
        Some((scheme, _)) if !scheme.contains(':') => format!("{scheme}://{replacement}{host}"),
        _ => format!("{replacement}{host}"),
    }
}
