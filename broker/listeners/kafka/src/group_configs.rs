//! The configurations of groups by Kafka's names. Everything here is pure. A name or a value that
//! would have no effect is refused.

use crate::topic_configs::{Config, Type};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::groups::{GroupConfig, GroupLimits, MemberTiming, NamedLimits};
use weir_proto::limits::{DELIVERIES, IN_FLIGHT};

/// The bounds include those of Kafka's brokers, which an administrator can widen there.
const SESSION_MS: RangeInclusive<u64> = 6_000..=1_800_000;
const HEARTBEAT_MS: RangeInclusive<u64> = 500..=60_000;
const LOCK_MS: RangeInclusive<u64> = 1_000..=3_600_000;
/// Limit of a name or a value in bytes. Values are stored as they were given.
const TEXT_BYTES_MAX: usize = 64;

/// Returns all configurations of a group, with the defaults of those that are not set.
pub(crate) fn all(config: &GroupConfig) -> Vec<Config> {
    let limits = GroupLimits::default();
    let row = |name: &'static str, of_type, default: &str| {
        let given = config.given.get(name);
        let value = given.map_or(default, String::as_str).to_owned();
        Config { name, value, of_type, is_set: given.is_some() }
    };
    let int = |name, default: u32| row(name, Type::Int, &default.to_string());
    let in_force = |name: &'static str, value: Option<u32>, default: u32| {
        let value = value.unwrap_or(default);
        let is_set = value != default || config.given.contains_key(name);
        Config { name, value: value.to_string(), of_type: Type::Int, is_set }
    };
    vec![
        int("consumer.assignment.interval.ms", 0),
        int("consumer.heartbeat.interval.ms", limits.consumer_heartbeat_ms),
        int("consumer.session.timeout.ms", limits.consumer_session_ms),
        int("share.assignment.interval.ms", 0),
        row("share.auto.offset.reset", Type::String, "latest"),
        in_force("share.delivery.count.limit", config.deliveries_max, GroupConfig::DELIVERIES_MAX),
        int("share.heartbeat.interval.ms", limits.consumer_heartbeat_ms),
        row("share.isolation.level", Type::String, "read_committed"),
        in_force(
            "share.partition.max.record.locks",
            config.in_flight_max,
            GroupConfig::IN_FLIGHT_MAX,
        ),
        in_force(
            "share.record.lock.duration.ms",
            config.ack_deadline_ms,
            GroupConfig::ACK_DEADLINE_MS,
        ),
        row("share.renew.acknowledge.enable", Type::Boolean, "true"),
        int("share.session.timeout.ms", limits.consumer_session_ms),
    ]
}

/// Returns which limits of a group's subscriptions a request names.
pub(crate) fn named_limits(is_named: impl Fn(&str) -> bool) -> NamedLimits {
    NamedLimits {
        ack_deadline: is_named("share.record.lock.duration.ms"),
        deliveries: is_named("share.delivery.count.limit"),
        in_flight: is_named("share.partition.max.record.locks"),
    }
}

/// Checks and converts the values of a group.
pub(crate) fn parse(given: BTreeMap<String, String>) -> Result<GroupConfig, Error> {
    let invalid = |text: String| Error::new(ErrorKind::InvalidSpec, text);
    let mut config = GroupConfig::default();
    for (name, value) in &given {
        if name.len().max(value.len()) > TEXT_BYTES_MAX {
            return Err(invalid(format!("a name or a value has more than {TEXT_BYTES_MAX} bytes")));
        }
        set(&mut config, name, value.trim()).map_err(|rule| invalid(format!("{name} {rule}")))?;
    }

    check_timing("consumer", config.consumer).map_err(invalid)?;
    check_timing("share", config.share).map_err(invalid)?;
    Ok(GroupConfig { given, ..config })
}

/// The error continues a sentence that begins with the name.
fn set(config: &mut GroupConfig, name: &str, value: &str) -> Result<(), String> {
    let number = |bounds: RangeInclusive<u64>| match value.parse::<u32>() {
        Ok(number) if bounds.contains(&u64::from(number)) => Ok(Some(number)),
        _ => Err(format!("must be a number from {} to {}", bounds.start(), bounds.end())),
    };
    let only = |fixed: &str, reason: &str| match value.eq_ignore_ascii_case(fixed) {
        true => Ok(()),
        false => Err(format!("is always {fixed}, because {reason}")),
    };

    match name {
        "consumer.heartbeat.interval.ms" => config.consumer.heartbeat_ms = number(HEARTBEAT_MS)?,
        "consumer.session.timeout.ms" => config.consumer.session_ms = number(SESSION_MS)?,
        "share.heartbeat.interval.ms" => config.share.heartbeat_ms = number(HEARTBEAT_MS)?,
        "share.session.timeout.ms" => config.share.session_ms = number(SESSION_MS)?,
        "share.record.lock.duration.ms" => config.ack_deadline_ms = number(LOCK_MS)?,
        "share.delivery.count.limit" => config.deliveries_max = number(1..=DELIVERIES.max)?,
        "share.partition.max.record.locks" => config.in_flight_max = number(1..=IN_FLIGHT.max)?,
        "share.auto.offset.reset" if matches!(value, "earliest" | "latest") => {
            config.from_earliest = value == "earliest";
        }
        "share.auto.offset.reset" => {
            let age_ms = value.strip_prefix("by_duration:").and_then(duration_ms);
            let rule = "must be latest, earliest, or a duration such as by_duration:P1DT12H";
            config.start_age_ms = Some(age_ms.ok_or(rule)?);
        }
        "share.isolation.level" => {
            only("read_committed", "subscriptions deliver only committed records")?
        }
        "share.renew.acknowledge.enable" => only("true", "any consumer may extend its leases")?,
        "consumer.assignment.interval.ms" | "share.assignment.interval.ms" => {
            only("0", "partitions are assigned at once")?
        }
        _ => return Err("is not offered for groups; describe all to see which are".into()),
    }
    Ok(())
}

fn check_timing(prefix: &str, timing: MemberTiming) -> Result<(), String> {
    let limits = GroupLimits::default();
    let session_ms = timing.session_ms.unwrap_or(limits.consumer_session_ms);
    if timing.heartbeat_ms.unwrap_or(limits.consumer_heartbeat_ms) < session_ms {
        return Ok(());
    }
    Err(format!("{prefix}.heartbeat.interval.ms must be less than {prefix}.session.timeout.ms"))
}

/// Parses `PnDTnHnMn.nS`, the durations of ISO 8601 that Java accepts.
fn duration_ms(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let parts = text.strip_prefix('P').filter(|_| !text.ends_with(['P', 'T']))?;
    let (date, time) = parts.split_once('T').unwrap_or((parts, ""));

    let sum = |mut rest: &str, units: &[(char, f64)]| {
        let mut ms = 0.0;
        for &(unit, unit_ms) in units {
            let Some((number, after)) = rest.split_once(unit) else { continue };
            let is_plain = number.chars().all(|c| c.is_ascii_digit() || c == '.' && unit == 'S');
            ms += number.parse::<f64>().ok().filter(|_| is_plain)? * unit_ms;
            rest = after;
        }
        rest.is_empty().then_some(ms)
    };
    let date_ms = sum(date, &[('D', 86_400_000.0)])?;
    let time_ms = sum(time, &[('H', 3_600_000.0), ('M', 60_000.0), ('S', 1_000.0)])?;
    Some((date_ms + time_ms) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shown_defaults_can_be_set_and_change_no_subscription() {
        let unset = GroupConfig::default();
        let given = all(&unset).into_iter().map(|row| (row.name.to_owned(), row.value));
        let config = parse(given.collect()).unwrap();

        assert!(all(&config).iter().all(|row| row.is_set));
        assert_eq!(config.subscription("n/t", 1), unset.subscription("n/t", 1));
    }

    #[test]
    fn a_value_that_is_invalid_or_has_no_effect_is_refused_by_name() {
        for (name, value) in [
            ("share.isolation.level", "read_uncommitted"),
            ("share.renew.acknowledge.enable", "false"),
            ("share.assignment.interval.ms", "1000"),
            ("share.auto.offset.reset", "none"),
            ("share.record.lock.duration.ms", "999"),
            ("share.delivery.count.limit", "0"),
            ("share.heartbeat.interval.ms", "45000"),
            ("consumer.session.timeout.ms", "-1"),
            ("streams.num.standby.replicas", "1"),
        ] {
            let error = parse([(name.to_owned(), value.to_owned())].into()).unwrap_err();
            assert!(error.message.starts_with(name), "{error}");
        }
    }

    #[test]
    fn durations_have_days_hours_minutes_and_seconds_in_this_order() {
        assert_eq!(duration_ms("P1DT2H3M4.5S"), Some(93_784_500));
        assert_eq!(duration_ms("pt0s"), Some(0));
        for text in ["", "P", "PT", "P1DT", "P1M", "PT1", "PT-1S", "PT1S1H", "PT1.5H", "PT1E3S"] {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }
}
