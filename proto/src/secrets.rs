//! `Debug` for the messages that contain secrets. It shows only the listed fields.

use crate::v1;
use std::fmt::{self, Debug, Formatter};

macro_rules! debug_only {
    ($message:ident $(, $field:ident)*) => {
        impl Debug for v1::$message {
            fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($field), &self.$field))*
                    .finish_non_exhaustive()
            }
        }
    };
}

debug_only!(PushHeader, name);
debug_only!(ScramVerifier, mechanism, iterations, until_ms);
debug_only!(SaslRequest, mechanism);
debug_only!(SaslResponse);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_contains_no_key_proof_or_token() {
        let [salt, stored_key, server_key] = ["secret"; 3].map(Into::into);
        let all = (
            v1::ScramVerifier { salt, stored_key, server_key, ..Default::default() },
            v1::SaslRequest { data: "secret".into(), ..Default::default() },
            v1::SaslResponse { data: "secret".into(), token: "secret".into() },
            v1::PushHeader { value: "secret".into(), ..Default::default() },
        );
        assert!(!format!("{all:?}").contains("secret"), "{all:?}");
    }
}
