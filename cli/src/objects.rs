//! `weir policy`, `weir user` and `weir issuer`: the objects of security that a cluster stores.
//! All these commands need the action Administer.

pub(crate) mod issuer;
pub(crate) mod policy;
pub(crate) mod user;

use crate::Output;
use crate::admin::{deletion, found, note_manifest};
use serde_json::{Value, json};
use weir_admin::reports::security::ObjectList;
use weir_client::transport::Transport;
use weir_client::{Client, Error};
use weir_proto::v1;
use weir_proto::v1::security_client::SecurityClient;

type Broker = SecurityClient<Transport>;

async fn broker(client: &Client) -> Result<Broker, Error> {
    Ok(SecurityClient::new(client.any_broker().await?))
}

/// Returns what applying `new` does to the `stored` object, as a line and as JSON.
fn applied<T: PartialEq>(kind: &str, name: &str, stored: Option<&T>, new: &T) -> (String, Value) {
    let result = crate::admin::result(stored, new);
    (format!("{kind} {name} {result}"), json!({"name": name, "result": result}))
}

fn print_deleted(kind: &str, name: &str, output: Output) -> anyhow::Result<()> {
    Ok(output.done(format!("{kind} {name} deleted"), json!({"name": name, "deleted": true}))?)
}

/// Prints the policies or the users, which `select` takes from each page.
async fn list(
    broker: &mut Broker,
    select: fn(v1::ListObjectsResponse) -> Vec<v1::OwnedName>,
    output: Output,
) -> anyhow::Result<()> {
    let mut all = Vec::new();
    let mut request = v1::ListObjectsRequest::default();
    loop {
        let page = broker.list_objects(request.clone()).await.map_err(Error::from)?.into_inner();
        request.page_token.clone_from(&page.next_page_token);
        all.extend(select(page));
        if request.page_token.is_empty() {
            break;
        }
    }

    Ok(output.print(&ObjectList::new(&all))?)
}
