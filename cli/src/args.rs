//! Parsers for the values of arguments. Each error names the accepted values.

use bytes::Bytes;
use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStringExt as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use weir_client::consumer::From;
use weir_crds::{duration, quantity, time};
use weir_proto::limits::DELAY_MS_MAX;
use weir_proto::names;
pub(crate) use weir_proto::names::part;

/// Largest message that is read from a file or a line, in bytes: the largest batch that a topic can
/// accept.
pub(crate) const MESSAGE_BYTES_MAX: u64 = weir_proto::limits::BATCH_BYTES.max;
/// Smallest number that is a time in ms since the epoch. Smaller numbers are offsets.
const TIME_MS_MIN: u64 = 1_000_000_000_000;
/// Longest linger time of a benchmark.
const LINGER_MAX: Duration = Duration::from_secs(60);

/// Parses the name of a topic or a subscription, with or without its namespace.
pub(crate) fn name(text: &str) -> Result<String, String> {
    names::full_name(text).map(|_| text.to_owned())
}

/// Parses the name of a topic or a pattern of topics, with or without its namespace.
pub(crate) fn topics(text: &str) -> Result<String, String> {
    let (namespace, short) = text.split_once('/').unwrap_or((names::NAMESPACE_DEFAULT, text));
    if !weir_proto::is_pattern(short) {
        return name(text);
    }
    part(namespace)?;
    let rule = "in a pattern, * is one word and # any number of words between dots, as in orders.*";
    names::is_object_or_pattern(short).then(|| text.to_owned()).ok_or_else(|| rule.to_owned())
}

/// Parses the name of a resource, with or without its namespace.
pub(crate) fn resource(text: &str) -> Result<String, String> {
    names::full_dns_name(text).map(|_| text.to_owned())
}

/// Parses the name of a snapshot.
pub(crate) fn snapshot(text: &str) -> Result<String, String> {
    names::check_object(text).map(|()| text.to_owned())
}

/// Parses `namespace/name`.
pub(crate) fn qualified(text: &str) -> Result<(String, String), String> {
    let (namespace, name) = text.split_once('/').ok_or("use namespace/name")?;
    Ok((part(namespace)?, part(name)?))
}

/// Parses the full name of a principal.
pub(crate) fn principal(text: &str) -> Result<String, &'static str> {
    weir_security::Principal::parse(text)
        .map(|_| text.to_owned())
        .ok_or("use a full name such as system:serviceaccount:shop:checkout or user:shop/erp")
}

/// Parses the lifetime of a token.
pub(crate) fn token_lifetime(text: &str) -> Result<Duration, String> {
    match duration::millis(text)? {
        ms @ 2_000..=weir_security::jwt::LIFETIME_MS_MAX => Ok(Duration::from_millis(ms)),
        _ => Err("use a duration from 2s to 24h".to_owned()),
    }
}

/// Returns a parser for whole numbers within bounds.
pub(crate) fn number<T: TryFrom<u64>>(
    bounds: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static {
    move |text| {
        let within =
            text.parse().ok().filter(|n| bounds.contains(n)).and_then(|n| T::try_from(n).ok());
        within.ok_or_else(|| {
            format!("use a whole number from {} to {}", bounds.start(), bounds.end())
        })
    }
}

/// Parses an offset.
pub(crate) fn whole(text: &str) -> Result<u64, String> {
    number(0..=u64::MAX)(text)
}

/// Parses the number of a partition.
pub(crate) fn partition(text: &str) -> Result<u32, String> {
    number(0..=u32::MAX.into())(text)
        .map_err(|right| format!("partitions are numbered from 0: {right}"))
}

/// Parses a number that is at least one.
pub(crate) fn count(text: &str) -> Result<u64, String> {
    number(1..=u64::MAX)(text)
}

/// Parses the delay of a scheduled message.
pub(crate) fn delay(text: &str) -> Result<Duration, String> {
    match duration::millis(text)? {
        ms if ms <= DELAY_MS_MAX => Ok(Duration::from_millis(ms)),
        _ => Err("use at most 3650d, which is ten years".to_owned()),
    }
}

/// Parses how long something lasts. Zero is refused, because it may be meant as "without end".
pub(crate) fn lifetime(text: &str) -> Result<Duration, String> {
    match delay(text)? {
        Duration::ZERO => Err("it would end at once; use a duration from 1ms to 3650d".to_owned()),
        lifetime => Ok(lifetime),
    }
}

/// Parses the linger time of a benchmark, which may be as short as microseconds.
pub(crate) fn linger(text: &str) -> Result<Duration, String> {
    let read = humantime::parse_duration(text).ok().filter(|d| *d <= LINGER_MAX);
    read.ok_or_else(|| "use a duration such as 500us or 5ms, at most 60s".to_owned())
}

/// Parses the size of a benchmark's records in bytes.
pub(crate) fn size(text: &str) -> Result<usize, String> {
    match quantity::bytes(text)? {
        bytes @ ..=MESSAGE_BYTES_MAX => Ok(bytes as usize),
        _ => Err(format!("use a number of bytes from 0 to {MESSAGE_BYTES_MAX}")),
    }
}

/// Parses the position at which reading starts.
pub(crate) fn from(text: &str) -> Result<From, String> {
    let why = "no message has this time yet; use latest to read new messages only";
    past(text, SystemTime::now(), why)
}

/// Parses a duration as the time that long ago.
fn ago(text: &str) -> Option<From> {
    let ms = duration::millis(text).ok().filter(|_| text.parse::<u64>().is_err())?;
    Some(From::Time(weir_records::now_ms().saturating_sub(ms)))
}

/// Parses a time in the past, or the duration since then.
pub(crate) fn since(text: &str) -> Result<From, String> {
    match (ago(text), position(text)) {
        (Some(time), _) => Ok(time),
        (None, Ok(From::Time(_))) => from(text),
        _ => Err("use a duration such as 90s or 1h, or a time such as 2026-01-31T08:00:00Z".into()),
    }
}

/// Parses the position before which reading ends, or the duration since then.
pub(crate) fn until(text: &str) -> Result<From, String> {
    let why = "no message has this time yet; use --until-end to read all that exist";
    ago(text).map_or_else(|| past(text, SystemTime::now(), why), Ok)
}

/// Parses the new position of a subscription.
pub(crate) fn to(text: &str) -> Result<From, String> {
    past(text, SystemTime::now(), "a seek to it would skip all messages; use latest to skip them")
}

/// Parses the position before which records are deleted.
pub(crate) fn before(text: &str) -> Result<From, String> {
    past(text, SystemTime::now(), "use --all to delete all records")
}

/// Parses a position, and refuses times after `now`, the time of this machine's clock.
fn past(text: &str, now: SystemTime, why: &str) -> Result<From, String> {
    let now_ms = now.duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64);
    match position(text)? {
        From::Time(ms) if ms > now_ms => {
            // humantime panics at times before 1970
            let now = humantime::format_rfc3339_seconds(now.max(UNIX_EPOCH));
            Err(format!("this time is in the future (it is {now} now, or {now_ms} ms): {why}"))
        }
        position => Ok(position),
    }
}

/// Parses a position in a partition.
pub(crate) fn position(text: &str) -> Result<From, String> {
    match (text, text.parse::<u64>()) {
        ("earliest", _) => Ok(From::Earliest),
        ("latest", _) => Ok(From::Latest),
        (_, Ok(n)) if n >= TIME_MS_MIN => Ok(From::Time(n)),
        (_, Ok(n)) => Ok(From::Offset(n)),
        _ => time::millis(text).map(From::Time).map_err(|_| {
            "use earliest, latest, an offset, a time with its zone such as 2026-01-31T08:00:00Z or \
             2026-01-31T13:30:00+05:30, or a time in ms since the epoch"
                .to_owned()
        }),
    }
}

/// A header with its name and value.
pub(crate) type Header = (String, Option<Bytes>);

/// Parses a header, `name=value`. The value may have any bytes.
pub(crate) fn header(text: OsString) -> Result<Header, String> {
    let bytes = text.into_vec();
    let at = bytes.iter().position(|b| *b == b'=').filter(|at| *at > 0);
    let at = at.ok_or_else(|| "use name=value".to_owned())?;
    let name = std::str::from_utf8(&bytes[..at]);
    let name = name
        .map_err(|_| "the name must be UTF-8; the value may have any bytes".to_owned())?
        .to_owned();
    Ok((name, Some(Bytes::copy_from_slice(&bytes[at + 1..]))))
}

pub(crate) fn time(text: &str) -> Result<u64, String> {
    match position(text) {
        Ok(From::Time(ms)) => Ok(ms),
        _ => {
            Err("use a time with its zone, such as 2026-01-31T08:00:00Z, or ms since the epoch"
                .into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_parsed_or_refused_with_the_accepted_format() {
        assert_eq!(delay("1h30m"), Ok(Duration::from_secs(5_400)));
        for bad in ["292277026596y", "99999999999999999999w", "3651d", "-1s", "", "soon", "1month"]
        {
            assert!(delay(bad).is_err(), "{bad}");
        }
        assert_eq!(from("1970-01-01T00:00:00Z"), Ok(From::Time(0)));
        assert_eq!(
            (from("0"), from("1000000000000")),
            (Ok(From::Offset(0)), Ok(From::Time(TIME_MS_MIN)))
        );
        for bad in ["-1", "", "18446744073709551616", "1969-12-31T23:59:59Z", "noon", "\0"] {
            assert!(from(bad).unwrap_err().starts_with("use earliest, latest"), "{bad}");
        }
        let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let now_ms = weir_records::now_ms();
        for read in [from, to] {
            assert!(
                matches!(read(&now), Ok(From::Time(_)))
                    && read(&now_ms.to_string()) == Ok(From::Time(now_ms))
            );
            let hour = (now_ms + 3_600_000).to_string();
            for future in ["9999-12-31T23:59:59Z", &hour, "18446744073709551615"] {
                let refused = read(future).unwrap_err();
                assert!(
                    refused.starts_with("this time is in the future (it is 2")
                        && refused.contains("use latest")
                );
            }
        }
        let before_1970 = UNIX_EPOCH - Duration::from_secs(1);
        let refused = past("2026-01-31T08:00:00Z", before_1970, "").unwrap_err();
        assert!(refused.contains("it is 1970-01-01T00:00:00Z now"), "{refused}");
        assert!(
            count("0").is_err() && count("-1").is_err() && count("18446744073709551615").is_ok()
        );
        assert!(lifetime("0s").is_err() && lifetime("1.5 days").is_ok());
        assert_eq!((size("100"), size("1.5Ki")), (Ok(100), Ok(1_536)));
        assert!(linger("500us").is_ok() && linger("584554531y").is_err() && linger("").is_err());
        assert!(
            name("shop/orders").is_ok()
                && name("").is_err()
                && name("a/b/c").is_err()
                && part("a/b").is_err()
        );
        assert_eq!(header("k=v=w".into()).unwrap(), ("k".to_owned(), Some("v=w".into())));
        assert_eq!(
            header(OsString::from_vec(b"k=\xff".to_vec())).unwrap().1.unwrap(),
            &b"\xff"[..]
        );
        for bad in ["", "=v", "k"] {
            assert!(header(bad.into()).unwrap_err().contains("use name=value"), "{bad}");
        }
    }
}
