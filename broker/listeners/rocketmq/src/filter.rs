//! Translates the filters of consumers into selectors.

use crate::message::TAG;
use crate::v2::{FilterExpression, FilterType};
use std::collections::BTreeSet;
use weir_engine::error::{Error, ErrorKind};
use weir_proto::limits::SELECTOR;

/// Returns the selector of a filter, which is empty for all messages. Equal sets of tags have equal
/// selectors. The syntax of SQL is not checked here.
pub fn selector(filter: &Option<FilterExpression>) -> Result<String, Error> {
    let Some(filter) = filter else { return Ok(String::new()) };
    let invalid = |text: String| Err(Error::new(ErrorKind::InvalidFilter, text));
    if filter.expression.len() as u64 > SELECTOR.max {
        return invalid(format!("the filter is longer than {} bytes", SELECTOR.max));
    }
    match (filter.r#type(), filter.expression.trim()) {
        (_, "" | "*") => Ok(String::new()),
        (FilterType::Sql, text) => Ok(text.to_owned()),
        (FilterType::Unspecified, _) => invalid("the filter has no type; use TAG or SQL".into()),
        (FilterType::Tag, text) => {
            let tags = text.split("||").map(str::trim).filter(|tag| !tag.is_empty());
            let tags: BTreeSet<_> = tags.map(|t| format!("'{}'", t.replace('\'', "''"))).collect();
            Ok(format!("{TAG} IN ({})", Vec::from_iter(tags).join(", ")))
        }
    }
}
