//! Selectors against a model with truth tables, and their limits.

use super::*;

const T: Option<bool> = Some(true);
const F: Option<bool> = Some(false);
const U: Option<bool> = None;
/// Rows and columns are in the order TRUE, FALSE, UNKNOWN.
const AND: [[Option<bool>; 3]; 3] = [[T, F, U], [F, F, F], [U, F, U]];
const OR: [[Option<bool>; 3]; 3] = [[T, T, T], [T, F, U], [T, U, U]];
const NOT: [Option<bool>; 3] = [F, T, U];

const NAMES: [&str; 3] = ["a", "A", "b"];
const TEXTS: [&str; 10] = ["", "1", "2", "2.0", "-1.5", "10", "xy", "xäy", "x'%", "x_y"];

fn mix(seed: u64) -> u64 {
    fastrand::Rng::with_seed(seed).u64(..)
}

fn row(truth: Option<bool>) -> usize {
    [T, F, U].iter().position(|other| *other == truth).unwrap()
}

fn evaluate(text: &str, message: [Option<&'static str>; 3]) -> Option<bool> {
    let selector = Selector::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    selector.evaluate(&|name| {
        let value = NAMES.iter().position(|n| *n == name).and_then(|at| message[at]);
        value.map_or(Value::Null, |text| Value::Untyped(text.as_bytes()))
    })
}

/// An operand in the model. A property can have both readings; a missing value has neither.
#[derive(Clone, Copy, Default)]
struct Operand {
    text: Option<&'static str>,
    number: Option<f64>,
}

fn compare(left: Operand, operator: &str, right: Operand) -> Option<bool> {
    let order = match (left.text, right.text) {
        (Some(left), Some(right)) => left.cmp(right),
        _ => left.number?.partial_cmp(&right.number?)?,
    };
    Some(operator.contains(['<', '=', '>'][(order as i8 + 1) as usize]))
}

/// Matches by backtracking, with `!` as the escape.
fn like(pattern: &[char], text: &[char]) -> bool {
    match pattern {
        [] => text.is_empty(),
        ['%', rest @ ..] => (0..=text.len()).any(|at| like(rest, &text[at..])),
        ['_', rest @ ..] => !text.is_empty() && like(rest, &text[1..]),
        ['!', c, rest @ ..] | [c, rest @ ..] => text.first() == Some(c) && like(rest, &text[1..]),
    }
}

/// Writes a random selector, which depends only on the seed, and calculates its result.
struct Model {
    seed: u64,
    message: [Option<&'static str>; 3],
    text: String,
}

impl Model {
    fn roll(&mut self, below: usize) -> usize {
        self.seed += 1;
        mix(self.seed) as usize % below
    }

    fn write(&mut self, choices: &[&'static str]) -> &'static str {
        let chosen = choices[self.roll(choices.len())];
        self.text += &format!("{chosen} ");
        chosen
    }

    fn operand(&mut self) -> Operand {
        match self.roll(16) {
            0..8 => {
                let name = self.write(&NAMES);
                let text = self.message[NAMES.iter().position(|n| *n == name).unwrap()];
                Operand { text, number: text.and_then(|text| text.parse().ok()) }
            }
            8..12 => {
                let literal = self.write(&["0", "1", "2", "20e-1", "-1.5", ".5", "10", "null"]);
                Operand { text: None, number: literal.parse().ok() }
            }
            12..14 => {
                let text = TEXTS[self.roll(TEXTS.len())];
                self.text += &format!("'{}' ", text.replace('\'', "''"));
                Operand { text: Some(text), number: None }
            }
            _ => {
                self.write(&["("]);
                let left = self.operand().number;
                let operator = self.write(&["+ 2 *", "- 1 -", "* -", "* 1.0 /"]);
                let number = left.zip(self.operand().number).map(|(left, right)| match operator {
                    "+ 2 *" => left + 2.0 * right,
                    "- 1 -" => left - 1.0 - right,
                    "* -" => left * -right,
                    _ => left / right,
                });
                self.write(&[")"]);
                Operand { text: None, number: number.filter(|number| number.is_finite()) }
            }
        }
    }

    fn predicate(&mut self) -> Option<bool> {
        let left = self.operand();
        let operator = match self.roll(3) {
            0 => self.write(&["=", "<>", "<", "<=", ">", ">="]),
            1 => self.write(&["IS NULL", "BETWEEN", "IN (", "LIKE"]),
            _ => self.write(&["IS not NULL", "not BETWEEN", "not IN (", "not LIKE"]),
        };
        let truth = match operator.replace("not ", "").as_str() {
            "IS NULL" => Some(left.text.is_none() && left.number.is_none()),
            "BETWEEN" => {
                let (low, _, high) = (self.operand(), self.write(&["AND"]), self.operand());
                AND[row(compare(left, ">=", low))][row(compare(left, "<=", high))]
            }
            "IN (" => {
                let (one, _, two) = (self.operand(), self.write(&[","]), self.operand());
                self.write(&[")"]);
                OR[row(compare(left, "=", one))][row(compare(left, "=", two))]
            }
            "LIKE" => {
                let parts = ["%", "%", "%", "_", "_", "x", "y", "ä", "!%", "!_"];
                let pattern: String = (0..self.roll(5)).map(|_| parts[self.roll(10)]).collect();
                self.text += &format!("'{pattern}' ESCAPE '!' ");
                let chars = |text: &str| text.chars().collect::<Vec<_>>();
                left.text.map(|text| like(&chars(&pattern), &chars(text)))
            }
            _ => compare(left, operator, self.operand()),
        };
        if operator.contains("not") { NOT[row(truth)] } else { truth }
    }

    fn factor(&mut self, depth: usize) -> Option<bool> {
        match self.write(if depth == 0 { &[""] } else { &["", "", "NOT", "("] }) {
            "" => self.predicate(),
            "NOT" => NOT[row(self.factor(depth - 1))],
            _ => (self.condition(depth - 1), self.write(&[")"])).0,
        }
    }

    fn condition(&mut self, depth: usize) -> Option<bool> {
        let (mut any, mut all) = (F, self.factor(depth));
        for _ in 0..self.roll(4) {
            if self.write(&["And", "or"]) == "or" {
                (any, all) = (OR[row(any)][row(all)], T);
            }
            all = AND[row(all)][row(self.factor(depth))];
        }
        OR[row(any)][row(all)]
    }
}

#[test]
fn random_selectors_agree_with_the_truth_tables() {
    let mut counts = [0; 3];
    for case in 0..2_000 * 10 {
        let message = [0, 1, 2].map(|at| TEXTS.get(mix(3 * case + at) as usize % 12).copied());
        let mut model = Model { seed: (case / 10) << 32, message, text: String::new() };
        let expected = model.condition(3);
        assert_eq!(evaluate(&model.text, message), expected, "{} with {message:?}", model.text);
        counts[row(expected)] += 1;
    }
    assert!(counts.iter().all(|count| *count > 3_000), "{counts:?}");
}

#[test]
fn numbers_are_compared_by_value_and_never_fail() {
    for (text, expected) in [
        ("a > 9007199254740992.0 AND a < 9007199254740994", T),
        ("9223372036854775807 < 9223372036854775808", T),
        ("7 / 2 = 3 AND 7 / 2.0 = 3.5", T),
        ("7L = 7 AND 0x1e+1 = 31 AND 0XFl = 15 AND 7f / 2 = 3.5D AND 010 = 10", T),
        ("1 + 7 % 4 * 2 = 7 AND -7 % 2 = -1 AND 7.5 % 2 = 1.5", T),
        ("7 % 0 = 0 OR 7.5 % 0 = 0", U),
        ("a * a > 0", U),
        ("1e308 * 10 > 0", U),
        ("1 / 0 = 0", U),
        ("(-9223372036854775807 - 1) / -1 > 0", U),
        ("A > 0", U),
        ("b AND \"b\" = TRUE AND b <> 'true'", T),
        ("NOT a", U),
    ] {
        let message = ["9007199254740993", "inf", "True"].map(Some);
        assert_eq!(evaluate(text, message), expected, "{text}");
    }
}

#[test]
fn a_pattern_is_matched_without_backtracking() {
    let text = "x".repeat(100_000).leak();
    assert_eq!(evaluate(&format!("a LIKE '{}y'", "%x".repeat(126)), [Some(text); 3]), F);
    assert_eq!(evaluate(&format!("a LIKE '{}'", "%x".repeat(127)), [Some(text); 3]), T);
}

#[test]
fn an_error_names_the_column_or_the_limit() {
    let nested = |depth| format!("{}TRUE{}", "(".repeat(depth), ")".repeat(depth));
    assert_eq!(evaluate(&nested(64), [None; 3]), T);
    for (text, expected) in [
        ("", "column 1: expected a name"),
        ("ä == 1", "column 4: expected a name"),
        ("a != 1", "column 3: unknown operator"),
        ("a = 'x", "column 5: the closing quote"),
        ("a = 1 b", "column 7: expected AND"),
        ("a + 1 OR b", "column 7: expected a comparison"),
        ("a = 1x", "column 5: use a number"),
        ("a LIKE 'x!' ESCAPE '!'", "ends with its escape"),
        (&format!("a LIKE '{}'", "x".repeat(128)), "127 characters"),
        (&nested(65), "64 levels"),
        (&"-".repeat(8_000), "64 levels"),
        (&"NOT ".repeat(2_000), "64 levels"),
        (&"1+".repeat(2_000), "1024 operands"),
        (&"a".repeat(8_193), "8192 bytes"),
    ] {
        let error = Selector::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
