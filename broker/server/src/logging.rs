//! Changes the log level at run time.

use weir_proto::log_filter;

/// Replaces the filter.
pub(crate) fn set_filter(filter: &str) -> Result<(), String> {
    log_filter::check(filter)?;
    weir_stderr::log::set_filter(filter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::EnvFilter;

    #[test]
    fn a_filter_with_a_word_that_is_no_level_is_refused() {
        let refusal = set_filter("inof").unwrap_err();
        assert!(refusal.starts_with("'inof' is not a log level"), "{refusal}");
    }

    #[test]
    fn the_pattern_of_log_filters_accepts_what_the_parser_accepts() {
        let pattern = regex::Regex::new(log_filter::PATTERN).unwrap();
        let parts = ["info", "WARN", "inof", "", " debug", "a_b::c=trace", ":a=off", "=off", "a"];
        let pairs = parts.iter().flat_map(|first| parts.map(|second| format!("{first},{second}")));
        for filter in pairs.chain(parts.map(str::to_owned)) {
            let is_valid = log_filter::check(&filter).is_ok();
            assert_eq!(pattern.is_match(&filter), is_valid, "{filter}");
            assert!(!is_valid || EnvFilter::try_new(&filter).is_ok(), "{filter}");
        }
    }
}
