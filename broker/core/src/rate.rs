//! A token bucket. It enforces quotas, the delivery rate of subscriptions and the rate at which
//! followers receive data. It has no clock: the caller passes the time.

/// Tokens are added at a constant rate, up to a burst. More tokens may be taken than are available;
/// the resulting debt must be repaid first.
#[derive(Clone, Debug)]
pub struct Bucket {
    per_second: u64,
    burst: u64,
    /// Available thousandths of tokens; negative for a debt.
    level: i64,
    at_ms: u64,
}

impl Bucket {
    /// Creates a full bucket. A rate of 0 means no limit.
    pub fn new(per_second: u64, burst: u64, now_ms: u64) -> Self {
        let burst = burst.max(1);
        Self { per_second, burst, level: thousands(burst), at_ms: now_ms }
    }

    /// Returns the number of whole tokens that are available.
    pub fn available(&mut self, now_ms: u64) -> u64 {
        if self.per_second == 0 {
            return u64::MAX;
        }
        let elapsed = now_ms.saturating_sub(self.at_ms);
        self.at_ms = self.at_ms.max(now_ms);
        self.level = self
            .level
            .saturating_add(elapsed.saturating_mul(self.per_second).min(i64::MAX as u64) as i64);
        self.level = self.level.min(thousands(self.burst));
        (self.level / 1_000).max(0) as u64
    }

    /// Changes the rate and the burst from now on. A debt remains.
    pub fn set_rate(&mut self, per_second: u64, burst: u64, now_ms: u64) {
        self.available(now_ms);
        self.per_second = per_second;
        self.burst = burst.max(1);
    }

    /// Returns the number of tokens that must be repaid.
    pub fn debt(&mut self, now_ms: u64) -> u64 {
        self.available(now_ms);
        self.level.min(0).unsigned_abs().div_ceil(1_000)
    }

    /// Takes tokens, possibly more than are available.
    pub fn take(&mut self, tokens: u64) {
        if self.per_second > 0 {
            self.level = self.level.saturating_sub(thousands(tokens));
        }
    }

    /// Adds tokens in addition to the constant rate. They reduce a debt; tokens beyond the burst
    /// are lost.
    pub fn give(&mut self, tokens: u64) {
        self.level = self.level.saturating_add(thousands(tokens)).min(thousands(self.burst));
    }

    /// Returns the time until a token is available, in ms, or `None` if there is no limit.
    pub fn wait_ms(&self) -> Option<u64> {
        (self.per_second > 0)
            .then(|| 1_000i64.saturating_sub(self.level).max(0) as u64)
            .map(|lack| lack.div_ceil(self.per_second))
    }
}

fn thousands(tokens: u64) -> i64 {
    tokens.saturating_mul(1_000).min(i64::MAX as u64) as i64
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_debt_is_repaid_before_tokens_are_available() {
        let mut bucket = Bucket::new(10, 5, 0);
        assert_eq!(bucket.available(0), 5);
        bucket.take(8);
        assert_eq!((bucket.available(300), bucket.wait_ms()), (0, Some(100)));
        assert_eq!(bucket.available(400), 1);
        assert_eq!(bucket.available(1_000_000), 5, "no more than the burst gathers");
        assert_eq!(Bucket::new(0, 0, 0).available(0), u64::MAX);
    }

    proptest! {
        #[test]
        fn tokens_taken_never_exceed_the_burst_and_the_rate(
            rate in 1u64..5_000, burst in 1u64..500,
            steps in proptest::collection::vec((0u64..2_000, 1u64..600, 0u64..100), 1..80)
        ) {
            let mut bucket = Bucket::new(rate, burst, 0);
            let (mut now, mut taken, mut given) = (0, 0, 0);
            for (pause, wanted, gift) in steps {
                now += pause;
                bucket.give(gift);
                given += gift;
                let tokens = bucket.available(now).min(wanted);
                bucket.take(tokens);
                taken += tokens;
                prop_assert!(taken <= burst + rate * now / 1_000 + given, "{taken} by {now} ms with {given} given");
            }
        }

        #[test]
        fn given_tokens_reduce_a_debt(debt in 0u64..1_000, given in 0u64..2_000) {
            let mut bucket = Bucket::new(10, 500, 0);
            bucket.take(500 + debt);
            bucket.give(given);
            prop_assert_eq!(bucket.available(0), given.saturating_sub(debt).min(500));
        }
    }
}
