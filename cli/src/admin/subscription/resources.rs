//! Prints subscriptions as resources, with a note for each setting that a resource omits.

use crate::Output;
use crate::admin::resource::{self, Resource};
use weir_proto::v1;

pub(super) fn print_resources<'a>(
    all: impl Iterator<Item = &'a v1::Subscription>,
    output: Output,
) -> anyhow::Result<()> {
    let mut resources = Vec::new();
    for v1::Subscription { name, spec, queue, .. } in all {
        if queue.as_ref().is_some_and(|queue| queue.dead_letters.is_some()) {
            output.note(format_args!(
                "{name} has a dead-letter exchange, which only AMQP can declare"
            ));
        }
        let spec = spec.clone().unwrap_or_default();
        match &spec.push {
            Some(push) if push.endpoint.is_empty() => {
                output.note(format_args!("seeing the push endpoint of {name} needs Manage"));
            }
            Some(push) if !push.headers.is_empty() => {
                output.note(format_args!("{name} has secret headers; add push.headersSecretRef"));
            }
            _ => {}
        }
        resources.push(Resource::of_subscription(name, &spec));
    }
    Ok(resource::print(&resources)?)
}
