//! Values are converted as Confluent's serializers convert them, or refused with a reason.

mod files;
mod registry;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");

/// Returns what `data/record.py` has recorded.
fn recorded() -> serde_json::Value {
    serde_json::from_str(include_str!("../data/confluent.json")).unwrap()
}

/// Returns the subject, the JSON and the bytes of each recorded value.
fn recorded_values() -> Vec<(String, String, Vec<u8>)> {
    let parts = |value: &serde_json::Value| {
        let text = |name: &str| value[name].as_str().unwrap().to_owned();
        (text("subject"), text("json"), hex::decode(text("hex")).unwrap())
    };
    recorded()["values"].as_array().unwrap().iter().map(parts).collect()
}

#[track_caller]
fn assert_refused<T>(result: anyhow::Result<T>, reason: &str) {
    let Err(error) = result else { panic!("accepted instead of: {reason}") };
    assert!(format!("{error:#}").contains(reason), "{error:#}");
}
