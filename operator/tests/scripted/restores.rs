//! Resources that are deleted and created again, and objects that outlive them.

use crate::ports::{SECRETS, secret};
use crate::world::{CLUSTER, World, cluster_object};
use serde_json::json;

#[tokio::test]
async fn the_authorities_last_as_long_as_the_volumes() {
    let names = ["default-internal-ca", "default-serving-ca"];
    let world = World::new().await;
    world.until_settled(3, &mut |_| 0).await;
    let keys = names.map(|name| secret(&world.server, name).unwrap());

    for (policy, is_owned) in [("Delete", true), ("Retain", false)] {
        world.server.change_spec(CLUSTER, "deletionPolicy", json!(policy));
        world.reconcile(0).await.unwrap();
        for name in names {
            let found = world.server.get(&format!("{SECRETS}/{name}")).unwrap();
            assert_eq!(found["metadata"]["ownerReferences"].is_array(), is_owned, "{policy}");
        }
    }

    let mut successor = cluster_object();
    successor["metadata"]["uid"] = json!("another");
    world.server.change(|objects| {
        objects.retain(|_, object| object["metadata"]["ownerReferences"].is_null());
        objects.insert(CLUSTER.to_owned(), successor);
    });
    world.until_settled(3, &mut |_| 0).await;
    assert_eq!(names.map(|name| secret(&world.server, name).unwrap()), keys);
}
