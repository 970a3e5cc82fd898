//! A CA of the operator and its rotation. The phases are Announce → Reissue → Drain → Forget; the
//! plan decides when one ends.

use super::state::{Files, file, identity, insert_identity};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use weir_tls::{Certificate, Error, Identity, Leaf};

const LIFETIME: Duration = Duration::from_hours(5 * 365 * 24);
const ROTATION_FILE: &str = "rotation.json";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// Both CAs are trusted, and the previous one issues.
    Announce,
    /// The new CA issues all certificates again.
    Reissue,
    /// Connections that the previous CA has authenticated are replaced.
    Drain,
    /// The previous CA is no longer trusted, and its key is deleted.
    Forget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rotation {
    pub(super) phase: Phase,
    /// Beginning of the phase, ms since the epoch.
    pub(super) since_ms: u64,
    /// The previous key has leaked, so that neither clients nor connections are waited for.
    pub(super) compromised: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Authority {
    /// `internal` or `serving`.
    pub(super) name: &'static str,
    pub(super) current: Identity,
    /// The CA that is being replaced. Its key is empty if it was lost.
    previous: Option<Identity>,
    pub(super) rotation: Option<Rotation>,
}

fn create(name: &str, now_ms: u64) -> Result<Identity, Error> {
    Identity::authority(&format!("Weir {name} CA"), now_ms, LIFETIME)
}

fn has_unexpired(bundle: &str, now_ms: u64) -> bool {
    Certificate::parse_all(bundle).is_ok_and(|all| all.iter().any(|c| now_ms <= c.not_after_ms))
}

impl Authority {
    /// Reads a CA from its Secret, or creates one if it is missing, damaged or expired. `in_use` is
    /// the bundle that the brokers have. If that lacks the CA, a rotation leads from one to the
    /// other, which needs no previous key.
    pub(super) fn load(
        name: &'static str,
        secret: &Files,
        in_use: &str,
        now_ms: u64,
    ) -> Result<Self, Error> {
        let current = identity(secret, "ca");
        let mut this = match current.check(&[], now_ms) {
            // a wrong clock must not replace a CA
            Err(error @ Error::NotYetValid(_)) => return Err(error),
            Err(_) => Self { name, current: create(name, now_ms)?, previous: None, rotation: None },
            Ok(_) => Self {
                name,
                current,
                previous: Some(identity(secret, "previous")),
                rotation: serde_json::from_str(file(secret, ROTATION_FILE)).ok(),
            },
        };
        if this.rotation.is_none() {
            this.previous = None;
            if !in_use.contains(&this.current.chain) && has_unexpired(in_use, now_ms) {
                this.previous = Some(Identity { chain: in_use.to_owned(), key: String::new() });
                this.enter(Phase::Announce, now_ms);
            }
        } else if !this.previous.as_ref().is_some_and(|p| has_unexpired(&p.chain, now_ms)) {
            this.enter(Phase::Forget, now_ms);
        }
        Ok(this)
    }

    /// Returns the contents of its Secret.
    pub(super) fn files(&self) -> Files {
        let mut files = Files::new();
        insert_identity(&mut files, "ca", self.current.clone());
        if let Some(previous) = &self.previous {
            insert_identity(&mut files, "previous", previous.clone());
        }
        if let Some(rotation) = &self.rotation {
            files.insert(ROTATION_FILE.to_owned(), serde_json::json!(rotation).to_string());
        }
        files
    }

    pub(super) fn phase(&self) -> Option<Phase> {
        self.rotation.map(|rotation| rotation.phase)
    }

    pub(super) fn enter(&mut self, phase: Phase, now_ms: u64) {
        if self.phase() != Some(phase) {
            let compromised = self.rotation.is_some_and(|r| r.compromised);
            self.rotation = Some(Rotation { phase, since_ms: now_ms, compromised });
        }
        if phase == Phase::Forget {
            self.previous = None;
        }
    }

    /// Begins a rotation. Returns false if one is past its first phase and must end first.
    pub(super) fn rotate(&mut self, compromised: bool, now_ms: u64) -> Result<bool, Error> {
        match self.rotation {
            None => self.previous = Some(self.current.clone()),
            Some(running) if running.phase != Phase::Announce => return Ok(false),
            Some(running) if running.compromised || !compromised => return Ok(true),
            Some(_) => {} // the announced key was in the same Secret as the one that has leaked
        }
        self.current = create(self.name, now_ms)?;
        self.rotation = Some(Rotation { phase: Phase::Announce, since_ms: now_ms, compromised });
        Ok(true)
    }

    /// Returns true after two thirds of the CA's life.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        self.current.certificate().is_ok_and(|c| 3 * now_ms > c.not_before_ms + 2 * c.not_after_ms)
    }

    /// Returns the CAs that are trusted now, PEM.
    pub(super) fn bundle(&self) -> String {
        self.previous.iter().chain([&self.current]).map(|ca| ca.chain.as_str()).collect()
    }

    /// Returns `old` if it is valid for `hosts`, has the issuer that the phase requires, and is in
    /// the first third of its life. Otherwise, or with `renews`, it issues a certificate.
    pub(super) fn leaf(
        &self,
        old: Identity,
        wanted: &Leaf,
        hosts: &[String],
        renews: bool,
        now_ms: u64,
    ) -> Result<Identity, Error> {
        let previous = self.previous.as_ref().filter(|_| self.phase() == Some(Phase::Announce));
        let issuer = previous.filter(|p| !p.key.is_empty()).unwrap_or(&self.current);
        // without the previous key, a renewal waits until the new CA is trusted
        let cannot_renew = previous.is_some_and(|p| p.key.is_empty());
        let trusted = if cannot_renew { self.bundle() } else { issuer.chain.clone() };
        let is_kept = old.check(hosts, now_ms).is_ok_and(|certificate| {
            let issued_ms = certificate.not_before_ms + Identity::BACKDATED_MS;
            let life_ms = certificate.not_after_ms.saturating_sub(issued_ms);
            let is_due = now_ms > issued_ms + life_ms.min(wanted.lifetime.as_millis() as u64) / 3;
            certificate.uris.first() == wanted.uri.as_ref()
                && (cannot_renew || !(renews || is_due))
                && old.check_issuer(&trusted).is_ok()
        });
        if is_kept { Ok(old) } else { issuer.issue(wanted, now_ms) }
    }
}
