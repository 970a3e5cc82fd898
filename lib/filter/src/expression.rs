//! Subscription filters: CEL expressions over the key, headers, time, size and JSON value of a
//! message. An expression and its patterns are compiled once. Its largest possible cost is known
//! before evaluation and is bounded.

mod arithmetic;
mod cost;
mod fields;
mod json;
mod types;

use crate::error::Error;
use cel::{Context, Env, IdedExpr, Value};
use cost::{Linear, MATCH};
use fields::{Fields, VALUE};
use json::ReadError;
use regex::Regex;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use weir_records::Record;

/// Longest expression, in bytes. Expressions have no loops, so the length bounds the cost.
pub const FILTER_BYTES_MAX: usize = 2_048;
/// Limit of nested brackets, including those in strings. Every version applies the same limits, so
/// that all brokers of a cluster compile what one of them has accepted.
const DEPTH_MAX: usize = 32;
/// Stack on which an expression is compiled, in bytes. The parser is recursive, and only the length
/// of a filter bounds the depth of its tree. Pages that are not used take no memory.
const COMPILING_STACK_BYTES: usize = 128 << 20;
/// Stack that the evaluation needs for one level of an expression without optimization, in bytes.
const LEVEL_STACK_BYTES: usize = 64 << 10;
/// Highest cost of evaluating one message, in steps of about 1 ns (at most 1.3 ns, measured by
/// `make bench WHAT=paths ONLY=filters`). A message that could cost more is delivered without
/// evaluation.
pub const WORK_MAX: u64 = 100_000_000;
/// Messages that cost less are evaluated beside other tasks, the others on a separate thread.
const WORK_INLINE_MAX: u64 = 20_000;
/// Steps to copy a header for an expression, without its text. It is copied into several maps.
const HEADER_WORK: u64 = 600;
/// Steps to copy a byte of text for an expression.
const BYTE_WORK: u64 = 2;
/// Times that CEL has, in ms since the epoch: the years 1 to 9999. Calculations with other times
/// panic in the crate `cel`.
const TIMES_MS: RangeInclusive<i64> = -62_135_596_800_000..=253_402_300_799_999;

/// A compiled filter.
pub struct Filter {
    expression: IdedExpr,
    patterns: Arc<[Regex]>,
    work: Linear,
    env: Arc<Env>,
    /// whether the expression uses the key and the headers
    key: bool,
    headers: bool,
    /// what the expression reads of the value, if anything
    fields: Option<Fields>,
    /// stack that the evaluation may need, in bytes
    stack_bytes: usize,
    mistake: Option<String>,
}

/// Result of filtering a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The message matches.
    Wanted,
    /// The message does not match.
    Unwanted,
    /// The expression cannot be evaluated, for example because a header is missing. The message is
    /// not delivered.
    Failed,
    /// Evaluation could cost too much; the message is delivered, since it may match.
    TooCostly,
}

impl Filter {
    /// Compiles an expression; returns `None` if it is empty. The error names the column or the
    /// unsupported construct.
    pub fn compile(text: &str) -> Result<Option<Self>, Error> {
        if text.trim().is_empty() {
            return Ok(None);
        }
        if text.len() > FILTER_BYTES_MAX {
            return Err(Error::new(format!("the filter is longer than {FILTER_BYTES_MAX} bytes")));
        }
        let mut depth: usize = 0;
        for (column, c) in text.chars().enumerate() {
            match c {
                '(' | '[' | '{' => depth += 1,
                ')' | ']' | '}' => depth = depth.saturating_sub(1),
                _ => {}
            }
            if depth > DEPTH_MAX {
                let message =
                    format!("filter, column {}: more than {DEPTH_MAX} nested brackets", column + 1);
                return Err(Error::new(message));
            }
        }
        stacker::grow(COMPILING_STACK_BYTES, || Self::parse(text)).map(Some)
    }

    fn parse(text: &str) -> Result<Self, Error> {
        let wrong =
            |column: isize, what: &str| Error::new(format!("filter, column {column}: {what}"));
        let env = Env::stdlib().with_optional_support(false);
        let program = env.compile(text).map_err(|errors| match errors.errors.first() {
            Some(first) if first.msg.contains("at: '=") => wrong(first.pos.1, "use == to compare"),
            Some(first) if first.msg.contains("Recursion limit") => {
                wrong(first.pos.1, "more than 95 nested subexpressions")
            }
            Some(first) => wrong(first.pos.1, &first.msg),
            None => wrong(1, "is not an expression"),
        })?;
        let mut expression = program.expression().clone();
        let checked = cost::check(&mut expression)?;
        const KNOWN: [&str; 5] = ["key", "headers", "timestamp", "size", VALUE];
        let asked = program.references();
        if let Some(unknown) = asked.variables().into_iter().find(|v| !KNOWN.contains(v)) {
            let column = text.find(unknown).map_or(1, |at| text[..at].chars().count() + 1);
            let message =
                format!("unknown variable `{unknown}`; available are {}", KNOWN.join(", "));
            return Err(wrong(column as isize, &message));
        }
        let key = asked.has_variable("key");
        let headers = asked.has_variable("headers");
        let patterns = checked.patterns.into();
        let env = Arc::new(env);
        let context = Context::with_env(env.clone());
        // constants are evaluated, which can panic as in `Evaluator::verdict`
        let typed = catch_unwind(AssertUnwindSafe(|| types::check(program.expression(), &context)));
        let mistake = typed.ok().and_then(Result::err).map(|mistake| {
            let offset = program.source_info().offset_for(mistake.id).map_or(0, |(start, _)| start);
            let before = text.char_indices().take_while(|(at, _)| *at < offset as usize).count();
            wrong(before as isize + 1, &mistake.message).message
        });
        let fields = Fields::prepare(&mut expression);
        let value_stack_bytes = if fields.is_some() { json::STACK_BYTES } else { 0 };
        let stack_bytes = (checked.depth + 2) * LEVEL_STACK_BYTES + value_stack_bytes;
        Ok(Self {
            expression,
            patterns,
            work: checked.work,
            env,
            key,
            headers,
            fields,
            stack_bytes,
            mistake,
        })
    }

    /// Describes a part of the expression that fails, or has the same result, for every message,
    /// such as `headers.amount > 100`. Such a filter is evaluated like any other.
    pub fn mistake(&self) -> Option<&str> {
        self.mistake.as_deref()
    }

    /// Returns true if the expression uses `key`.
    pub fn reads_key(&self) -> bool {
        self.key
    }

    /// Returns true if the expression uses `value`, which brokers before version 0.3.0 lack.
    pub fn reads_value(&self) -> bool {
        self.fields.is_some()
    }

    /// The value of a message, if the expression reads it.
    fn json<'a>(&self, record: &'a Record) -> Option<&'a [u8]> {
        self.reads_value().then(|| record.value.as_deref().unwrap_or(b"null"))
    }

    /// Bytes of text that the expression can see in the key and the headers.
    fn text_bytes(&self, record: &Record) -> usize {
        let key = record.key.as_ref().filter(|_| self.key).map_or(0, |key| key.len());
        let headers = if self.headers { &record.headers[..] } else { &[] };
        key + headers
            .iter()
            .map(|(name, value)| name.len() + value.as_ref().map_or(0, |v| v.len()) + 64)
            .sum::<usize>()
    }

    /// Cost of copying the headers, without their text.
    fn header_work(&self, record: &Record) -> u64 {
        if self.headers { HEADER_WORK * record.headers.len() as u64 } else { 0 }
    }

    /// Highest cost of evaluating a message, in steps of about 1 ns. It includes copying the key
    /// and all headers, even if the expression uses only one of them, and all of the value.
    pub fn work(&self, record: &Record) -> u64 {
        let field_bytes = self.json(record).map_or(0, json::bytes_max) as u64;
        self.base_work(record).saturating_add(field_bytes.saturating_mul(self.byte_work()))
    }

    /// Cost of each byte in the fields that are read from the value.
    fn byte_work(&self) -> u64 {
        self.work.per_byte().saturating_add(BYTE_WORK)
    }

    /// Cost of finding the fields in the value.
    fn scan_work(&self, record: &Record) -> u64 {
        self.json(record).map_or(0, |json| json::SCAN_WORK * json.len() as u64)
    }

    /// Highest cost without that of the value's fields, whose size is only known after the scan.
    fn base_work(&self, record: &Record) -> u64 {
        let text_bytes = self.text_bytes(record);
        let copying = self.header_work(record) + BYTE_WORK * text_bytes as u64;
        self.work.of(text_bytes).saturating_add(copying + self.scan_work(record))
    }

    /// Returns true if a message should be evaluated on a separate thread.
    pub fn is_costly(&self, record: &Record) -> bool {
        // very many headers and a long value are not measured on the calling thread
        self.header_work(record) + self.scan_work(record) > WORK_INLINE_MAX
            || self.work(record) > WORK_INLINE_MAX
    }

    /// Creates an evaluator for several messages.
    pub fn evaluator(&self) -> Evaluator<'_> {
        let mut context = Context::with_env(self.env.clone());
        let patterns = self.patterns.clone();
        let is_match = move |text: Arc<String>, at: i64| -> bool {
            usize::try_from(at)
                .ok()
                .and_then(|at| patterns.get(at))
                .is_some_and(|pattern| pattern.is_match(&text))
        };
        // the only possible error is a name that is in use, and this one cannot be
        let _ = context.add_function(MATCH, is_match);
        if self.reads_value() {
            arithmetic::declare(&mut context);
        }
        Evaluator { filter: self, context }
    }

    /// Evaluates one message; see [`Evaluator::verdict`].
    pub fn verdict(&self, record: &Record) -> Verdict {
        self.evaluator().verdict(record)
    }

    /// Evaluates the expression in a context that has all variables except `value`.
    fn evaluate(&self, context: &Context<'_, '_>, record: &Record, work_left: u64) -> Verdict {
        let Some((fields, json)) = self.fields.as_ref().zip(self.json(record)) else {
            return self.resolve(context);
        };

        let mut scope = context.new_inner_scope();
        match json::read(json, fields, (work_left / self.byte_work()) as usize) {
            Ok(value) => scope.add_variable_from_value(VALUE, value),
            Err(ReadError::OverBudget) => return Verdict::TooCostly,
            // `value` stays undefined, and another operand of `||` may still be true
            Err(ReadError::NotJson) => {}
        }
        self.resolve(&scope)
    }

    fn resolve(&self, context: &Context<'_, '_>) -> Verdict {
        match Value::resolve(&self.expression, context) {
            Ok(Value::Bool(true)) => Verdict::Wanted,
            Ok(Value::Bool(false)) => Verdict::Unwanted,
            _ => Verdict::Failed,
        }
    }
}

/// Evaluates messages with one filter; see [`Filter::evaluator`].
pub struct Evaluator<'a> {
    filter: &'a Filter,
    context: Context<'static, 'static>,
}

impl Evaluator<'_> {
    /// Evaluates a message.
    pub fn verdict(&mut self, record: &Record) -> Verdict {
        self.verdict_with_size(record, record.value.as_ref().map_or(0, |value| value.len()))
    }

    /// Evaluates a message whose value was decoded to JSON from `size` bytes.
    pub fn verdict_with_size(&mut self, record: &Record, size: usize) -> Verdict {
        let Some(work_left) = WORK_MAX.checked_sub(self.filter.base_work(record)) else {
            return Verdict::TooCostly;
        };
        let context = &mut self.context;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let of_text = |bytes: &[u8]| Value::from(text(bytes));
        if self.filter.key {
            context.add_variable_from_value(
                "key",
                record.key.as_deref().map(text).unwrap_or_default(),
            );
        }
        if self.filter.headers {
            let value =
                |value: &Option<bytes::Bytes>| value.as_deref().map_or(Value::Null, of_text);
            let headers: HashMap<String, Value> =
                record.headers.iter().map(|(name, v)| (name.clone(), value(v))).collect();
            context.add_variable_from_value("headers", headers);
        }
        let time_ms = record.timestamp_ms.clamp(*TIMES_MS.start(), *TIMES_MS.end());
        let at = chrono::DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
        context.add_variable_from_value("timestamp", Value::Timestamp(at.fixed_offset()));
        context.add_variable_from_value("size", size as i64);
        // A panic counts as an expression that cannot be evaluated. Otherwise a single message
        // would end every dispatcher that reaches it.
        let resolve = AssertUnwindSafe(|| self.filter.evaluate(context, record, work_left));
        let evaluate = || catch_unwind(resolve).unwrap_or(Verdict::Failed);
        // only an expression that is too deep for the stack of this thread gets one of its own
        stacker::maybe_grow(self.filter.stack_bytes, self.filter.stack_bytes, evaluate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn record() -> Record {
        Record {
            key: Some("alice".into()),
            value: Some("hello".into()),
            headers: vec![
                ("kind".into(), Some("login".into())),
                ("region".into(), Some("eu-west".into())),
                ("kind".into(), Some("signup".into())),
                ("empty".into(), None),
            ],
            timestamp_ms: 1_700_000_000_000,
        }
    }

    #[test]
    fn expressions_see_key_headers_time_and_size() {
        let cases = [
            ("key == 'alice'", true),
            ("key.startsWith('b')", false),
            ("headers.kind == 'signup' && size < 10", true),
            ("headers['region'].matches('^eu-')", true),
            ("'kind' in headers", true),
            ("'empty' in headers && headers.empty == null", true),
            ("headers.empty == ''", false),
            ("has(headers.missing) || size == 5", true),
            ("timestamp > timestamp('2023-01-01T00:00:00Z')", true),
            ("timestamp > timestamp('2024-01-01T00:00:00Z')", false),
            ("headers.kind in ['login', 'signup']", true),
        ];
        for (text, wanted) in cases {
            let filter =
                Filter::compile(text).unwrap_or_else(|f| panic!("{text}: {}", f.message)).unwrap();
            let verdict = if wanted { Verdict::Wanted } else { Verdict::Unwanted };
            assert_eq!(filter.verdict(&record()), verdict, "{text}");
        }
        for text in ["headers.missing == 'x'", "int(headers.kind) > 1", "size"] {
            let filter = Filter::compile(text).unwrap().unwrap();
            assert_eq!(filter.verdict(&record()), Verdict::Failed, "{text}");
        }
        assert!(Filter::compile(" ").unwrap().is_none());
    }

    /// Calculations with the last of these times once panicked, which stopped the subscription.
    #[test]
    fn a_message_of_any_time_is_compared_and_calculated_with() {
        use chrono::{DateTime, Utc};
        let (first, last) = (DateTime::<Utc>::MIN_UTC, DateTime::<Utc>::MAX_UTC);
        let (first, last) = (first.timestamp_millis(), last.timestamp_millis());
        for timestamp_ms in [i64::MIN, first, -1, 1_700_000_000_000, last, i64::MAX] {
            let record = Record { timestamp_ms, ..Default::default() };
            let is_wanted = |text: &str| {
                Filter::compile(text).unwrap().unwrap().verdict(&record) == Verdict::Wanted
            };
            let is_after_1970 = is_wanted("timestamp > timestamp(0)");
            assert_eq!(is_after_1970, timestamp_ms > 0, "{timestamp_ms}");
            let (near, far) = ("duration('1h')", "duration('2562047h')");
            for text in [
                format!("timestamp + {near} > timestamp || timestamp - {near} < timestamp"),
                format!("timestamp + {far} > timestamp || timestamp - {far} < timestamp"),
            ] {
                assert!(is_wanted(&text), "{text} at {timestamp_ms}");
            }
        }
    }

    #[test]
    fn a_message_whose_evaluation_panics_does_not_match() {
        let filter = Filter::compile("key.matches('a')").unwrap().unwrap();
        let mut evaluator = filter.evaluator();
        assert_eq!(evaluator.verdict(&record()), Verdict::Wanted);
        let panics = |_: Arc<String>, _: i64| -> bool { panic!("this test expects it") };
        evaluator.context.add_function(MATCH, panics).unwrap();
        assert_eq!(evaluator.verdict(&record()), Verdict::Failed);
    }

    /// All headers are copied, even if the expression uses one of them.
    #[test]
    fn a_message_with_many_headers_is_costly_if_the_filter_uses_headers() {
        let with_headers = |count| Record {
            headers: vec![("name".into(), Some("value".into())); count],
            ..Default::default()
        };
        let of_headers = Filter::compile("has(headers.kind)").unwrap().unwrap();
        assert!(!of_headers.is_costly(&with_headers(10)));
        assert!(of_headers.is_costly(&with_headers(1_000)));
        assert_eq!(of_headers.verdict(&with_headers(500_000)), Verdict::TooCostly);
        let of_key = Filter::compile("key == 'a'").unwrap().unwrap();
        assert!(!of_key.is_costly(&with_headers(1_000)));
    }

    #[test]
    fn invalid_expressions_are_refused_with_their_column() {
        let refused = |text: &str| {
            Filter::compile(text).err().unwrap_or_else(|| panic!("{text} was accepted")).message
        };
        assert_eq!(
            refused("key == 'a' && nope == 1"),
            "filter, column 15: unknown variable `nope`; \
             available are key, headers, timestamp, size, value"
        );
        assert_eq!(refused("headers.region = 'eu'"), "filter, column 16: use == to compare");
        let said = refused("key == ");
        assert!(said.starts_with("filter, column "), "{said}");
        for nested in [
            "[0, 0].all(a, [0, 0].all(b, true))",
            "size > 0 && {'a': [1].map(x, x)} != {}",
            "headers.exists(h, true)",
        ] {
            assert!(refused(nested).contains("not supported"), "{nested}");
        }
        assert!(refused(&("true ? true : ".repeat(96) + "true")).contains("95 nested"));
        assert!(refused(&"(".repeat(2_000)).contains("brackets"));
        assert!(refused(&format!("key == '{}'", "x".repeat(3_000))).contains("longer"));
    }

    /// Each of these patterns was once compiled again for every message, on shared threads.
    #[test]
    fn a_pattern_is_a_literal_compiled_once_and_its_size_is_bounded() {
        let refused = |text: &str| {
            Filter::compile(text).err().unwrap_or_else(|| panic!("{text} was accepted")).message
        };
        let large = refused(r"key.matches('(\\w{100}){10}')");
        assert!(large.contains("KiB"), "{large}");
        for text in [
            "key.matches(key)",
            "key.matches(headers.pattern)",
            "matches('a', 'a' + key)",
            "key.matches('a' + 'b')",
        ] {
            assert!(refused(text).contains("literal"), "{text}");
        }
        assert!(refused("key.matches('(')").contains("is invalid"));
        assert!(refused("key.matches('a', 'b')").contains("a text and a pattern"));
        let many = vec!["key.matches('a')"; 17].join(" || ");
        assert!(refused(&many).contains("patterns"));
        for text in [
            r"key.matches('^al\\w+$')",
            "matches(key, 'lic')",
            "headers.kind.matches('^sign') && key.matches('e$')",
        ] {
            let filter =
                Filter::compile(text).unwrap_or_else(|f| panic!("{text}: {}", f.message)).unwrap();
            assert_eq!(filter.verdict(&record()), Verdict::Wanted, "{text}");
        }
    }

    #[test]
    fn only_functions_with_a_known_cost_are_accepted() {
        for text in [
            "type(key) == type(key)",
            "[1].sortBy(x, x)",
            "key.replace('a', 'b') == ''",
            "optional.of(key) == key",
            "max(1, size) > 0",
        ] {
            assert!(Filter::compile(text).is_err(), "{text} was accepted");
        }
        let deep = "-".repeat(1_500) + "1 == 1";
        let _ = Filter::compile(&deep); // accepted or refused, it must not end the process
        let chain = vec!["size"; 400].join("+") + " > 0";
        assert!(Filter::compile(&chain).err().unwrap().message.contains("nested operations"));
    }

    /// The bound that is known in advance holds for the real cost of the most expensive filters.
    #[test]
    fn texts_that_grow_cost_what_is_estimated_and_no_more_is_evaluated() {
        let twice = |text: &str, times: usize| {
            (0..times).fold(text.to_owned(), |text, _| format!("({text} + {text})"))
        };
        let grows = format!("{} == ''", twice("key", 7));
        let filter = Filter::compile(&grows).unwrap().unwrap();
        let with_key =
            |bytes: usize| Record { key: Some(vec![b'a'; bytes].into()), ..Default::default() };
        assert_eq!(filter.verdict(&with_key(1_000)), Verdict::Unwanted);
        assert!(
            filter.is_costly(&with_key(1_000))
                && !Filter::compile("key == 'a'").unwrap().unwrap().is_costly(&with_key(1_000))
        );
        assert_eq!(
            filter.verdict(&with_key(1 << 20)),
            Verdict::TooCostly,
            "it would copy more than 800 MiB"
        );
        let scans = Filter::compile(r"key.matches('^(a|aa|[ab]c?)*b$')").unwrap().unwrap();
        assert_eq!(scans.verdict(&with_key(64 << 10)), Verdict::Unwanted);
        assert!(scans.is_costly(&with_key(64 << 10)));
    }

    proptest! {
        #[test]
        fn no_text_makes_the_compiler_panic(
            text in "[a-z0-9 .()\\[\\]'\"&|!?:<>=+*/%{},\\\\-]{0,80}",
        ) {
            if let Ok(Some(filter)) = Filter::compile(&text) {
                filter.verdict(&record());
            }
        }
    }
}
