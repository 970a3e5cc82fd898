//! The resources and the values of the chart, read from their schemas.

use crate::facts::{Facts, Mutation, Sources, check};
use serde_json::{Value, json};

fn list(value: &Value) -> Vec<Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(values) => values.clone(),
        one => vec![one.clone()],
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

fn add_type(facts: &mut Facts, path: &str, schema: &Value) {
    let mut types = list(&schema["type"]);
    if schema["x-kubernetes-int-or-string"] == true {
        types = vec![json!("integer"), json!("string")];
    }
    if types.is_empty() {
        return;
    }
    if types.contains(&json!("number")) {
        types.push(json!("integer"));
    }
    if schema["nullable"] == true {
        types.push(json!("null"));
    }
    facts.add(path, format!("requires type {}", json!(types)));
}

fn add_schema(facts: &mut Facts, path: &str, schema: &Value) {
    facts.add_subject(path);
    add_type(facts, path, schema);
    if schema["type"] == "array" {
        add_schema(facts, &format!("{path}[]"), &schema["items"]);
    }
    if schema["type"] == "object" && schema["properties"].is_null() {
        facts.add(path, "has no fixed fields");
    }
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        match keyword.as_str() {
            "$schema" | "description" | "title" => {}
            "items" | "nullable" | "type" | "x-kubernetes-int-or-string" => {}
            "default" | "x-kubernetes-preserve-unknown-fields" => {
                facts.add(path, format!("{keyword} {value}"));
            }
            "properties" => {
                for (name, field) in value.as_object().unwrap() {
                    add_schema(facts, &format!("{path}.{name}"), field);
                }
            }
            "additionalProperties" if value.is_object() => {
                facts.add(path, "requires schema of values");
                add_schema(facts, &format!("{path}.*"), value);
            }
            "required" => {
                for name in list(value) {
                    facts.add(path, format!("requires field {}", text(&name)));
                }
            }
            // An alternative or a rule that repeats the field's pattern is no further condition.
            "anyOf" if list(value).contains(&json!({"pattern": schema["pattern"]})) => {}
            "x-kubernetes-validations" => {
                let pattern = schema["pattern"].as_str().unwrap_or_default();
                let repetition = format!("type(self) != string || self.matches(r'{pattern}')");
                for rule in list(value).iter().filter(|rule| rule["rule"] != repetition) {
                    let rule = text(&rule["rule"]).replace('\n', " ");
                    facts.add(path, format!("requires rule {rule}"));
                }
            }
            "pattern" => facts.add(path, format!("requires pattern {}", text(value))),
            // A keyword that is not known here may refuse values, too.
            _ => facts.add(path, format!("requires {keyword} {value}")),
        }
    }
}

fn resources(sources: &Sources) -> Facts {
    let mut facts = Facts::default();
    for yaml in sources.values() {
        let definition: Value = serde_yaml_ng::from_str(yaml).unwrap();
        let spec = &definition["spec"];
        let kind = text(&spec["names"]["kind"]);
        facts.add(kind, format!("group {}", text(&spec["group"])));
        facts.add(kind, format!("scope {}", text(&spec["scope"])));
        for (role, names) in spec["names"].as_object().unwrap() {
            for name in list(names) {
                facts.add(kind, format!("{role} {}", text(&name)));
            }
        }
        for version in list(&spec["versions"]).iter().filter(|version| version["served"] == true) {
            let path = format!("{kind}/{}", text(&version["name"]));
            for (name, paths) in version["subresources"].as_object().into_iter().flatten() {
                facts.add(&path, format!("subresource {name} {paths}"));
            }
            add_schema(&mut facts, &path, &version["schema"]["openAPIV3Schema"]);
        }
    }
    facts
}

fn chart(sources: &Sources) -> Facts {
    let mut facts = Facts::default();
    for schema in sources.values() {
        add_schema(&mut facts, "values", &serde_json::from_str(schema).unwrap());
    }
    facts
}

#[test]
fn resources_accept_what_they_accepted() {
    let mutations = [
        Mutation { from: " dirtyPercent:", to: " dirty:", reported: ".dirtyPercent: removed" },
        Mutation { from: "- wt\n", to: "- wto\n", reported: "Topic: no longer shortNames wt" },
        Mutation { from: "maximum: 100.0", to: "maximum: 99", reported: "requires maximum 99" },
        Mutation { from: "- keyShared\n", to: "- keyed\n", reported: ".mode: now requires enum" },
        Mutation { from: "- topic\n", to: "- filter\n", reported: "now requires field filter" },
        Mutation { from: "self == oldSelf", to: "self > oldSelf", reported: "rule self > oldSelf" },
        Mutation { from: "^[a-z0-9-]+$", to: "^[a-z0-9]+$", reported: "pattern ^[a-z0-9]+$" },
        Mutation { from: "nullable: true", to: "nullable: false", reported: "now requires type" },
    ];
    check("resources", &crate::files("charts/weir/crds", ".yaml"), resources, &mutations);
}

#[test]
fn the_chart_accepts_the_values_that_it_accepted() {
    let mutations = [
        Mutation { from: "\"className\"", to: "\"class\"", reported: ".className: removed" },
        Mutation { from: "\"minimum\": 1024", to: "\"minimum\": 1025", reported: "minimum 1025" },
        Mutation { from: "\"Retain\", ", to: "", reported: ".deletionPolicy: now requires enum" },
        Mutation { from: "[\"name\"]", to: "[\"name\", \"port\"]", reported: "field port" },
    ];
    check("chart", &crate::files("charts/weir", "values.schema.json"), chart, &mutations);
}
