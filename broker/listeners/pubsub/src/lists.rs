//! Listings in pages. A page token is the full name of the last object of the previous page.

use crate::call::PubsubCall;
use crate::paths::{SUBSCRIPTIONS, TOPICS, project};
use crate::refusal::Result;
use crate::snapshots::snapshots;
use crate::{specs, wire};
use std::ops::Bound::Excluded;
use weir_security::Action::Describe;

/// Limit of the objects of a page.
const PAGE_SIZE_MAX: usize = 100;
/// Largest page, in bytes. An object has at most three names, an annotation and an endpoint.
pub(crate) const PAGE_BYTES_MAX: usize = PAGE_SIZE_MAX * (9 << 10);

/// Returns the first of some named objects, and the token of the next page.
fn page<'a, T>(size: i32, mut objects: impl Iterator<Item = (&'a String, T)>) -> (Vec<T>, String) {
    let size = usize::try_from(size).ok().filter(|size| (1..PAGE_SIZE_MAX).contains(size));
    let (mut names, page): (Vec<_>, _) =
        objects.by_ref().take(size.unwrap_or(PAGE_SIZE_MAX)).unzip();
    (page, objects.next().and(names.pop()).cloned().unwrap_or_default())
}

impl PubsubCall {
    pub(crate) fn list_topics(&self, request: wire::ListOfProject) -> Result<wire::Topics> {
        let prefix = project(&request.project)?;
        let cluster = self.cluster(&self.session)?;
        let listed = cluster
            .topics(Excluded(request.page_token.max(prefix.clone())))
            .take_while(|t| t.name.starts_with(&prefix))
            .filter(|t| !t.is_internal())
            .map(|t| (&t.name, specs::topic(&t.name, &t.spec)));
        let (topics, next_page_token) = page(request.page_size, listed);
        Ok(wire::Topics { topics, next_page_token })
    }

    pub(crate) fn list_subscriptions(
        &self,
        request: wire::ListOfProject,
    ) -> Result<wire::Subscriptions> {
        let prefix = project(&request.project)?;
        let cluster = self.cluster(&self.session)?;
        let listed = cluster
            .subscriptions(Excluded(request.page_token.max(prefix.clone())))
            .take_while(|s| s.name.starts_with(&prefix))
            .filter(|s| !cluster.is_internal(&s.name))
            .map(|s| (&s.name, specs::subscription(&s.name, &s.spec, cluster.shows_endpoint(s))));
        let (subscriptions, next_page_token) = page(request.page_size, listed);
        Ok(wire::Subscriptions { subscriptions, next_page_token })
    }

    pub(crate) fn list_topic_subscriptions(
        &self,
        request: wire::ListOfTopic,
    ) -> Result<wire::SubscriptionNames> {
        let topic = self.visible_topic(&self.session, Describe, &TOPICS.name(&request.topic)?)?;
        let cluster = self.cluster(&self.session)?;
        let listed = cluster
            .subscriptions(Excluded(request.page_token))
            .filter(|s| s.spec.reads(&topic) && !cluster.is_internal(&s.name))
            .map(|s| (&s.name, SUBSCRIPTIONS.path(&s.name)));
        let (subscriptions, next_page_token) = page(request.page_size, listed);
        Ok(wire::SubscriptionNames { subscriptions, next_page_token })
    }

    pub(crate) fn list_snapshots(&self, request: wire::ListOfProject) -> Result<wire::Snapshots> {
        let prefix = project(&request.project)?;
        let cluster = self.cluster(&self.session)?;
        let listed = snapshots(&cluster, request.page_token)
            .filter(|s| s.of.name.starts_with(&prefix))
            .map(|s| (&s.stored.name, s.describe()));
        let (snapshots, next_page_token) = page(request.page_size, listed);
        Ok(wire::Snapshots { snapshots, next_page_token })
    }

    pub(crate) fn list_topic_snapshots(
        &self,
        request: wire::ListOfTopic,
    ) -> Result<wire::SnapshotNames> {
        let topic = self.visible_topic(&self.session, Describe, &TOPICS.name(&request.topic)?)?;
        let cluster = self.cluster(&self.session)?;
        let listed = snapshots(&cluster, request.page_token)
            .filter(|s| s.of.spec.reads(&topic))
            .map(|s| (&s.stored.name, s.describe().name));
        let (snapshots, next_page_token) = page(request.page_size, listed);
        Ok(wire::SnapshotNames { snapshots, next_page_token })
    }
}
