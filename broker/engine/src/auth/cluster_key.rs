//! The secret that all brokers of a cluster share. It is created when a broker first needs it.

use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use ring::rand::{SecureRandom as _, SystemRandom};
use std::sync::Arc;
use weir_core::machine::metadata::command::CommandKind;
use weir_core::machine::metadata::security::ClusterKey;

impl Engine {
    /// Returns the key of the cluster. If several brokers propose one, the first applies.
    ///
    /// # Errors
    /// Only while the cluster has no key: below feature level 3, and without a metadata leader.
    pub async fn cluster_key(&self) -> Result<Arc<ClusterKey>, Error> {
        let stored = || self.view.metadata.borrow().security.cluster_key.clone();
        if let Some(key) = stored() {
            return Ok(key);
        }
        let missing = || Error::new(ErrorKind::NotReady, "the cluster has no key yet; retry");
        let mut secret = vec![0; ClusterKey::BYTES];
        SystemRandom::new().fill(&mut secret).map_err(|_| missing())?;
        self.propose(CommandKind::SetClusterKey(ClusterKey { secret })).await?;
        stored().ok_or_else(missing)
    }
}

#[cfg(test)]
mod tests {
    use crate::testing;

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_callers_get_one_key_that_no_other_cluster_has() {
        let (engine, other) = tokio::join!(testing::start(), testing::start());
        assert_eq!(engine.view.metadata().security.cluster_key, None);
        let (first, second) = tokio::join!(engine.cluster_key(), engine.cluster_key());
        let first = first.unwrap();
        assert_eq!(first, second.unwrap());
        assert_ne!(first, other.cluster_key().await.unwrap());
    }
}
