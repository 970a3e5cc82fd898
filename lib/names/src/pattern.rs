//! Patterns of dotted names, like those of topic exchanges in AMQP 0-9-1: `*` matches one word, `#`
//! matches any number of words. Subscriptions and access policies share them.

use crate::name::BYTES_MAX;

/// Returns true if a name is a pattern.
pub fn is_pattern(name: &str) -> bool {
    name.contains(['*', '#'])
}

/// Returns true if a pattern is valid: `*` and `#` are whole words, and it has at most 255 bytes.
pub fn is_well_formed(pattern: &str) -> bool {
    pattern.len() <= BYTES_MAX
        && pattern
            .split('.')
            .all(|word| !word.is_empty() && (word == "*" || word == "#" || !is_pattern(word)))
}

/// Replaces each wildcard by a word, so that the rest of a pattern can be checked as a name.
pub fn instance(pattern: &str) -> String {
    pattern.replace(['*', '#'], "x")
}

/// Returns true if a dotted name of at most 255 bytes matches; a longer one matches nothing, as in
/// AMQP. The time is proportional to the sum of both lengths in words, or at most to their product
/// if words repeat.
pub fn matches(pattern: &str, name: &str) -> bool {
    matches_words(pattern, name, |_| true)
}

/// As [`matches()`], but `inner` may be a pattern. Returns true only if `outer` matches every name
/// that `inner` matches. Wildcards are compared by position, so `*.#` does not cover `#.a`.
pub fn covers(outer: &str, inner: &str) -> bool {
    outer == inner || matches_words(outer, inner, |word| word != b"#")
}

/// Returns the length of the words, with their dots, with which both texts begin before any `#`.
/// Most patterns begin with such words, and one pass over them is faster than splitting them.
fn equal_words_bytes(pattern: &str, name: &str) -> usize {
    let equal = pattern.bytes().zip(name.bytes()).take_while(|(a, b)| a == b && *a != b'#');
    equal.zip(1..).fold(0, |length, ((byte, _), end)| if byte == b'.' { end } else { length })
}

/// Matches without allocating. `*` matches the words that `is_single` accepts.
fn matches_words(pattern: &str, name: &str, is_single: impl Fn(&[u8]) -> bool) -> bool {
    if name.len() > BYTES_MAX {
        return false;
    }
    let start = equal_words_bytes(pattern, name);
    let is_dot = |byte: &u8| *byte == b'.';
    let mut parts = pattern.as_bytes()[start..].split(is_dot);
    let mut words = name.as_bytes()[start..].split(is_dot);
    if name.is_empty() {
        words.next(); // it has no word
    }
    // The parts after the last `#`, and the words that it does not match. The pattern before it is
    // already matched.
    let mut last = None;
    loop {
        let part = parts.next();
        if let Some(b"#") = part {
            last = Some((parts.clone(), words.clone()));
            continue;
        }
        match (part, words.next()) {
            // No word is left for this part, and there would be fewer if the last `#` matched more.
            (Some(_), None) => return false,
            (Some(b"*"), Some(given)) if is_single(given) => {}
            (Some(wanted), Some(given)) if wanted.iter().eq(given) => {}
            (None, None) => return true,
            _ => {
                let Some((behind, rest)) = last.as_mut() else { return false };
                rest.next();
                (parts, words) = (behind.clone(), rest.clone());
            }
        }
    }
}

/// Returns true if a topic's full name, `namespace/name`, matches a pattern for the topics of one
/// namespace.
pub fn matches_topic(pattern: &str, topic: &str) -> bool {
    match (pattern.split_once('/'), topic.split_once('/')) {
        (Some((wanted, pattern)), Some((namespace, name))) => {
            wanted == namespace && matches(pattern, name)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn patterns_match_like_those_of_topic_exchanges() {
        for (pattern, name, wanted) in [
            ("orders.*", "orders.eu", true),
            ("orders.*", "orders", false),
            ("orders.*", "orders.eu.paid", false),
            ("orders.#", "orders", true),
            ("orders.#", "orders.eu.paid", true),
            ("#", "anything.at.all", true),
            ("#", "", true),
            ("*", "", false),
            ("*.paid", "eu.paid", true),
            ("#.paid", "orders.eu.paid", true),
            ("#.paid", "paid", true),
            ("a.#.b.#.c", "a.x.b.c", true),
            ("a.#.b.#.c", "a.x.c.b", false),
            ("a.*.#", "a", false),
            ("orders", "orders", true),
        ] {
            assert_eq!(matches(pattern, name), wanted, "{pattern} {name}");
        }
        assert!(
            matches_topic("shop/orders.*", "shop/orders.eu")
                && !matches_topic("shop/orders.*", "bank/orders.eu")
        );
        assert!(
            is_well_formed("a.*.#")
                && !is_well_formed("a.b*")
                && !is_well_formed("a..b")
                && !is_well_formed("")
        );
    }

    fn plainly(pattern: &[&str], words: &[&str]) -> bool {
        match (pattern.first(), words.first()) {
            (None, None) => true,
            (Some(&"#"), _) => {
                plainly(&pattern[1..], words)
                    || (!words.is_empty() && plainly(pattern, &words[1..]))
            }
            (Some(part), Some(word)) if *part == "*" || part == word => {
                plainly(&pattern[1..], &words[1..])
            }
            _ => false,
        }
    }

    /// Returns all lists of at most `words_max` of these words.
    fn lists<'a>(words: &[&'a str], words_max: usize) -> Vec<Vec<&'a str>> {
        let mut all = vec![Vec::new()];
        let mut from = 0;
        for _ in 0..words_max {
            let longest = all[from..].to_vec();
            from = all.len();
            all.extend(
                longest
                    .iter()
                    .flat_map(|list| words.iter().map(|word| [&list[..], &[*word]].concat())),
            );
        }
        all
    }

    #[test]
    fn matching_agrees_with_the_definition_for_all_short_patterns_and_names() {
        let names = lists(&["a", "b"], 6);
        for pattern in lists(&["a", "b", "*", "#"], 5).iter().filter(|pattern| !pattern.is_empty())
        {
            for words in &names {
                let (text, name) = (pattern.join("."), words.join("."));
                assert_eq!(matches(&text, &name), plainly(pattern, words), "{text} {name}");
            }
        }
    }

    #[test]
    fn a_pattern_covers_another_only_if_it_matches_all_its_names() {
        let (names, patterns) = (lists(&["a", "b"], 5), lists(&["a", "*", "#"], 3));
        for (outer, inner) in patterns.iter().flat_map(|p| patterns.iter().map(move |q| (p, q))) {
            let is_subset = names.iter().all(|name| !plainly(inner, name) || plainly(outer, name));
            assert!(
                is_subset || !covers(&outer.join("."), &inner.join(".")),
                "{outer:?} {inner:?}"
            );
        }
        assert!(covers("a.#", "a.*.b.#") && covers("*.*", "a.*"));
    }

    proptest! {
        #[test]
        fn matching_agrees_with_the_definition(
            pattern in proptest::collection::vec("[ab*#]", 1..9),
            words in proptest::collection::vec("[ab]", 0..9),
        ) {
            let p: Vec<&str> = pattern.iter().map(String::as_str).collect();
            let w: Vec<&str> = words.iter().map(String::as_str).collect();
            prop_assert_eq!(matches(&pattern.join("."), &words.join(".")), plainly(&p, &w));
        }
    }
}
