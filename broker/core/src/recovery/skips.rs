//! Each counter rises beyond what the lost brokers can have used, and have told their clients.
//! A promotion multiplies these distances by its generation, because another cluster may have
//! continued from the same point.

pub(crate) const TERMS_SKIPPED: u64 = 1 << 16;
/// No client sees this term, and a broker that joins ignores one above `Limits::term_jump_max`.
pub(crate) const METADATA_TERMS_SKIPPED: u64 = 1 << 10;
pub(crate) const IDS_SKIPPED: u64 = 1 << 20;
/// Steps of transactions.
pub(crate) const STEPS_SKIPPED: u64 = 1 << 30;
/// Producer ids, and versions of the metadata.
pub(crate) const NUMBERS_SKIPPED: u64 = 1 << 30;
/// 2^16 starts.
pub(crate) const INCARNATIONS_SKIPPED: u64 = 1 << 48;
