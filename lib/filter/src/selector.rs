//! SQL-92 selectors over records. Properties are headers, except for the names that JMS reserves.

use crate::error::Error;
use crate::sql::{self, Number, Value};
use weir_records::Record;

/// Steps of about 1 ns that a node needs at most for a byte, as in LIKE.
const BYTE_WORK: usize = 10;
/// Messages that cost fewer steps are evaluated beside other tasks, others on a separate thread.
const WORK_INLINE_MAX: usize = 200_000;
/// Longest value that a selector reads, in bytes; a longer one counts as missing. This bounds the
/// cost of a message. RocketMQ has the same limit for all properties together.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// A selector sees only this number of the last headers, for the same reason.
const HEADERS_MAX: usize = 4_096;
/// Fields of JMS that change with each delivery, whereas a selector judges a message once.
const DELIVERY_FIELDS: [&str; 2] = ["JMSRedelivered", "JMSXDeliveryCount"];

/// A parsed selector.
pub struct Selector(sql::Selector);

impl Selector {
    /// Parses a selector; returns `None` if the text is empty.
    pub fn parse(text: &str) -> Result<Option<Self>, Error> {
        let parsed = (!text.is_empty()).then(|| sql::Selector::parse(text).map(Self));
        parsed.transpose().map_err(|why| Error::new(why.to_string()))
    }

    /// Checks a client's selector. Unlike a stored one, it must not name a field of the delivery.
    pub fn check(text: &str) -> Result<(), Error> {
        Self::parse(text)?;
        match sql::Selector::properties(text).find(|name| DELIVERY_FIELDS.contains(&name.as_str()))
        {
            Some(name) => Err(Error::new(format!(
                "a selector cannot read {name}, which changes with each delivery; \
                 test it in the consumer, or set a delivery limit"
            ))),
            None => Ok(()),
        }
    }

    /// Returns true if the selector is TRUE for a message.
    pub fn selects(&self, record: &Record) -> bool {
        self.0.evaluate(&|name| property(record, name)) == Some(true)
    }

    /// Returns true if a message should be evaluated on a separate thread.
    pub fn is_costly(&self, record: &Record) -> bool {
        let values = headers(record).map(|(_, value)| value).chain([&record.key]);
        let longest = values.flatten().map(|value| value.len()).max().unwrap_or(0);
        self.0.nodes() * (record.headers.len() + longest) * BYTE_WORK > WORK_INLINE_MAX
    }
}

fn headers(record: &Record) -> impl Iterator<Item = &(String, Option<bytes::Bytes>)> {
    record.headers.iter().rev().take(HEADERS_MAX)
}

fn property<'a>(record: &'a Record, name: &str) -> Value<'a> {
    let header = |name| headers(record).find(|header| header.0 == name)?.1.as_deref();
    let text = match name {
        "JMSTimestamp" => return Value::Number(Number::Exact(record.timestamp_ms)),
        "JMSXGroupID" => record.key.as_deref(),
        "JMSXGroupSeq" => header("weir-group-sequence").or_else(|| header(name)),
        "JMSPriority" => header("weir-priority").or(Some(b"4")),
        "JMSExpiration" => header("weir-expires-ms").or(Some(b"0")),
        "JMSMessageID" => header("message-id"),
        "JMSCorrelationID" => header("weir-correlation-id"),
        "JMSType" => header("weir-type").or_else(|| header(name)),
        "JMSDeliveryMode" => match header("weir-delivery-mode") {
            Some(b"1") => Some(&b"NON_PERSISTENT"[..]),
            Some(_) => Some(&b"PERSISTENT"[..]),
            None => header(name).or(Some(b"PERSISTENT")),
        },
        _ => header(name),
    };
    let Some(text) = text.filter(|text| text.len() <= VALUE_BYTES_MAX) else { return Value::Null };
    let untyped = Value::Untyped(text);
    match header("weir-types").and_then(|types| type_of(record, types, name)) {
        Some(b'S') => Value::Text(text),
        Some(b't') => untyped.truth().map_or(untyped, Value::Truth),
        Some(tag) if b"bBsuIilLfd".contains(&tag) => {
            untyped.number().map_or(untyped, Value::Number)
        }
        _ if matches!(name, "JMSMessageID" | "JMSCorrelationID") => Value::Id(text),
        _ => untyped,
    }
}

/// The type of a header, of which `types` has one for each that is not named `weir-…`.
fn type_of(record: &Record, types: &[u8], name: &str) -> Option<u8> {
    let open = headers(record).filter(|(other, _)| !other.starts_with("weir-"));
    let mut typed = open.zip(types.iter().rev());
    typed.find(|((other, _), _)| other == name).map(|(_, tag)| *tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_the_last_headers_and_the_fields_of_jms() {
        let headers = [("n", "1"), ("n", "2"), ("weir-priority", "7"), ("message-id", "m")];
        let headers = headers.map(|(name, value)| (name.into(), Some(value.into()))).into();
        let mut record = Record { key: Some("k".into()), value: None, headers, timestamp_ms: 5 };
        let text = "n = 2 AND JMSPriority > 6 AND JMSMessageID = \"message-id\" \
                    AND JMSXGroupID = 'k' AND JMSTimestamp = 5 AND JMSCorrelationID IS NULL";
        let selector = Selector::parse(text).unwrap().unwrap();
        assert!(selector.selects(&record) && !selector.is_costly(&record));
        record.headers.push(("n".into(), Some(vec![b'x'; 10_000].into())));
        assert!(!selector.selects(&record) && selector.is_costly(&record));
    }

    #[test]
    fn a_message_without_a_priority_has_the_one_that_jms_shows() {
        let selector = Selector::parse("JMSPriority = 4").unwrap().unwrap();
        assert!(selector.selects(&Record::default()));
    }

    #[test]
    fn a_header_with_a_type_is_not_converted() {
        let headers = [("text", "2"), ("weir-type", "car"), ("n", "2"), ("weir-types", "SI")];
        let headers = headers.map(|(name, value)| (name.into(), Some(value.into()))).into();
        let record = Record { headers, ..Default::default() };
        let selects = |text| Selector::parse(text).unwrap().unwrap().selects(&record);
        assert!(selects("text = '2' AND n = 2 AND JMSType = 'car'"));
        assert!(selects("JMSDeliveryMode = 'PERSISTENT'"));
        assert!(!selects("text = 2") && !selects("n = '2'"));
        assert!(selects("NOT (n = '2') AND NOT (n <> '2')") && !selects("NOT (missing = '2')"));
    }

    #[test]
    fn ids_and_group_sequences_match_as_jms_shows_them() {
        let headers =
            [("message-id", "7"), ("weir-correlation-id", "k"), ("weir-group-sequence", "3")];
        let headers = headers.map(|(name, value)| (name.into(), Some(value.into()))).into();
        let record = Record { headers, ..Default::default() };
        let selects = |text| Selector::parse(text).unwrap().unwrap().selects(&record);
        assert!(selects(
            "JMSMessageID = 'ID:AMQP_ULONG:7' AND JMSMessageID = '7' AND JMSMessageID = 7"
        ));
        assert!(selects("JMSCorrelationID IN ('ID:AMQP_BINARY:6B') AND JMSXGroupSeq = 3"));
        assert!(!selects("JMSMessageID IN ('ID:AMQP_ULONG:17', 'ID:AMQP_BINARY:3737')"));
    }

    #[test]
    fn a_field_of_the_delivery_is_refused_by_name_unless_the_selector_is_stored() {
        let text = "a = 1 OR JMSXDeliveryCount < 3";
        assert!(Selector::check(text).unwrap_err().message.contains("read JMSXDeliveryCount"));
        assert!(Selector::parse(text).is_ok() && Selector::check("a = 'JMSRedelivered'").is_ok());
    }

    #[test]
    fn an_ordinary_header_with_the_name_of_a_field_is_read() {
        let headers = ["JMSType", "JMSDeliveryMode"].map(|name| (name.into(), Some("own".into())));
        let record = Record { headers: headers.into(), ..Default::default() };
        let selector = Selector::parse("JMSType = 'own' AND JMSDeliveryMode = 'own'");
        assert!(selector.unwrap().unwrap().selects(&record));
    }
}
