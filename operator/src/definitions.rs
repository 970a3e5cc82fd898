//! Applies the resource definitions of this version. Helm creates definitions only once, so a hook
//! of the chart runs this before an upgrade changes anything else.

use anyhow::Context as _;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Patch, PatchParams};
use kube::runtime::wait::{await_condition, conditions};
use kube::{Api, Client};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// Field manager of Helm. Helm 4 applies the definitions at each installation, and would report a
/// conflict with any other manager.
const MANAGER: &str = "helm";

/// Time within which the API server must serve a definition.
const ESTABLISHED_WITHIN: Duration = Duration::from_secs(60);

/// Adds the paths of all fields that the schemas below a value define.
fn add_fields(value: &Value, path: &str, fields: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| add_fields(item, path, fields)),
        Value::Object(members) => {
            for (name, schema) in value["properties"].as_object().into_iter().flatten() {
                let field = format!("{path}.{name}");
                add_fields(schema, &field, fields);
                fields.insert(field);
            }
            let others = members.iter().filter(|(name, _)| *name != "properties");
            others.for_each(|(_, member)| add_fields(member, path, fields));
        }
        _ => {}
    }
}

/// Versions only add fields. An older definition would make the API server drop their values.
fn is_newer(found: &Value, own: &Value) -> bool {
    let [found, own] = [found, own].map(|definition| {
        let mut fields = BTreeSet::new();
        add_fields(&definition["spec"]["versions"], "", &mut fields);
        fields
    });
    found.len() > own.len() && found.is_superset(&own)
}

/// Creates or replaces each definition, whoever wrote it last, and waits until it is served. That of
/// a newer version stays.
pub async fn apply(client: Client) -> anyhow::Result<()> {
    let api: Api<CustomResourceDefinition> = Api::all(client);
    let parameters = PatchParams::apply(MANAGER).force();
    let files = weir_crds::crd_files();
    for (_, yaml) in files.iter().filter(|(path, _)| path.starts_with("crds/")) {
        let definition: Value = serde_yaml_ng::from_str(yaml)?;
        let name = definition["metadata"]["name"].as_str().context("a definition has a name")?;
        let found = api
            .get_opt(name)
            .await
            .with_context(|| format!("cannot read the definition {name}"))?;
        if is_newer(&serde_json::to_value(found)?, &definition) {
            tracing::info!(name, "the definition of a newer version stays");
            continue;
        }

        let applied = api.patch(name, &parameters, &Patch::Apply(&definition)).await;
        applied.with_context(|| format!("cannot apply the definition {name}"))?;
        let established = await_condition(api.clone(), name, conditions::is_crd_established());
        let waited = tokio::time::timeout(ESTABLISHED_WITHIN, established).await;
        waited.with_context(|| {
            format!("{name} is not served; see `kubectl describe crd {name}`")
        })??;
        tracing::info!(name, "definition applied");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_definition_with_all_fields_and_further_ones_is_newer() {
        let own: Value = serde_yaml_ng::from_str(&weir_crds::crd_files()[0].1).unwrap();
        let with = |fields: &dyn Fn(&mut Value)| {
            let mut changed = own.clone();
            let schema = &mut changed["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
            fields(&mut schema["properties"]["spec"]["properties"]);
            changed
        };
        let newer = with(&|fields| fields["further"] = serde_json::json!({"type": "string"}));
        let other = with(&|fields| *fields = serde_json::json!({"further": {"type": "string"}}));

        assert!(is_newer(&newer, &own));
        assert!(![&own, &other, &Value::Null].iter().any(|found| is_newer(found, &own)));
        assert!(!is_newer(&own, &newer));
    }
}
