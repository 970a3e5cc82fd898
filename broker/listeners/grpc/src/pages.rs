//! Pages of the Metadata service. No page is larger than what every client accepts. A page starts
//! after the last name of the previous one, so that a broker keeps no state between pages.

use prost::Message;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::ANSWER_BYTES_MAX;
use weir_proto::limits::PAGE_TOKEN_BYTES_MAX;
use weir_proto::v1;
use weir_rpc::response::PREFIX_BYTES;

pub(crate) fn wrong(token: &str) -> Error {
    let shown: String = token.chars().take(60).collect();
    Error::new(
        ErrorKind::InvalidPageToken,
        format!("invalid page token '{shown}'; restart without a token"),
    )
}

/// Refuses tokens that are too long, before they are parsed.
pub(crate) fn bounded(token: &str) -> Result<&str, Error> {
    let bytes = token.len();
    let text = || {
        format!(
            "invalid page token of {bytes} bytes, {PAGE_TOKEN_BYTES_MAX} bytes at most; \
             restart without a token"
        )
    };
    if bytes <= PAGE_TOKEN_BYTES_MAX {
        Ok(token)
    } else {
        Err(Error::new(ErrorKind::InvalidPageToken, text()))
    }
}

/// Largest encoded size of a list element with this content: a tag, and a length of at most five
/// bytes.
fn element_bytes(content: usize) -> usize {
    6 + content
}

/// Space that is left on a page.
pub(super) struct PageSpace {
    bytes: usize,
    is_empty: bool,
}

impl PageSpace {
    /// Space on a page of at most `bytes_max` bytes on the wire beside the fields of `head`.
    pub(super) fn beside(head: &impl Message, bytes_max: usize) -> Self {
        let taken = PREFIX_BYTES + element_bytes(PAGE_TOKEN_BYTES_MAX) + head.encoded_len();
        Self { bytes: bytes_max.saturating_sub(taken), is_empty: true }
    }

    /// Takes the space of an element if it fits. The first element of a page always fits.
    pub(super) fn take(&mut self, element: &impl Message) -> bool {
        let bytes = element_bytes(element.encoded_len());
        let fits = bytes <= self.bytes || self.is_empty;
        if fits {
            *self = Self { bytes: self.bytes.saturating_sub(bytes), is_empty: false };
        }
        fits
    }

    /// As [`PageSpace::take`]. If a subscription does not fit on an empty page, the topics that are
    /// too many are removed; also returns the last topic that remains in this case.
    fn take_divided(&mut self, subscription: &mut v1::Subscription) -> (bool, Option<String>) {
        let mut last = None;
        if self.is_empty && element_bytes(subscription.encoded_len()) > self.bytes {
            let mut topics = std::mem::take(&mut subscription.topics);
            let mut left = self.bytes.saturating_sub(element_bytes(subscription.encoded_len()));
            let fits = |topic: &&String| {
                let bytes = element_bytes(topic.len());
                let fits = bytes <= left;
                left = left.saturating_sub(bytes);
                fits
            };
            let kept = topics.iter().take_while(fits).count().max(1);
            last = topics.get(kept).and_then(|_| topics.get(kept - 1)).cloned();
            topics.truncate(kept);
            subscription.topics = topics;
        }
        (self.take(subscription), last)
    }
}

/// Last element of the previous page. Topics come first, then subscriptions, both by name.
#[derive(Debug, PartialEq)]
pub(super) enum Behind {
    Nothing,
    /// The topics up to this one were listed.
    Topic(String),
    /// All topics and the subscriptions up to this one were listed. If the last subscription was
    /// divided, the second field is its last listed topic.
    Subscription(String, Option<String>),
}

impl Behind {
    pub(super) fn parse(token: &str) -> Result<Self, Error> {
        // names may contain spaces, which a token has as the reserved character `@`
        let read = |name: &str| name.replace('@', " ");
        match *bounded(token)?.split(' ').collect::<Vec<_>>().as_slice() {
            [""] => Ok(Self::Nothing),
            ["topic", name] => Ok(Self::Topic(read(name))),
            ["subscription", name] => Ok(Self::Subscription(read(name), None)),
            ["subscription", name, topic] => Ok(Self::Subscription(read(name), Some(read(topic)))),
            _ => Err(wrong(token)),
        }
    }

    fn token(&self) -> String {
        let word = |name: &str| name.replace(' ', "@");
        match self {
            Self::Nothing => String::new(),
            Self::Topic(name) => format!("topic {}", word(name)),
            Self::Subscription(name, None) => format!("subscription {}", word(name)),
            Self::Subscription(name, Some(topic)) => {
                format!("subscription {} {}", word(name), word(topic))
            }
        }
    }
}

/// Fills the page after `behind` with `head`, topics and subscriptions. `topics` and
/// `subscriptions` list them by name, starting at a bound.
pub(super) fn fill<T: Iterator<Item = v1::Topic>, S: Iterator<Item = v1::Subscription>>(
    head: v1::GetMetadataResponse,
    behind: Behind,
    topics: impl Fn(Bound<String>) -> T,
    subscriptions: impl Fn(Bound<String>) -> S,
) -> v1::GetMetadataResponse {
    let mut space = PageSpace::beside(&head, ANSWER_BYTES_MAX);
    let mut page = head;
    let mut done = behind;
    let topics_from = match &done {
        Behind::Nothing => Some(Unbounded),
        Behind::Topic(name) => Some(Excluded(name.clone())),
        Behind::Subscription(..) => None,
    };
    for next in topics_from.into_iter().flat_map(topics) {
        if !space.take(&next) {
            page.next_page_token = done.token();
            return page;
        }
        done = Behind::Topic(next.name.clone());
        page.topics.push(next);
    }
    let (rest, subscriptions_from) = match &done {
        Behind::Subscription(name, after) => {
            (after.as_ref().map(|after| (name, after)), Excluded(name.clone()))
        }
        Behind::Nothing | Behind::Topic(_) => (None, Unbounded),
    };
    let rest = rest.and_then(|(name, after)| {
        let mut divided =
            subscriptions(Included(name.clone())).next().filter(|s| s.name == *name)?;
        divided.topics.retain(|topic| topic > after);
        (!divided.topics.is_empty()).then_some(divided)
    });
    for mut next in rest.into_iter().chain(subscriptions(subscriptions_from)) {
        let (fits, last) = space.take_divided(&mut next);
        if fits {
            done = Behind::Subscription(next.name.clone(), last.clone());
            page.subscriptions.push(next);
        }
        if !fits || last.is_some() {
            page.next_page_token = done.token();
            return page;
        }
    }
    page
}

/// Position in the listing of partition statuses: after this subscription of this group, by id.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct StatusPosition {
    pub(super) group: u64,
    pub(super) subscription: u64,
}

impl StatusPosition {
    pub(super) fn parse(token: &str) -> Result<Self, Error> {
        if token.is_empty() {
            return Ok(Self::default());
        }
        let numbers = bounded(token)?
            .split_once(' ')
            .and_then(|(g, s)| Some((g.parse().ok()?, s.parse().ok()?)));
        let (group, subscription) = numbers.ok_or_else(|| wrong(token))?;
        Ok(Self { group, subscription })
    }

    pub(super) fn token(self) -> String {
        format!("{} {}", self.group, self.subscription)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use weir_rpc::response::wire_bytes;

    /// Thousands of topics, thousands of subscriptions of one topic, and two of all topics.
    fn metadata() -> (BTreeMap<String, v1::Topic>, BTreeMap<String, v1::Subscription>) {
        let topic_name = |id: u64| format!("default/{id:0>200}");
        let partition =
            |group| v1::Partition { group, replicas: vec![1, 2, 3], ..Default::default() };
        let topic = |id| {
            let (name, partitions) =
                (topic_name(id), (id * 10..id * 10 + 10).map(partition).collect());
            (name.clone(), v1::Topic { id, name, partitions, ..Default::default() })
        };
        let subscription = |id| {
            let name = format!("default/s{id:0>100}");
            let read = if id == 700 || id == 701 { 0..20_000 } else { id..id + 1 };
            let topics = read.map(topic_name).collect();
            let spec =
                Some(v1::SubscriptionSpec { filter: "x".repeat(2_000), ..Default::default() });
            (name.clone(), v1::Subscription { id, name, spec, topics, ..Default::default() })
        };
        ((0..20_000).map(topic).collect(), (1..=3_000).map(subscription).collect())
    }

    fn list<T: Clone>(all: &BTreeMap<String, T>, from: Bound<String>) -> impl Iterator<Item = T> {
        all.range((from, Unbounded)).map(|(_, element)| element.clone())
    }

    #[test]
    fn pages_are_bounded_and_together_they_hold_everything_once() {
        let (topics, subscriptions) = metadata();
        let sizes = RefCell::new(Vec::new());
        let call = async |request: v1::GetMetadataRequest| {
            let head = v1::GetMetadataResponse { version: 7, ..Default::default() };
            let behind = Behind::parse(&request.page_token).unwrap();
            let page =
                fill(head, behind, |from| list(&topics, from), |from| list(&subscriptions, from));
            sizes.borrow_mut().push(wire_bytes(&page));
            Ok(page)
        };
        let whole = weir_proto::pages::metadata(Default::default(), call);
        let whole = futures::executor::block_on(whole).unwrap();
        let sizes = sizes.into_inner();
        assert!(sizes.iter().all(|bytes| *bytes <= ANSWER_BYTES_MAX), "{sizes:?}");
        let few = wire_bytes(&whole) / (ANSWER_BYTES_MAX / 2);
        assert!((5..=few).contains(&sizes.len()), "pages are full: {} of them", sizes.len());
        assert!(whole.topics.iter().map(|t| &t.name).eq(topics.keys()));
        assert!(whole.subscriptions.iter().map(|s| &s.name).eq(subscriptions.keys()));
        for s in &whole.subscriptions {
            assert_eq!(s, &subscriptions[&s.name], "none of its topics is missing or there twice");
        }
        assert_eq!((whole.version, whole.next_page_token.as_str()), (7, ""));
    }

    #[test]
    fn page_tokens_survive_encoding_and_invalid_ones_are_refused() {
        for behind in [
            Behind::Nothing,
            Behind::Topic("a/b".into()),
            Behind::Subscription("a/b".into(), None),
            Behind::Subscription("a/b b".into(), Some("a/c c".into())),
        ] {
            assert_eq!(Behind::parse(&behind.token()).unwrap(), behind);
        }
        let position = StatusPosition { group: 7, subscription: u64::MAX };
        assert_eq!(StatusPosition::parse(&position.token()).unwrap(), position);
        for bad in [
            "x",
            "topic",
            "topic a b",
            "subscription",
            "subscription a b c",
            "-1 2",
            "1",
            "1 2 3",
            " ",
        ] {
            assert_eq!(Behind::parse(bad).unwrap_err().kind, ErrorKind::InvalidPageToken, "{bad}");
            assert_eq!(
                StatusPosition::parse(bad).unwrap_err().kind,
                ErrorKind::InvalidPageToken,
                "{bad}"
            );
        }
    }

    #[test]
    fn the_longest_token_is_taken_and_a_longer_one_refused() {
        let full = |letter: &str| format!("{0}/{0}", letter.repeat(weir_proto::names::BYTES_MAX));
        let longest = Behind::Subscription(full("s"), Some(full("t")));
        assert_eq!(Behind::parse(&longest.token()).unwrap(), longest);
        let long = "x".repeat(3 << 20);
        for bad in [format!("topic {long}"), format!("subscription {long}"), " ".repeat(3 << 20)] {
            let refused = Behind::parse(&bad).unwrap_err();
            assert_eq!(refused.kind, ErrorKind::InvalidPageToken);
            assert!(refused.message.contains("1200 bytes at most"), "{}", refused.message);
        }
        let zeros = "0".repeat(3 << 20);
        let refused = StatusPosition::parse(&format!("{zeros}7 1")).unwrap_err();
        assert_eq!(refused.kind, ErrorKind::InvalidPageToken);
    }
}
