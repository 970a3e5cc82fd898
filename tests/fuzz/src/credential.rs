//! Everything that a broker reads from a caller before it knows the caller.

use std::sync::LazyLock;
use weir_security::jwt::{self, Issuer, IssuerKind, Key, Signer};
use weir_security::scram::{Hash, Server, Verifier};
use weir_security::{Principal, PrincipalKind};

static SIGNER: LazyLock<Signer> = LazyLock::new(Signer::generate);

/// Reads the input as a forwarded session, as a token, as the claims of a correctly signed token,
/// as a key set, and as two lines of a SCRAM client. In these, `$` means the server's nonce.
pub fn credential(data: &[u8]) {
    if let Ok(session) = weir_rpc::forwarded::decode(data, |_| Ok("a".into())) {
        assert!(!matches!(session.principal.kind, PrincipalKind::Broker | PrincipalKind::Operator));
    }
    let text = String::from_utf8_lossy(data);
    // ack ids and positions are tokens that clients return, too
    if let Ok(id) = text.parse::<weir_gateway::AckId>() {
        assert_eq!(id.to_string(), text);
    }
    if let Ok(position) = text.parse::<weir_gateway::ReadPosition>() {
        assert_eq!(position.to_string().parse().ok(), Some(position));
    }
    let signed = text.parse().ok().map(|claims| SIGNER.sign(&claims));
    for kind in [IssuerKind::Kubernetes, IssuerKind::OtherKubernetes, IssuerKind::Oidc] {
        let [name, issuer, audience, groups_claim] = ["n", "i", "a", "groups"].map(str::to_owned);
        let (audiences, keys) = (vec![audience], vec![SIGNER.key()]);
        let issuers =
            [Issuer { name, kind, issuer, audiences, keys, groups_claim, ..Default::default() }];
        assert!(jwt::verify(&text, &issuers, 0).is_err(), "the input does not know the key");
        if let Some(Ok(token)) = signed.as_ref().map(|token| jwt::verify(token, &issuers, 0)) {
            // no claim can imitate the name of another kind of principal
            let named = Principal::parse(&token.principal.name).expect("rules can name it");
            assert_eq!(named.kind == PrincipalKind::Oidc, kind == IssuerKind::Oidc);
            assert_eq!(named.namespace.is_some(), kind == IssuerKind::Kubernetes);
        }
    }
    for key in jwt::parse_key_set(data).unwrap_or_default() {
        assert_eq!(Key::parse(&key.jwk), Ok(key));
    }
    let (first, last) = text.split_once('\n').unwrap_or_default();
    if let Ok(server) = Server::new(first.as_bytes()) {
        let stored = Verifier::derive(Hash::Sha256, b"password", b"salt", 1);
        let verifiers = [stored, Verifier::made_up(Hash::Sha512, b"", &server.user)];
        let challenge = server.challenge(&verifiers[0]);
        let last = last.replacen('$', challenge.split(',').next().unwrap_or_default(), 1);
        assert!(server.finish(last.as_bytes(), &verifiers).is_err(), "the nonce is new");
    }
}
