//! The result of one check, and the checks that are pure.

use serde_json::{Value, json};
use weir_admin::words::{age, listed, time};
use weir_proto::v1;
use weir_tls::Certificate;

/// Difference of clocks that is reported. Brokers state their time in whole seconds.
const SKEW_MS_MAX: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Ok,
    Warning,
    Failed,
}

#[derive(Debug)]
pub(super) struct Check {
    pub(super) name: &'static str,
    pub(super) verdict: Verdict,
    pub(super) text: String,
}

impl Verdict {
    pub(super) fn of(self, name: &'static str, text: String) -> Check {
        Check { name, verdict: self, text }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
        }
    }
}

impl Check {
    pub(super) fn line(&self) -> String {
        format!("{:<9}{:<13}{}", self.verdict.as_str(), self.name, self.text)
    }

    pub(super) fn json(&self) -> Value {
        json!({"name": self.name, "result": self.verdict.as_str(), "message": self.text})
    }
}

/// Warns in the last quarter of a certificate's lifetime, in which it should have been renewed.
pub(super) fn expiry(address: &str, certificate: &Certificate, now_ms: u64) -> Check {
    let Certificate { not_before_ms: from, not_after_ms: until, .. } = *certificate;
    let left = until.saturating_sub(now_ms);
    let (verdict, state) = if now_ms < from {
        (Verdict::Warning, format!("is not valid before {}; check the clocks", time(from)))
    } else if left == 0 {
        (Verdict::Warning, format!("has expired at {}; renew it", time(until)))
    } else if left < (until - from) / 4 {
        (Verdict::Warning, format!("expires in {}; renew it", age(left)))
    } else {
        (Verdict::Ok, format!("is valid until {}", time(until)))
    };
    verdict.of("tls", format!("the certificate of {address} {state}"))
}

/// Returns how far a broker's clock is ahead at least. It has stated `date_ms`, rounded down to a
/// second, between two times of this machine.
pub(super) fn skew_ms(date_ms: u64, asked_ms: u64, answered_ms: u64) -> i64 {
    date_ms.saturating_sub(answered_ms) as i64 - asked_ms.saturating_sub(date_ms + 999) as i64
}

/// Takes the skew of each broker, by name.
pub(super) fn clocks(skews: &[(&str, i64)]) -> Option<Check> {
    let (name, skew) = skews.iter().max_by_key(|(_, skew)| skew.unsigned_abs())?;
    if skew.unsigned_abs() < SKEW_MS_MAX {
        return Some(Verdict::Ok.of("clock", "the brokers have the time of this machine".into()));
    }
    let text = format!(
        "the clock of {name} is {} {} that of this machine, which affects tokens, timestamps and \
         scheduled messages; check both with `chronyc tracking`",
        age(skew.unsigned_abs()),
        if *skew > 0 { "ahead of" } else { "behind" }
    );
    Some(Verdict::Warning.of("clock", text))
}

pub(super) fn versions(own: &str, metadata: &v1::GetMetadataResponse) -> Option<Check> {
    let mut all = Vec::from_iter(weir_proto::running(metadata).map(|b| b.version.as_str()));
    all.retain(|version| !version.is_empty());
    all.sort_unstable();
    all.dedup();
    let level = metadata.feature_level;
    let text = format!("weir {own}, brokers {}, feature level {level}", listed(&all));
    match all[..] {
        [] => None,
        [only] if only == own => Some(Verdict::Ok.of("version", text)),
        _ => Some(Verdict::Warning.of("version", text + "; new commands need new brokers")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_certificate_is_reported_before_and_near_the_end_of_its_validity() {
        const DAY_MS: u64 = 86_400_000;
        let lifetime = Duration::from_millis(100 * DAY_MS);
        let identity = weir_tls::Identity::authority("ca", 1_000 * DAY_MS, lifetime).unwrap();
        let certificate = identity.certificate().unwrap();
        for (day, verdict, words) in [
            (999, Verdict::Warning, "not valid before"),
            (1_070, Verdict::Ok, "valid until"),
            (1_090, Verdict::Warning, "expires in 10d"),
            (1_101, Verdict::Warning, "has expired"),
        ] {
            let check = expiry("b:1", &certificate, day * DAY_MS);
            assert!(check.verdict == verdict && check.text.contains(words), "{check:?}");
        }
    }

    #[test]
    fn neither_a_slow_answer_nor_rounding_counts_as_skew() {
        assert_eq!(skew_ms(100_000, 100_900, 109_000), 0);
        assert_eq!(skew_ms(108_000, 100_900, 109_000), 0);
        assert_eq!(skew_ms(130_000, 100_000, 100_000), 30_000);
        let behind = clocks(&[("a", 0), ("b", skew_ms(69_000, 100_000, 100_010))]).unwrap();
        assert!(behind.text.starts_with("the clock of b is 30s behind"), "{behind:?}");
        assert_eq!(clocks(&[("a", 1_000)]).unwrap().verdict, Verdict::Ok);
    }
}
