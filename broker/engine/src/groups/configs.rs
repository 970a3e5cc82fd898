//! The configurations of groups. Any broker reads and changes them, also before a group exists.

use super::{GroupConfig, GroupName, Groups, NamedLimits};
use crate::error::Error;
use crate::queues::visibility;
use futures::future::BoxFuture;
use weir_core::effects::Refusal;
use weir_core::machine::metadata::command::{Command, CommandKind, ConfigureGroup};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{MetadataState, SubscriptionSpec};
use weir_security::{Action, Resource, Session};

/// Derives a configuration from the stored one.
type Edit<'a> = &'a (dyn Fn(&GroupConfig) -> Result<GroupConfig, Error> + Sync);

impl Groups {
    /// Returns the configuration of a group, with the lock duration and the limits on which its
    /// subscriptions agree. A restore or an administrator sets those without a configuration.
    pub fn config(&self, session: &Session, group: &GroupName) -> Result<GroupConfig, Error> {
        self.authorize(session, Action::Describe, group)?;
        let meta = self.engine.view.recent_metadata()?;
        let stored = meta.group_configs.get(group.full()).cloned().unwrap_or_default();

        let common = |field: fn(&SubscriptionSpec) -> Option<u32>| -> Option<u32> {
            let mut values = meta.share_subscriptions(group.full()).map(|found| field(&found.spec));
            let first = values.next()?;
            if values.all(|value| value == first) { first } else { None }
        };
        Ok(GroupConfig {
            ack_deadline_ms: common(|spec| u32::try_from(spec.ack_deadline_ms).ok())
                .or(stored.ack_deadline_ms),
            deliveries_max: common(|spec| Some(spec.deliveries_max)).or(stored.deliveries_max),
            in_flight_max: common(|spec| Some(spec.in_flight_max)).or(stored.in_flight_max),
            ..stored
        })
    }

    /// Returns the ids of the configured groups in the session's namespace that it may describe.
    pub fn configured(&self, session: &Session) -> Vec<String> {
        let prefix = format!("{}/", session.namespace);
        let meta = self.engine.view.metadata();
        let access = &self.engine.access;
        let following = meta.group_configs.range(prefix.clone()..).map(|(name, _)| name.as_str());
        following
            .take_while(|name| name.starts_with(&prefix))
            .filter(|name| access.shows(session, Action::Describe, Resource::Subscription(name)))
            .map(GroupName::id_of)
            .collect()
    }

    /// Changes the configuration of a group, which needs `Manage`. `edit` runs again if another
    /// change was faster.
    pub fn configure<'a>(
        &'a self,
        session: &'a Session,
        group: &'a GroupName,
        validate_only: bool,
        named: NamedLimits,
        edit: Edit<'a>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let decide = move |meta: &Metadata| -> Result<Command, Error> {
            let before = meta.group_configs.get(group.full()).cloned().unwrap_or_default();
            let change =
                ConfigureGroup { name: group.full().into(), config: edit(&before)?, before, named };
            let command = Command::from(CommandKind::ConfigureGroup(Box::new(change)));
            if command.required_level() > meta.feature_level() {
                let level = meta.feature_level().number();
                return Err(Refusal::FeatureNotEnabled { level }.into());
            }
            Ok(command)
        };

        Box::pin(async move {
            self.authorize(session, Action::Manage, group)?;
            if validate_only {
                let meta = self.engine.view.metadata();
                MetadataState::clone(&meta).apply(&decide(&meta)?)?;
                return Ok(());
            }

            self.engine.await_controller().await?;
            let act = self.engine.metrics.audit.act(session, "ConfigureGroup", group.full());
            act.end(self.engine.propose_with_retry(decide).await)?;
            visibility::spread(&self.engine).await;
            Ok(())
        })
    }
}
