//! The format string of `weir consume --format`.

use weir_admin::words;
use weir_client::Record;
use weir_client::consumer::Message;

#[derive(Clone, Debug)]
enum Part {
    Text(char),
    Topic,
    Partition,
    Offset,
    Key,
    Value,
    Headers,
    Header(String),
    AppendTime,
    TimestampMs,
}

/// A parsed format string, without its final line feed.
#[derive(Clone, Debug)]
pub(super) struct Template(Vec<Part>);

impl Template {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text == "json" {
            return Err("this would print the word for each message; use -o json".to_owned());
        }
        let mut parts = Vec::new();
        let mut chars = text.chars();
        while let Some(first) = chars.next() {
            let second = if matches!(first, '%' | '\\') { chars.next() } else { None };
            parts.push(match (first, second) {
                ('%', Some('t')) => Part::Topic,
                ('%', Some('p')) => Part::Partition,
                ('%', Some('o')) => Part::Offset,
                ('%', Some('k')) => Part::Key,
                ('%', Some('v' | 's')) => Part::Value,
                ('%', Some('d')) => Part::AppendTime,
                ('%', Some('T')) => Part::TimestampMs,
                ('%', Some('h')) => match chars.as_str().strip_prefix('{') {
                    None => Part::Headers,
                    Some(rest) => {
                        let (name, rest) = rest.split_once('}').ok_or("%h{ lacks its }")?;
                        chars = rest.chars();
                        Part::Header(name.to_owned())
                    }
                },
                ('%', Some('%')) | ('\\', Some('\\')) => Part::Text(first),
                ('\\', Some('n')) => Part::Text('\n'),
                ('\\', Some('t')) => Part::Text('\t'),
                ('%' | '\\', _) => {
                    let unknown: String = [first].into_iter().chain(second).collect();
                    let known = r"%t %p %o %k %v %h %h{NAME} %d %T %% \n \t \\";
                    return Err(format!("{unknown} has no meaning; use {known}"));
                }
                _ => Part::Text(first),
            });
        }
        if matches!(parts.last(), Some(Part::Text('\n'))) {
            parts.pop();
        }
        Ok(Self(parts))
    }

    pub(super) fn render(&self, message: &Message) -> Vec<u8> {
        let record = &message.record;
        let mut line = Vec::new();
        for part in &self.0 {
            match part {
                Part::Text(c) => line.extend(c.encode_utf8(&mut [0; 4]).bytes()),
                Part::Topic => line.extend(message.topic.bytes()),
                Part::Partition => line.extend(message.partition.to_string().bytes()),
                Part::Offset => line.extend(message.offset.to_string().bytes()),
                Part::Key => line.extend(record.key.as_deref().unwrap_or_default()),
                Part::Value => line.extend(record.value.as_deref().unwrap_or_default()),
                Part::Headers => line.extend(headers(record).bytes()),
                Part::Header(name) => line.extend(record.header(name).map_or(&[][..], |v| &v[..])),
                Part::AppendTime => line.extend(append_time(message).bytes()),
                Part::TimestampMs => line.extend(record.timestamp_ms.to_string().bytes()),
            }
        }
        line
    }
}

/// Returns the time at which a message was appended, in RFC 3339.
pub(super) fn append_time(message: &Message) -> String {
    words::precise_time(message.append_time_ms)
}

/// Returns the headers as `a=1, b`, where `b` has no value.
pub(super) fn headers(record: &Record) -> String {
    let headers = record.headers.iter().map(|(name, value)| match value {
        Some(value) => format!("{name}={}", String::from_utf8_lossy(value)),
        None => name.clone(),
    });
    headers.collect::<Vec<_>>().join(", ")
}
