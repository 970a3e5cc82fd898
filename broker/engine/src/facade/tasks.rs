//! The tasks of every broker that act without a request.

use crate::auth::grants;
use crate::facade::broker::Broker;
use crate::runtime::catch_up;
use futures::FutureExt as _;
use futures::future::BoxFuture;

/// Returns the tasks that must run for as long as a broker does, each with its name for messages.
pub fn tasks(broker: &Broker) -> Vec<(&'static str, BoxFuture<'static, ()>)> {
    let engine = || broker.engine.clone();
    vec![
        ("the monitor of sessions", broker.authenticator.clone().supervise().boxed()),
        ("the scheduler", broker.schedules.clone().supervise().boxed()),
        ("the limits of subscriptions", broker.subscriptions.clone().supervise().boxed()),
        ("the supervisor of queues", broker.queues.clone().supervise().boxed()),
        ("the rates of queues", broker.survey.clone().sample().boxed()),
        ("the status of the archive", broker.survey.clone().follow_archive().boxed()),
        ("compaction", engine().compact_topics().boxed()),
        ("the adoption of groups", engine().follow_adopted_groups().boxed()),
        ("the settings of groups", engine().follow_group_settings().boxed()),
        ("the settings of balancing", engine().follow_balancing_settings().boxed()),
        ("the policy compiler", grants::follow(engine()).boxed()),
        ("the grants of transactions", broker.transactions.clone().follow_grants().boxed()),
        ("the division of quotas", engine().report_demand().boxed()),
        ("the readiness monitor", catch_up::watch(engine()).boxed()),
    ]
}
