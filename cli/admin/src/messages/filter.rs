//! Conditions for the messages that are read.

use super::schemas::Schemas;
use serde_json::Value;
use std::sync::{Arc, OnceLock};
use weir_client::consumer::Message;
use weir_filter::expression::{self, Verdict};
use weir_filter::routing::is_routed_to;
use weir_filter::selector::Selector;
use weir_proto::v1;
use weir_proto::v1::SubscriptionMode::{Exclusive, Failover, Group};

/// Also looks into the strings of a JSON document, whose writer may have escaped any character.
fn contains(part: &str, text: &str) -> bool {
    part.contains(text)
        || part.contains('\\')
            && serde_json::from_str(part).is_ok_and(|json| has_string(&json, text))
}

fn has_string(json: &Value, text: &str) -> bool {
    match json {
        Value::String(string) => string.contains(text),
        Value::Array(items) => items.iter().any(|item| has_string(item, text)),
        Value::Object(fields) => {
            fields.iter().any(|(name, value)| name.contains(text) || has_string(value, text))
        }
        _ => false,
    }
}

type Condition = Arc<dyn Fn(&Message, &Schemas) -> bool + Send + Sync>;

/// Conditions that a message must all meet. An empty text adds no condition. Errors are texts for
/// users, with the column of the mistake.
#[derive(Clone, Default)]
pub struct Filter {
    conditions: Vec<Condition>,
    pub(super) schemas: Schemas,
    first_failure: Arc<OnceLock<String>>,
}

impl Filter {
    /// Lets expressions and searched texts see decoded keys and values. Whatever reads with this
    /// filter also loads the schemas of the messages that it returns.
    pub fn decoding(self, schemas: Schemas) -> Self {
        Self { schemas, ..self }
    }

    /// Returns the conditions by which brokers select the messages of a subscription.
    pub fn of_subscription(subscription: &v1::Subscription) -> Result<Self, String> {
        let spec = subscription.spec.clone().unwrap_or_default();
        let name = subscription.name.clone();
        // Such a subscription gets whole batches, whatever their headers say.
        let gets_all = matches!(spec.mode(), Exclusive | Failover | Group)
            && spec.filter.is_empty()
            && spec.selector.is_empty()
            && spec.routing_keys.is_empty()
            && spec.deliveries_max.is_none()
            && spec.message_ttl_ms.is_none();
        let keys = spec.routing_keys;
        // Brokers also evaluate a stored filter that has a mistake.
        let compiled = expression::Filter::compile(&spec.filter).map_err(|error| error.message)?;
        Self::default()
            .and(move |message| {
                gets_all || is_routed_to(&message.record, &message.topic, name.as_bytes(), &keys)
            })
            .compiled(compiled)
            .selector(&spec.selector)
    }

    /// Adds an expression in CEL, as in `filter` of a subscription.
    pub fn expression(self, text: &str) -> Result<Self, String> {
        let compiled = expression::Filter::compile(text).map_err(|error| error.message)?;
        if let Some(mistake) = compiled.as_ref().and_then(expression::Filter::mistake) {
            return Err(mistake.to_owned());
        }
        Ok(self.compiled(compiled))
    }

    fn compiled(self, filter: Option<expression::Filter>) -> Self {
        let Some(filter) = filter else { return self };
        let first_failure = self.first_failure.clone();
        self.and_decoding(move |message, schemas| {
            let decoded = schemas.decode(message);
            // Hiding such a message would make an unreachable registry look like an empty result.
            if filter.reads_key() && decoded.key_error().is_some() {
                return true;
            }

            let size = message.record.value.as_ref().map_or(0, |value| value.len());
            match filter.evaluator().verdict_with_size(&decoded.apply(&message.record), size) {
                Verdict::Wanted | Verdict::TooCostly => true,
                Verdict::Unwanted => false,
                Verdict::Failed if !filter.reads_value() => false,
                Verdict::Failed if decoded.error().is_some() => true,
                Verdict::Failed => {
                    let Message { topic, partition, offset, .. } = message;
                    first_failure.get_or_init(|| format!("{topic}/{partition}/{offset}"));
                    false
                }
            }
        })
    }

    /// Names the first message that was left out because an expression on `value` failed for it.
    pub fn first_failure(&self) -> Option<&str> {
        self.first_failure.get().map(String::as_str)
    }

    /// Adds a condition in SQL-92, as in `selector` of a subscription.
    pub fn selector(self, text: &str) -> Result<Self, String> {
        Ok(match Selector::parse(text).map_err(|error| error.message)? {
            Some(selector) => self.and(move |message| selector.selects(&message.record)),
            None => self,
        })
    }

    /// Requires a text in the key, the value, or the name or value of a header.
    pub fn containing(self, text: &str) -> Self {
        if text.is_empty() {
            return self;
        }
        let text = text.to_owned();
        self.and_decoding(move |message, schemas| {
            let decoded = schemas.decode(message);
            // Integer keys never decode, nor do any without a registry; they would match every search.
            let may_be_integer = message.record.key.as_ref().is_some_and(|key| key.len() == 8);
            let should_key_decode = schemas.registry().is_some() && !may_be_integer;
            if decoded.error().is_some() || should_key_decode && decoded.key_error().is_some() {
                return true; // it might match, and is shown with the error
            }

            let record = decoded.apply(&message.record);
            let values = record.headers.iter().map(|(_, value)| value);
            let mut parts = values.chain([&record.key, &record.value]).flatten();
            parts.any(|part| contains(&String::from_utf8_lossy(part), &text))
                || record.headers.iter().any(|(name, _)| name.contains(&text))
        })
    }

    /// Adds any condition.
    pub fn and(self, condition: impl Fn(&Message) -> bool + Send + Sync + 'static) -> Self {
        self.and_decoding(move |message, _| condition(message))
    }

    fn and_decoding(
        mut self,
        condition: impl Fn(&Message, &Schemas) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.conditions.push(Arc::new(condition));
        self
    }

    /// Returns true if a message meets all conditions.
    pub fn matches(&self, message: &Message) -> bool {
        self.conditions.iter().all(|condition| condition(message, &self.schemas))
    }
}
