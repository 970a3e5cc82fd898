//! The configurations of Kafka's groups, and the subscriptions of share groups.

use super::command::{Answer, ConfigureGroup, MetadataError, invalid};
use super::state::{MetadataState, Mode, Subscription, SubscriptionSpec};
use crate::pattern::name::namespace;
use crate::pattern::share;

/// Limit of the groups with a configuration in a namespace.
pub(super) const CONFIGURED_MAX: usize = 10_000;

impl Subscription {
    /// Returns the full name of the share group whose members consume this subscription.
    pub fn share_group(&self) -> Option<&str> {
        let group = share::group_of(&self.name)?;
        let fits = self.spec.mode() == Mode::Shared
            && self.spec.push.is_none()
            && namespace(&self.spec.topic) == namespace(group)
            && share::subscription(group, &self.spec.topic) == self.name;
        fits.then_some(group)
    }
}

impl ConfigureGroup {
    /// Applies the limits that are named or changed. An administrator may have set the others.
    fn update(&self, spec: &mut SubscriptionSpec) {
        let Self { before, config, named, .. } = self;
        let new = config.subscription(&spec.topic, 0);

        if named.ack_deadline || config.ack_deadline_ms != before.ack_deadline_ms {
            spec.ack_deadline_ms = new.ack_deadline_ms;
        }
        if named.deliveries || config.deliveries_max != before.deliveries_max {
            spec.deliveries_max = new.deliveries_max;
        }
        if named.in_flight || config.in_flight_max != before.in_flight_max {
            spec.in_flight_max = new.in_flight_max;
        }
    }
}

impl MetadataState {
    /// Returns the subscriptions of the share group with a full name.
    pub fn share_subscriptions<'a>(
        &'a self,
        group: &'a str,
    ) -> impl Iterator<Item = &'a Subscription> {
        let prefix = [group, share::SEPARATOR].concat();
        let following = self.subscriptions.range(prefix.clone()..).map(|(_, found)| found);
        following
            .take_while(move |found| found.name.starts_with(&prefix))
            .filter(move |found| found.share_group() == Some(group))
    }

    pub(super) fn configure_group(
        &mut self,
        change: &ConfigureGroup,
    ) -> Result<Answer, MetadataError> {
        let ConfigureGroup { name, before, config, .. } = change;
        let stored = self.group_configs.get(name);
        if stored.cloned().unwrap_or_default() != *before {
            return Err(MetadataError::Stale);
        }

        let is_default = *config == Default::default();
        let namespace = namespace(name);
        let names = format!("{namespace}/")..format!("{namespace}0"); // '0' follows '/'
        if stored.is_none()
            && !is_default
            && self.group_configs.range(names).count() >= CONFIGURED_MAX
        {
            return Err(invalid(format!(
                "{CONFIGURED_MAX} groups of namespace {namespace} have configurations; \
                 delete those of unused groups"
            )));
        }

        let mut updated = Vec::new();
        for old in self.share_subscriptions(name) {
            let mut new = old.clone();
            change.update(&mut new.spec);
            if new.spec != old.spec && !old.owner_uid.is_empty() {
                let text = format!("a resource declares {}; change that resource", old.name);
                return Err(invalid(text));
            }
            updated.push((new.name.clone(), new));
        }

        self.subscriptions.extend(updated);
        if is_default {
            self.group_configs.remove(name);
        } else {
            self.group_configs.insert(name.clone(), config.clone());
        }
        Ok(Answer::Done)
    }
}
