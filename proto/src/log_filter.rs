//! Log filters: the values of `spec.logLevel` and of `WEIR_LOG`.

/// Pattern of the filters that [`check`] accepts, for schemas.
pub const PATTERN: &str =
    r"(?i)^(([a-z0-9_]+(::[a-z0-9_]+)*=)?(off|error|warn|info|debug|trace)(,\b|$))+$";
/// All levels, from the one with the fewest messages to the one with the most.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Checks that a filter consists of levels. Each applies to all modules or, as in
/// `weir_engine=debug`, to one. The library for logs accepts any other word as the name of a module,
/// and then drops the messages of all other modules.
pub fn check(filter: &str) -> Result<(), String> {
    match filter.split(',').find(|part| !is_valid(part)) {
        None => Ok(()),
        Some(part) => {
            let levels = LEVELS.join(", ");
            Err(format!("'{part}' is not a log level; use {levels}, or MODULE=LEVEL"))
        }
    }
}

fn is_valid(part: &str) -> bool {
    let (module, level) = part.split_once('=').unwrap_or(("all", part));
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    module.split("::").all(|name| !name.is_empty() && name.chars().all(is_in_name))
        && LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level))
}

/// Returns a filter that is valid: the given one, or `info` and the reason of the refusal.
pub fn or_info(filter: &str) -> (&str, Option<String>) {
    match check(filter) {
        Ok(()) => (filter, None),
        Err(why) => ("info", Some(why)),
    }
}

/// Returns the filter in `WEIR_LOG`. It is `info` if the variable is absent or, with the reason, if
/// its value is refused.
pub fn from_env() -> (String, Option<String>) {
    let Some(value) = std::env::var_os("WEIR_LOG") else { return ("info".to_owned(), None) };
    let value = value.to_string_lossy();
    let (filter, refusal) = or_info(&value);
    (filter.to_owned(), refusal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_that_is_no_level_is_refused_and_replaced_by_info() {
        for right in
            ["info", "WARN", "off", "info,weir_engine=debug", "weir_core::node=trace,error"]
        {
            assert_eq!(or_info(right), (right, None));
        }
        for (filter, wrong) in [
            ("inof", "inof"),
            ("info,weir_core", "weir_core"),
            ("weir=loud", "weir=loud"),
            ("info, debug", " debug"),
            ("=info", "=info"),
            ("a=b=info", "a=b=info"),
            ("info,", ""),
            ("", ""),
        ] {
            let (used, refusal) = or_info(filter);
            let refusal = refusal.unwrap();
            let begins = format!("'{wrong}' is not a log level; use off, error, ");
            assert!(used == "info" && refusal.starts_with(&begins), "{filter}: {refusal}");
        }
    }
}
