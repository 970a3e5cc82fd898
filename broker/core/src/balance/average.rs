//! An average over time, in which old values fade.

/// It covers only the time that was measured, so a young average is not too low.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Average {
    sum: f64,
    weight: f64,
}

impl Average {
    /// Adds a value that has held for `elapsed_ms`. Values are as old, on average, as those of a
    /// sliding window of `window_ms`.
    pub(super) fn with(self, value: f64, elapsed_ms: u64, window_ms: u64) -> Self {
        let kept = (-2.0 * elapsed_ms as f64 / window_ms as f64).exp();
        Self {
            sum: self.sum * kept + value * (1.0 - kept),
            weight: self.weight * kept + (1.0 - kept),
        }
    }

    /// The average as if all values so far had been 0.
    pub(super) fn cleared(self) -> Self {
        Self { sum: 0.0, ..self }
    }

    /// Returns `None` until some time has been measured.
    pub(super) fn value(self) -> Option<u64> {
        (self.weight > 0.0).then(|| (self.sum / self.weight).round() as u64)
    }
}
