//! SCRAM (RFC 5802, RFC 7677) without channel binding. As in Kafka, names and passwords are used as
//! they are, without SASLprep. The server tries several verifiers with one proof, so that the old
//! and the new password of a user can both be valid.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac, pbkdf2};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use subtle::ConstantTimeEq as _;

/// Iterations of new verifiers.
pub const ITERATIONS: u32 = 8_192;
/// Iterations that clients accept. Fewer would make a recorded proof easier to attack.
pub const ITERATIONS_ACCEPTED: RangeInclusive<u32> = 4_096..=16_384;
/// Longest message, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 2 << 10;
/// Length of a salt. Made-up verifiers have the same.
pub const SALT_BYTES: usize = 24;

/// Hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    /// That of `SCRAM-SHA-256`.
    Sha256,
    /// That of `SCRAM-SHA-512`.
    Sha512,
}

impl Hash {
    /// Reads the name of a mechanism.
    pub fn parse(mechanism: &str) -> Option<Self> {
        [Self::Sha256, Self::Sha512].into_iter().find(|hash| hash.name() == mechanism)
    }

    /// Name of the mechanism.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    fn hmac(self, key: &[u8], text: &str) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), text.as_bytes()).as_ref().to_vec()
    }

    fn digest(self, data: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), data).as_ref().to_vec()
    }

    /// Derives ClientKey and ServerKey.
    fn keys(self, password: &[u8], salt: &[u8], iterations: u32) -> (Vec<u8>, Vec<u8>) {
        let (hmac, pbkdf2) = self.algorithms();
        let mut salted = vec![0; hmac.digest_algorithm().output_len()];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(pbkdf2, iterations, salt, password, &mut salted);
        (self.hmac(&salted, "Client Key"), self.hmac(&salted, "Server Key"))
    }
}

/// Why an exchange fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // the texts describe them
pub enum Refusal {
    #[error("the SCRAM message is malformed or needs an unsupported feature")]
    Malformed,
    #[error("the SCRAM nonce is not that of this exchange")]
    Nonce,
    #[error("the GS2 header of the SCRAM exchange was changed")]
    Header,
    #[error("the number of SCRAM iterations is not between 4096 and 16384")]
    Iterations,
    #[error("the password is wrong")]
    Password,
    #[error("the server has not proved that it knows the password")]
    ServerProof,
}

/// Returns a random salt.
pub fn salt() -> Vec<u8> {
    let mut salt = vec![0; SALT_BYTES];
    SystemRandom::new().fill(&mut salt).expect("the system has random numbers");
    salt
}

/// What a server stores of a password. It is secret, because passwords can be tested against it.
#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    /// Its mechanism.
    pub hash: Hash,
    /// Salt of PBKDF2.
    pub salt: Vec<u8>,
    /// Iterations of PBKDF2.
    pub iterations: u32,
    /// Verifies the proofs of clients.
    pub stored_key: Vec<u8>,
    /// Signs the last message of the server.
    pub server_key: Vec<u8>,
}

impl Verifier {
    /// Derives the verifier of a password, which takes milliseconds.
    pub fn derive(hash: Hash, password: &[u8], salt: &[u8], iterations: u32) -> Self {
        let (client_key, server_key) = hash.keys(password, salt, iterations);
        let stored_key = hash.digest(&client_key);
        Self { hash, salt: salt.to_vec(), iterations, stored_key, server_key }
    }

    /// A verifier for a user that does not exist, which matches no password. Its salt depends only
    /// on the arguments, so that it cannot be distinguished from a stored one without `secret`.
    pub fn made_up(hash: Hash, secret: &[u8], user: &str) -> Self {
        let salt = hash.hmac(secret, &format!("salt of {user}"))[..SALT_BYTES].to_vec();
        Self { hash, salt, iterations: ITERATIONS, stored_key: Vec::new(), server_key: Vec::new() }
    }

    /// Returns true if this is the verifier of the password. It takes as long as [`Self::derive`].
    pub fn matches(&self, password: &[u8]) -> bool {
        let derived = Self::derive(self.hash, password, &self.salt, self.iterations);
        derived.stored_key.ct_eq(&self.stored_key).into()
    }
}

/// The server's side of an exchange.
pub struct Server {
    /// Name that the client claims.
    pub user: String,
    header: String,
    first: String,
    nonce: String,
}

impl Server {
    /// Reads the first message of a client.
    pub fn new(client_first: &[u8]) -> Result<Self, Refusal> {
        Self::with_nonce(client_first, &BASE64.encode(salt()))
    }

    fn with_nonce(client_first: &[u8], own_nonce: &str) -> Result<Self, Refusal> {
        let parts: Vec<_> = text(client_first)?.splitn(3, ',').collect();
        let [binding @ ("n" | "y"), acts_as, first] = parts[..] else {
            return Err(Refusal::Malformed);
        };
        let [user, nonce] = attributes(first, ["n=", "r="])?;
        let is_escaped = user.split('=').skip(1).all(|s| matches!(s.get(..2), Some("2C" | "3D")));
        if !is_escaped || !(acts_as.is_empty() || acts_as.strip_prefix("a=") == Some(user)) {
            return Err(Refusal::Malformed);
        }
        Ok(Self {
            user: user.replace("=2C", ",").replace("=3D", "="),
            header: BASE64.encode(format!("{binding},{acts_as},")),
            first: first.to_owned(),
            nonce: format!("{nonce}{own_nonce}"),
        })
    }

    /// Returns the first message of the server, with the salt and the iterations of a verifier.
    pub fn challenge(&self, verifier: &Verifier) -> String {
        format!("r={},s={},i={}", self.nonce, BASE64.encode(&verifier.salt), verifier.iterations)
    }

    /// Checks the last message of the client. Returns the verifier of its password, and the last
    /// message of the server.
    pub fn finish<'a>(
        self,
        client_final: &[u8],
        verifiers: &'a [Verifier],
    ) -> Result<(&'a Verifier, String), Refusal> {
        let (last, proof) = text(client_final)?.rsplit_once(",p=").ok_or(Refusal::Malformed)?;
        let [header, nonce] = attributes(last, ["c=", "r="])?;
        let proof = bytes(proof)?;
        if header != self.header {
            return Err(Refusal::Header);
        }
        // librdkafka before 2.6.1 puts its own nonce in front once more
        if !nonce.strip_suffix(&self.nonce).is_some_and(|own| self.nonce.starts_with(own)) {
            return Err(Refusal::Nonce);
        }
        for verifier @ Verifier { hash, stored_key, server_key, .. } in verifiers {
            let signed = format!("{},{},{last}", self.first, self.challenge(verifier));
            let client_key = xor(&proof, &hash.hmac(stored_key, &signed));
            let is_proved = bool::from(hash.digest(&client_key).ct_eq(stored_key));
            if is_proved && proof.len() == stored_key.len() {
                let signature = BASE64.encode(hash.hmac(server_key, &signed));
                return Ok((verifier, format!("v={signature}")));
            }
        }
        Err(Refusal::Password)
    }
}

/// The client's side of an exchange.
pub struct Client {
    hash: Hash,
    user: String,
    nonce: String,
}

impl Client {
    /// Begins an exchange.
    pub fn new(hash: Hash, user: &str) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self { hash, user, nonce: BASE64.encode(salt()) }
    }

    /// Returns the first message of the client.
    pub fn first(&self) -> String {
        format!("n,,n={},r={}", self.user, self.nonce)
    }

    /// Answers the first message of the server, which takes milliseconds. Returns the last message
    /// of the client, and the proof that it expects from the server.
    pub fn respond(
        self,
        password: &[u8],
        server_first: &[u8],
    ) -> Result<(String, ServerProof), Refusal> {
        let hash = self.hash;
        let challenge = text(server_first)?;
        let [nonce, salt, iterations] = attributes(challenge, ["r=", "s=", "i="])?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(Refusal::Nonce);
        }
        let iterations = iterations.parse().ok().filter(|i| ITERATIONS_ACCEPTED.contains(i));
        let (client_key, server_key) =
            hash.keys(password, &bytes(salt)?, iterations.ok_or(Refusal::Iterations)?);
        let last = format!("c={},r={nonce}", BASE64.encode("n,,"));
        let signed = format!("n={},r={},{challenge},{last}", self.user, self.nonce);
        let proof = xor(&client_key, &hash.hmac(&hash.digest(&client_key), &signed));
        let expected = ServerProof(hash.hmac(&server_key, &signed));
        Ok((format!("{last},p={}", BASE64.encode(proof)), expected))
    }
}

/// The signature by which a server proves that it has the verifier.
pub struct ServerProof(Vec<u8>);

impl ServerProof {
    /// Checks the last message of the server.
    pub fn verify(&self, server_final: &[u8]) -> Result<(), Refusal> {
        let [signature] = attributes(text(server_final)?, ["v="])?;
        if bytes(signature)?.ct_eq(&self.0).into() { Ok(()) } else { Err(Refusal::ServerProof) }
    }
}

fn text(message: &[u8]) -> Result<&str, Refusal> {
    let text = str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX);
    text.ok_or(Refusal::Malformed)
}

fn bytes(base64: &str) -> Result<Vec<u8>, Refusal> {
    BASE64.decode(base64).map_err(|_| Refusal::Malformed)
}

/// Reads the values of the first attributes. Further ones are optional extensions.
fn attributes<'a, const N: usize>(
    message: &'a str,
    prefixes: [&str; N],
) -> Result<[&'a str; N], Refusal> {
    let mut parts = message.split(',');
    let values = prefixes.map(|p| parts.next().and_then(|a| a.strip_prefix(p)).unwrap_or_default());
    if values.contains(&"") { Err(Refusal::Malformed) } else { Ok(values) }
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that both sides write exactly the messages of an exchange with the password `pencil`.
    fn replay(hash: Hash, [first, challenge, last, signature]: [&str; 4]) {
        let [_, user, nonce] =
            attributes(&first.replace(",,", "n,"), ["n", "n=", "r="]).unwrap().map(str::to_owned);
        let [both, salt, count] = attributes(challenge, ["r=", "s=", "i="]).unwrap();
        let verifiers =
            [Verifier::derive(hash, b"pencil", &bytes(salt).unwrap(), count.parse().unwrap())];
        let server = Server::with_nonce(first.as_bytes(), &both[nonce.len()..]).unwrap();
        assert_eq!((&server.user, &*server.challenge(&verifiers[0])), (&user, challenge));
        assert_eq!(server.finish(last.as_bytes(), &verifiers).unwrap().1, signature);
        let client = Client { hash, user, nonce };
        assert_eq!(client.first(), first);
        let (written, proof) = client.respond(b"pencil", challenge.as_bytes()).unwrap();
        assert_eq!((&*written, proof.verify(signature.as_bytes())), (last, Ok(())));
        assert_eq!(proof.verify(b"v=AAAA"), Err(Refusal::ServerProof));
    }

    #[test]
    fn both_sides_write_the_example_of_rfc_7677() {
        let messages = [
            "n,,n=user,r=rOprNGfwEbeRWgbNEkqO",
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        ];
        replay(Hash::Sha256, messages);
    }

    #[test]
    fn both_sides_write_the_same_messages_as_the_python_package_scramp() {
        let messages = [
            "n,,n=shop/erp,r=client",
            "r=clientserver,s=dGhlIHNhbHQgb2YgZXJw,i=4096",
            "c=biws,r=clientserver,p=Yz+wG8euclBTVL29Y2hSH7Eziq+oVoEGzsW6Rl5jbytUQD\
             jvNxPMZ1jbrOTfTRLsQ2wN7dXlT11AAB/c79HQfg==",
            "v=ymY+7xbe14qiBzab2Wj6RqYfotfWL5hiJGFCsohZ2T4he/kNrUDshIRWkXWQhVo2UYef\
             NduqiqrP/dfZqMrFew==",
        ];
        replay(Hash::Sha512, messages);
    }

    /// These clients completed the exchanges with `Session.Authenticate` of a running broker.
    #[test]
    fn both_sides_repeat_the_exchanges_of_librdkafka_franz_go_and_the_java_client_of_kafka() {
        for line in include_str!("scram.jsonl").lines() {
            let [_client, mechanism, messages @ ..]: [String; 6] =
                serde_json::from_str(line).unwrap();
            replay(Hash::parse(&mechanism).unwrap(), messages.each_ref().map(String::as_str));
        }
    }

    #[test]
    fn one_proof_is_tried_with_the_old_and_the_new_password() {
        let verifiers = [b"old", b"new"].map(|p| Verifier::derive(Hash::Sha256, p, b"s", 4_096));
        for (password, index) in [(b"old", Some(0)), (b"new", Some(1)), (b"bad", None)] {
            let client = Client::new(Hash::Sha256, "a=2C,b");
            let server = Server::new(client.first().as_bytes()).unwrap();
            assert_eq!(server.user, "a=2C,b");
            let challenge = server.challenge(&verifiers[0]);
            let last = client.respond(password, challenge.as_bytes()).unwrap().0;
            let proved = server.finish(last.as_bytes(), &verifiers).ok();
            assert!(proved.map(|(verifier, _)| verifier) == index.map(|i| &verifiers[i]));
        }
    }

    #[test]
    fn a_correct_proof_for_another_nonce_or_header_is_refused() {
        let verifiers = [Verifier::derive(Hash::Sha256, b"p", b"s", 4_096)];
        let client = Client::new(Hash::Sha256, "a");
        let first = client.first();
        let server = |first: &str, nonce| Server::with_nonce(first.as_bytes(), nonce).unwrap();
        let challenge = server(&first, "1").challenge(&verifiers[0]);
        let last = client.respond(b"p", challenge.as_bytes()).unwrap().0;
        let refusal = |server: Server| server.finish(last.as_bytes(), &verifiers).err();
        assert_eq!(refusal(server(&first, "1")), None);
        assert_eq!(refusal(server(&first, "2")), Some(Refusal::Nonce));
        // a repeated nonce of the client passes, and then the proof is that of another message
        let own = first.rsplit_once("r=").unwrap().1;
        for (before, why) in [(own, Refusal::Password), ("?", Refusal::Nonce)] {
            let changed = last.replacen(",r=", &format!(",r={before}"), 1);
            assert_eq!(server(&first, "1").finish(changed.as_bytes(), &verifiers).err(), Some(why));
        }
        assert_eq!(refusal(server(&first.replacen('n', "y", 1), "1")), Some(Refusal::Header));
    }

    #[test]
    fn unsupported_features_and_weak_challenges_are_refused() {
        for first in ["p=x,,n=a,r=1", "n,a=b,n=a,r=1", "n,,m=x,n=a,r=1", "n,,n=a=,r=1", "n,,n=a"] {
            assert!(Server::new(first.as_bytes()).is_err(), "{first}");
        }
        let client = || Client { hash: Hash::Sha256, user: "a".into(), nonce: "1".into() };
        assert_eq!(client().respond(b"p", b"r=12,s=AAAA,i=1").err(), Some(Refusal::Iterations));
        assert_eq!(client().respond(b"p", b"r=22,s=AAAA,i=4096").err(), Some(Refusal::Nonce));
    }
}
