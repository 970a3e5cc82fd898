//! The check that all seeds lead to one cluster. Otherwise chance would decide where a message goes.

use super::routes::routes_request;
use super::{ANSWER_WITHIN, Client};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::transport::{Scheme, response_of};
use futures::future::join_all;
use weir_proto::v1::{self, metadata_client::MetadataClient};

impl Client {
    /// Compares the first answer of a cluster with those of the seeds that it does not name.
    pub(super) async fn check_seeds(
        &self,
        address: &str,
        answer: &v1::GetMetadataResponse,
        known: &Cluster,
    ) -> Result<(), Error> {
        let id = &answer.cluster_id;
        if *id == known.metadata.cluster_id {
            return Ok(());
        }

        let is_named = |seed: &str| {
            let (_, seed) = Scheme::split(seed);
            answer.brokers.iter().any(|broker| broker.client_address == seed)
        };
        let others = self.0.seeds.iter().filter(|seed| *seed != address && !is_named(seed));
        let asked = others.map(async |seed| Some((seed, self.cluster_at(seed).await?)));
        match join_all(asked).await.into_iter().flatten().find(|(_, other)| other != id) {
            None => Ok(()),
            Some((seed, other)) => Err(Error::Refused {
                code: tonic::Code::InvalidArgument,
                reason: "INVALID".to_owned(),
                message: format!(
                    "{address} belongs to the cluster {id}, and {seed} to {other}; give only \
                     addresses of one cluster"
                ),
            }),
        }
    }

    /// Returns the id of the cluster that answers at a broker's address; `None` if none does.
    async fn cluster_at(&self, address: &str) -> Option<String> {
        let mut broker = MetadataClient::new(self.direct(address).ok()?);
        // Any name keeps the answer small.
        let request = routes_request(vec!["none".to_owned()]);

        let answer = response_of(broker.get(request), ANSWER_WITHIN).await.ok()?;
        Some(answer.cluster_id).filter(|id| !id.is_empty())
    }
}
