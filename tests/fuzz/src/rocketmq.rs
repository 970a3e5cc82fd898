//! The fuzz target for RocketMQ's messages and filters.

use prost::Message as _;
use weir_engine::subscribe::selector::Selector;
use weir_gateway::LogRecord;
use weir_records::Record;
use weir_rocketmq::{filter, message, v2};

/// Reads the input as a message, as the header with its system properties, and as a list of tags.
/// A message must keep its body, id, tag and keys, and a list must select its own tags.
pub fn rocketmq(data: &[u8]) {
    let read =
        |record| message::of_record(None, 0, LogRecord { offset: 0, append_time_ms: 0, record });
    let with_header = |name: &str, value: &[u8]| Record {
        headers: vec![(name.into(), Some(value.to_vec().into()))],
        ..Default::default()
    };
    read(with_header(weir_gateway::message::ROCKETMQ, data));
    if let Ok(sent) = v2::Message::decode(data)
        && let Ok(record) = message::to_record(sent.clone())
    {
        let kept =
            |m: v2::Message| m.system_properties.map(|s| (m.body, s.message_id, s.tag, s.keys));
        assert_eq!(kept(read(record)), kept(sent));
    }
    let (r#type, tags) = (v2::FilterType::Tag.into(), String::from_utf8_lossy(data));
    let text =
        filter::selector(&Some(v2::FilterExpression { r#type, expression: tags.to_string() }));
    if let Ok(Some(selector)) = text.and_then(|text| Ok(Selector::parse(&text)?)) {
        for tag in tags.split("||").map(str::trim) {
            assert_eq!(selector.selects(&with_header("TAGS", tag.as_bytes())), !tag.is_empty());
        }
    }
}
