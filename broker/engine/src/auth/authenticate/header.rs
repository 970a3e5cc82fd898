//! The header `authorization` of HTTP and gRPC.

use super::{Authenticator, Credential};
use crate::auth::login::Login;
use crate::error::Error;
use crate::memory::budget::Connection;
use base64::prelude::*;
use std::sync::Arc;

impl Authenticator {
    /// Returns the session for the value of the header `authorization`, which is empty if a call
    /// has no such header. Fails as [`Self::authenticate`] does.
    pub async fn login(
        &self,
        connection: &Connection,
        presented: &[u8],
    ) -> Result<Arc<Login>, Error> {
        if let Some(login) = self.resume(connection, presented) {
            return Ok(login);
        }
        let basic;
        let credential = match str::from_utf8(presented).ok().and_then(|text| text.split_once(' '))
        {
            None if presented.is_empty() => Credential::None,
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                Credential::Bearer(token.trim())
            }
            Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("basic") => {
                basic = BASE64_STANDARD.decode(encoded.trim()).unwrap_or_default();
                let mut parts = basic.splitn(2, |byte| *byte == b':');
                match (parts.next().map(str::from_utf8), parts.next()) {
                    (Some(Ok(user)), Some(password)) => Credential::Password(user, password),
                    _ => Credential::Malformed,
                }
            }
            _ => Credential::Malformed,
        };
        self.authenticate(connection, presented, credential).await
    }
}
