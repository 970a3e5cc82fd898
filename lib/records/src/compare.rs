//! The comparison of a batch with a stored one that it may repeat.
//!
//! A client may encode its records again for each attempt: Sarama and KafkaJS date them again, and
//! older versions of Sarama run the producer's interceptors again. What only describes an attempt
//! may therefore differ. Everything else must not, or new records could be acknowledged and lost.

use crate::decompression_bytes_max;
use crate::open::open;
use crate::walk::{Fields, Walker};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Most bytes by which another timestamp lengthens a record, with the field of its length.
const TIMESTAMP_BYTES_MAX: usize = 10;
/// Bytes by which another trace context may shorten even the smallest record. W3C's `tracestate`
/// is that long.
const TRACE_CONTEXT_BYTES: usize = 512;
/// Limit of that allowance in one batch.
const TRACE_CONTEXTS_BYTES_MAX: usize = 1 << 20;
/// Header with the data that an application passes along with a trace. An interceptor may write it
/// again, with its members in another order.
const BAGGAGE: &[u8] = b"baggage";
/// Prefixes of headers that have one member of baggage each, in OpenTracing and Jaeger.
const BAGGAGE_PREFIXES: [&[u8]; 2] = [b"ot-baggage-", b"uberctx-"];
/// Prefix of the members of baggage that belong to Sentry's trace context.
const SENTRY_MEMBERS: &[u8] = b"sentry-";
/// Most different members of baggage that may change their order.
const BAGGAGE_MEMBERS_MAX: usize = 180;
/// Most headers that a record may gain under [`HeaderRule::Copies`].
const COPIES_MAX: usize = 100;

/// Headers of a trace context, which a tracing interceptor replaces with that of a new span. They
/// are those of W3C, Zipkin, Jaeger, OpenTracing, Datadog, SkyWalking, X-Ray, Google Cloud,
/// Elastic, New Relic, Sentry, OpenCensus and Instana. A name that ends with `-` or `_` is a prefix.
const TRACE_HEADERS: [&str; 18] = [
    "traceparent",
    "tracestate",
    "b3",
    "x-b3-",
    "uber-trace-id",
    "ot-tracer-",
    "x-datadog-",
    "dd-pathway-",
    "sw8",
    "sw8-x",
    "x-amzn-trace-id",
    "x-cloud-trace-context",
    "elasticapmtraceparent",
    "elastic-apm-traceparent",
    "newrelic",
    "sentry-trace",
    "grpc-trace-bin",
    "x_instana_",
];

/// The headers that a repeated record may gain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderRule {
    /// Only copies of its own, at its end. The repetition then adds no information.
    Copies,
    /// Any headers.
    Any,
}

/// Returns true if `sent` has the keys, values and headers of `stored` in the same order. It may
/// have other timestamps and trace contexts. Returns false if a batch cannot be opened. Its memory
/// is [`decompression_bytes_max`] of both, and short lists of headers.
pub fn is_repetition(sent: &Bytes, stored: &Bytes, headers: HeaderRule) -> bool {
    let Ok((sent, count)) = open(sent, decompression_bytes_max(sent)) else { return false };

    // A small batch must not cause the decompression of a large one. The factor and the allowance
    // leave room for a longer trace context.
    let allowance = (count * TRACE_CONTEXT_BYTES).min(TRACE_CONTEXTS_BYTES_MAX);
    let matching_bytes_max = 2 * sent.len() + count * TIMESTAMP_BYTES_MAX + allowance;
    let bytes_max = decompression_bytes_max(stored).min(matching_bytes_max);
    let Ok((stored, stored_count)) = open(stored, bytes_max) else { return false };

    let pairs = records(&sent).zip(records(&stored)).take(count);
    let repeated = pairs.take_while(|(sent, stored)| sent.repeats(stored, headers));
    count == stored_count && repeated.count() == count
}

/// A record, with the decompressed records of its batch.
struct EncodedRecord<'a> {
    records: &'a [u8],
    fields: Fields,
}

/// Returns the records up to the first malformed one.
fn records(records: &[u8]) -> impl Iterator<Item = EncodedRecord<'_>> {
    let mut walker = Walker::<false>::new(records, u64::MAX);
    std::iter::from_fn(move || walker.record(|_, _| Some(())))
        .map(move |fields| EncodedRecord { records, fields })
}

impl EncodedRecord<'_> {
    fn repeats(&self, stored: &Self, headers: HeaderRule) -> bool {
        self.fields.offset_delta == stored.fields.offset_delta
            && self.bytes(&self.fields.key) == stored.bytes(&stored.fields.key)
            && self.bytes(&self.fields.value) == stored.bytes(&stored.fields.value)
            && self.repeats_baggage(stored)
            && match headers {
                HeaderRule::Copies => self.gains_only_copies(stored),
                HeaderRule::Any => self.keeps_headers(stored),
            }
    }

    /// Readers take the last header of a name, so that one must not change.
    fn gains_only_copies(&self, stored: &Self) -> bool {
        let mut sent = self.compared_headers();
        let has_stored = stored.compared_headers().all(|kept| sent.next() == Some(kept));
        let gained = Vec::from_iter(sent.take(COPIES_MAX + 1));
        if !has_stored || gained.len() > COPIES_MAX {
            return false;
        }

        let (mut last_gained, mut last_stored) = (BTreeMap::new(), BTreeMap::new());
        last_gained.extend(gained.iter().copied());
        let mut new = BTreeSet::from_iter(gained);
        for (name, value) in stored.headers().filter(|(name, _)| last_gained.contains_key(name)) {
            new.remove(&(name, value));
            last_stored.insert(name, value);
        }

        new.is_empty() && last_gained == last_stored
    }

    fn keeps_headers(&self, stored: &Self) -> bool {
        let mut sent = self.compared_headers();
        stored.compared_headers().all(|kept| sent.any(|header| header == kept))
    }

    fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.fields.headers(self.records)
    }

    fn compared_headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.headers().filter(|(name, _)| !is_trace_header(name) && !is_baggage(name))
    }

    /// The first members may have another order, and may be repeated.
    fn repeats_baggage(&self, stored: &Self) -> bool {
        let (mut sent, mut stored) = (self.baggage(), stored.baggage());
        first_members(&mut sent) == first_members(&mut stored) && sent.eq(stored)
    }

    /// Returns the members of all headers with baggage.
    fn baggage(&self) -> impl Iterator<Item = Member<'_>> {
        let headers = self.headers().filter(|(name, _)| is_baggage(name));
        let members = headers.flat_map(|(name, value)| {
            let is_separator = move |byte: &u8| name == BAGGAGE && *byte == b',';
            let members = value.into_iter().flat_map(move |value| value.split(is_separator));
            members.map(move |member| (name, member.trim_ascii()))
        });
        members.filter(|(name, member)| *name != BAGGAGE || !member.starts_with(SENTRY_MEMBERS))
    }

    fn bytes(&self, field: &Option<Range<usize>>) -> Option<&[u8]> {
        field.clone().map(|range| &self.records[range])
    }
}

/// A member of baggage, after the name of its header.
type Member<'a> = (&'a [u8], &'a [u8]);

fn first_members<'a>(members: &mut impl Iterator<Item = Member<'a>>) -> BTreeSet<Member<'a>> {
    let mut first = BTreeSet::new();
    while first.len() <= BAGGAGE_MEMBERS_MAX
        && let Some(member) = members.next()
    {
        first.insert(member);
    }
    first
}

fn is_baggage(name: &[u8]) -> bool {
    name == BAGGAGE || BAGGAGE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn is_trace_header(name: &[u8]) -> bool {
    TRACE_HEADERS.iter().any(|known| {
        let is_prefix = known.ends_with(['-', '_']);
        let compared = if is_prefix { name.get(..known.len()) } else { Some(name) };
        compared.is_some_and(|name| name.eq_ignore_ascii_case(known.as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use super::HeaderRule::{Any, Copies};
    use super::*;
    use crate::Compression::{self, Gzip, Lz4, Snappy, Zstd};
    use crate::{Record, encode, of_encoded};

    fn dated(timestamp_ms: i64) -> Record {
        let headers = vec![("h".to_owned(), Some("1".into()))];
        Record { key: Some("k".into()), value: Some("v".into()), headers, timestamp_ms }
    }

    #[test]
    fn timestamps_may_differ_but_no_key_value_or_header() {
        for codec in [Compression::None, Gzip, Snappy, Lz4, Zstd] {
            let first = encode(&[dated(5), dated(6)], codec, None).unwrap();
            let is_same = |records: &[Record]| {
                let other = encode(records, codec, None).unwrap();
                [(&first, &other), (&other, &first)].map(|(a, b)| is_repetition(a, b, Any))
            };

            assert_eq!(is_same(&[dated(1 << 40), dated(9)]), [true; 2], "{codec:?}");
            assert_eq!(is_same(&[dated(5)]), [false; 2], "{codec:?}");
            for changed in [
                Record { key: None, ..dated(6) },
                Record { value: Some("w".into()), ..dated(6) },
                Record { headers: vec![("h".to_owned(), Some("2".into()))], ..dated(6) },
            ] {
                assert_eq!(is_same(&[dated(5), changed]), [false; 2], "{codec:?}");
            }
        }
    }

    /// Compares two batches whose first records have these headers.
    fn repeats_with_headers(sent: &[(&str, &str)], stored: &[(&str, &str)]) -> bool {
        repeats_by(Any, sent, stored)
    }

    fn repeats_by(rule: HeaderRule, sent: &[(&str, &str)], stored: &[(&str, &str)]) -> bool {
        let verdicts = [Compression::None, Gzip, Snappy, Lz4, Zstd].map(|codec| {
            let [sent, stored] = [sent, stored].map(|headers| {
                let headers = headers.iter().map(|(name, value)| {
                    ((*name).to_owned(), Some(Bytes::copy_from_slice(value.as_bytes())))
                });
                let first = Record { headers: headers.collect(), ..dated(5) };
                encode(&[first, dated(6)], codec, None).unwrap()
            });
            is_repetition(&sent, &stored, rule)
        });

        assert_eq!(verdicts, [verdicts[0]; 5], "the codec does not matter");
        verdicts[0]
    }

    #[test]
    fn a_repetition_may_gain_headers() {
        let (app, id) = (("app", "billing"), ("id", "7"));
        let long = "x".repeat(10_000);

        assert!(repeats_with_headers(&[id, app, app], &[id, app]));
        assert!(repeats_with_headers(&[app, app, id], &[app, id]));
        assert!(repeats_with_headers(&[id, ("id", &long)], &[id]));
        assert!(repeats_with_headers(&[app, id], &[id]));
        assert!(repeats_with_headers(&[app], &[]));
    }

    #[test]
    fn the_strict_rule_allows_only_copies_that_keep_the_last_header_of_a_name() {
        let (id, paid, cancelled) = (("id", "7"), ("status", "paid"), ("status", "cancelled"));

        assert!(repeats_by(Copies, &[id, paid], &[id, paid]));
        assert!(repeats_by(Copies, &[id, paid, id, paid, id, paid], &[id, paid]));
        assert!(repeats_by(Copies, &[id, ("traceparent", "2")], &[("traceparent", "1"), id]));
        assert!(repeats_by(Copies, &[paid, cancelled, paid, cancelled], &[paid, cancelled]));
        assert!(repeats_by(Copies, &[id; COPIES_MAX + 1], &[id]));

        assert!(!repeats_by(Copies, &[id, cancelled], &[id]));
        assert!(!repeats_by(Copies, &[paid, cancelled], &[paid]));
        assert!(!repeats_by(Copies, &[paid, cancelled, paid], &[paid, cancelled]));
        assert!(!repeats_by(Copies, &[paid, cancelled, paid], &[paid]));
        assert!(!repeats_by(Copies, &[id], &[id, paid]));
        assert!(!repeats_by(Copies, &[("baggage", "a=2")], &[("baggage", "a=1")]));
        assert!(!repeats_by(Copies, &[&[id; COPIES_MAX + 1][..], &[paid]].concat(), &[id]));
    }

    #[test]
    fn baggage_may_move_and_change_its_order_but_not_its_members() {
        let (id, stored) = (("id", "7"), ("baggage", "tenant=a,user=1"));

        assert!(repeats_with_headers(&[id, ("baggage", "user=1,tenant=a")], &[stored, id]));
        assert!(repeats_with_headers(&[stored, stored], &[stored]));
        assert!(repeats_with_headers(&[("baggage", "user=1, tenant=a")], &[stored]));
        assert!(!repeats_with_headers(&[("baggage", "tenant=b,user=1")], &[stored]));
        assert!(!repeats_with_headers(
            &[("baggage", "x=1"), stored],
            &[("baggage", "x=2"), stored]
        ));
        assert!(!repeats_with_headers(&[id], &[stored, id]));
        assert!(!repeats_with_headers(&[stored, id], &[id]));
    }

    #[test]
    fn baggage_may_have_a_header_for_each_member_or_hold_a_trace_context() {
        let (tenant, user) = (("uberctx-tenant", "a"), ("ot-baggage-user", "1"));
        assert!(repeats_with_headers(&[user, tenant], &[tenant, user]));
        assert!(!repeats_with_headers(&[("uberctx-tenant", "b"), user], &[tenant, user]));

        let stored = [("baggage", "sentry-trace_id=1,user=1")];
        assert!(repeats_with_headers(&[("baggage", "sentry-trace_id=2,user=1")], &stored));
        assert!(!repeats_with_headers(&[("baggage", "sentry-trace_id=1,user=2")], &stored));
    }

    #[test]
    fn the_largest_baggage_may_be_appended_again() {
        let members = Vec::from_iter((0..BAGGAGE_MEMBERS_MAX).map(|at| format!("k{at}=v")));
        let header = ("baggage", &members.join(",")[..]);

        assert!(repeats_with_headers(&[header; 3], &[header]));
    }

    #[test]
    fn a_trace_context_may_be_most_of_a_record() {
        let state = "x".repeat(TRACE_CONTEXT_BYTES);

        assert!(repeats_with_headers(&[], &[("tracestate", &state)]));
        assert!(repeats_with_headers(&[("tracestate", &state)], &[]));
    }

    #[test]
    fn a_repetition_may_have_another_trace_context() {
        let id = ("id", "7");

        for name in ["traceparent", "X-B3-SpanId", "x-datadog-parent-id", "X_INSTANA_S"] {
            let stored = [(name, "18446744073709551615"), id];
            assert!(repeats_with_headers(&[id, (name, "1")], &stored), "{name}");
            assert!(!repeats_with_headers(&[("id", "8"), (name, "1")], &stored), "{name}");
        }
    }

    #[test]
    fn records_that_differ_in_a_stored_header_are_no_repetition() {
        let (app, id) = (("app", "billing"), ("id", "7"));

        assert!(!repeats_with_headers(&[app, ("id", "8")], &[app, id]));
        assert!(!repeats_with_headers(&[app], &[app, id]));
        assert!(!repeats_with_headers(&[id], &[id, id]));
        assert!(!repeats_with_headers(&[id, app], &[app, id]));
        assert!(!repeats_with_headers(&[("b3-id", "8")], &[("b3-id", "7")]));
    }

    #[test]
    fn timestamps_may_be_most_of_a_batch() {
        for codec in [Compression::None, Gzip, Snappy, Lz4, Zstd] {
            let [at_once, spread] = [0_i64, 1 << 50].map(|step| {
                let record = |at| Record { timestamp_ms: at * step, ..Default::default() };
                encode(&Vec::from_iter((0..5_000).map(record)), codec, None).unwrap()
            });

            assert!(is_repetition(&at_once, &spread, Copies), "{codec:?}");
            assert!(is_repetition(&spread, &at_once, Copies), "{codec:?}");
        }
    }

    #[test]
    fn a_malformed_batch_is_the_same_as_none() {
        for codec in [Compression::None, Gzip] {
            let batch = of_encoded(&[0; 7], codec, 1).unwrap();
            assert!(!is_repetition(&batch, &batch, Any), "{codec:?}");
        }
    }
}
