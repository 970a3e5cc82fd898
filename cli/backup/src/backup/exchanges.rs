//! Reads the exchanges and their bindings.

use crate::format::{Binding, Catalog, Exchange};
use std::collections::HashSet;
use weir_client::{Client, Error};
use weir_proto::v1;

/// Adds all exchanges and bindings to a catalog.
pub(super) async fn add(client: &Client, catalog: &mut Catalog) -> Result<(), Error> {
    let found = client.exchanges().await?;
    let names = Vec::from_iter(found.iter().map(|exchange| exchange.name.clone()));
    let known: HashSet<&String> = names.iter().collect();
    for v1::BindingStatus { binding, listed } in client.bindings(&names).await? {
        let binding = binding.unwrap_or_default();
        // An exchange may have been created meanwhile. Only predefined ones have this prefix.
        let to = &binding.destination;
        if !binding.to_exchange || known.contains(to) || to.contains("/amq.") {
            // A backup has no predefined exchanges. Their manifests list the bindings again.
            let is_listed = listed && !binding.source.contains("/amq.");
            catalog.bindings.push(Binding { binding, is_listed });
        }
    }
    for v1::Exchange { name, spec, applied, .. } in found.into_iter().filter(|e| !e.predefined) {
        catalog.exchanges.push(Exchange {
            name,
            spec: spec.unwrap_or_default(),
            is_applied: applied,
        });
    }
    Ok(())
}
