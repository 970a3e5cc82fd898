//! The source and the target of a link: what they name, and the copies that answer them.

use crate::codec::{Described, Encode, Fields, Item, List, codes, position, read, write_map};
use crate::errors::{Fault, INVALID_FIELD, NOT_IMPLEMENTED, Result};
use weir_queues::{Address, activemq};

/// Reads the address of a node or of a message. A plain name is a queue unless `is_topic`.
pub(crate) fn address(text: &str, is_topic: bool) -> Result<Address> {
    if ["$cbs", "$management"].contains(&text) {
        return Err(Fault::new(NOT_IMPLEMENTED, format!("the node {text} is not offered")));
    }
    let address = match Address::parse(text) {
        Some(address) => address,
        None if text.is_empty() => return Err(Fault::new(INVALID_FIELD, "the address is empty")),
        None if is_topic => Address::topic(text),
        None => Address::queue(text),
    };
    activemq::check_address(text, &address).map_err(|why| Fault::new(NOT_IMPLEMENTED, why))?;
    Ok(address)
}

/// A source or a target.
#[derive(Clone, Copy)]
pub(crate) struct Terminus<'a> {
    code: u64,
    fields: Fields<'a>,
}

impl<'a> Terminus<'a> {
    /// Returns `None` for null.
    pub(crate) fn of(item: Item<'a>) -> Option<Self> {
        item.composite().map(|(code, fields)| Self { code, fields })
    }

    /// A target has the same fields as a source, up to `dynamic_node_properties`.
    fn as_source(&self) -> read::Source<'a> {
        read::Source::from(&self.fields)
    }

    pub(crate) fn is_coordinator(&self) -> bool {
        self.code == codes::COORDINATOR
    }

    pub(crate) fn name(&self) -> Option<&'a str> {
        self.as_source().address
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.as_source().durable.is_some_and(|level| level > 0)
    }

    pub(crate) fn is_dynamic(&self) -> bool {
        self.as_source().dynamic
    }

    /// Returns true for the source of a browser.
    pub(crate) fn copies(&self) -> bool {
        self.as_source().distribution_mode == Some("copy")
    }

    pub(crate) fn has_capability(&self, name: &str) -> bool {
        let capabilities = match self.code {
            codes::SOURCE => self.as_source().capabilities,
            _ => read::Target::from(&self.fields).capabilities,
        };
        capabilities.has_symbol(name)
    }

    pub(crate) fn is_topic(&self) -> bool {
        self.has_capability("topic") || self.has_capability("temporary-topic")
    }

    /// The filters of a source that have an effect: keys, and described values.
    fn filters(&self) -> impl Iterator<Item = (Item<'a>, Item<'a>)> {
        let is_known = |value: Item<'_>| {
            matches!(value.described(), Some((codes::SELECTOR | codes::NO_LOCAL, _)))
        };
        self.as_source().filter.entries().filter(move |(_, value)| is_known(*value))
    }

    fn filter(&self, code: u64) -> Option<Item<'a>> {
        self.filters()
            .find_map(|(_, value)| value.described().filter(|(own, _)| *own == code))
            .map(|(_, value)| value)
    }

    pub(crate) fn selector(&self) -> &'a str {
        self.filter(codes::SELECTOR).and_then(Item::text).unwrap_or_default().trim()
    }

    pub(crate) fn is_no_local(&self) -> bool {
        self.filter(codes::NO_LOCAL).is_some()
    }

    /// The answer to it, with the name that the broker has given to a dynamic node.
    pub(crate) fn answer(&self, name: Option<&str>) -> Vec<u8> {
        let name = name.or(self.name());
        let mut filters = Vec::new();

        // All other fields are echoed in the encoding that the client chose.
        let mut fields = Vec::from_iter(self.fields.0.iter().map(|field| field as &dyn Encode));
        fields[position::Source::address as usize] = &name;
        if self.code == codes::SOURCE && !self.as_source().filter.is_null() {
            write_map(self.filters(), &mut filters);
            fields[position::Source::filter as usize] = &filters;
        }

        let mut out = Vec::new();
        Described(self.code, List(&fields)).encode(&mut out);
        out
    }
}
