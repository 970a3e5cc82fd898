//! Measures systems or variants in turns, and summarizes their figures in a table.

use weir_harness::stats::median;

/// A head and its rows. Cells are separated by ` | `, and the first one names the row.
pub(crate) type Table = Vec<String>;

/// The named values of one turn.
#[derive(Clone, Default)]
pub(crate) struct Figures(Vec<(String, f64)>);

impl Figures {
    pub(crate) fn put(&mut self, name: impl Into<String>, value: f64) {
        let name = name.into();
        eprintln!("    {name}: {}", written(value));
        self.0.push((name, value));
    }

    pub(crate) fn get(&self, name: &str) -> Option<f64> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, value)| *value)
    }
}

/// Returns the table of a single turn.
pub(crate) fn once<const N: usize>(values: [(&str, f64); N]) -> Table {
    let rows = values.map(|(name, value)| format!("{name} | {}", written(value)));
    ["measurement | result".to_owned()].into_iter().chain(rows).collect()
}

/// Returns the [`summary`] of [`take_turns`].
pub(crate) fn in_turns(
    rounds: usize,
    contenders: &[&str],
    turn: impl FnMut(usize) -> anyhow::Result<Figures>,
) -> anyhow::Result<Table> {
    Ok(summary(contenders, &take_turns(rounds, contenders, turn)?))
}

/// Gives each contender one turn in each round, and returns the turns of each contender. `turn`
/// gets its place in `contenders`.
pub(crate) fn take_turns(
    rounds: usize,
    contenders: &[&str],
    mut turn: impl FnMut(usize) -> anyhow::Result<Figures>,
) -> anyhow::Result<Vec<Vec<Figures>>> {
    anyhow::ensure!(rounds > 0, "ROUNDS must be at least 1");
    let mut turns = vec![Vec::new(); contenders.len()];
    for round in 1..=rounds {
        // The order rotates, because a later turn finds a busier disk.
        for at in (round..round + contenders.len()).map(|at| at % contenders.len()) {
            eprintln!("round {round} of {rounds}: {}", contenders[at]);
            turns[at].push(turn(at)?);
        }
    }
    Ok(turns)
}

/// Has a column of medians for each contender. Two contenders also get the median of their ratios
/// in each round, which cancels slow phases of the machine and differs from the ratio of medians.
pub(crate) fn summary(contenders: &[&str], turns: &[Vec<Figures>]) -> Table {
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in turns.iter().flatten().flat_map(|figures| &figures.0) {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    let row = |name: &str| {
        let values = |of: &[Figures]| Vec::from_iter(of.iter().filter_map(|turn| turn.get(name)));
        let cells = if let [first, second] = turns {
            let ratios =
                first.iter().zip(second).filter_map(|(a, b)| Some(a.get(name)? / b.get(name)?));
            vec![middle(first, name), middle(second, name), spread(&Vec::from_iter(ratios))]
        } else {
            turns.iter().map(|of| spread(&values(of))).collect()
        };
        format!("{name} | {}", cells.join(" | "))
    };
    let ratios = if turns.len() == 2 { " | median of ratios" } else { "" };
    let head = format!("measurement | {}{ratios}", contenders.join(" | "));
    [head].into_iter().chain(names.into_iter().map(row)).collect()
}

/// Formats the median of a figure in some turns.
pub(crate) fn middle(turns: &[Figures], name: &str) -> String {
    median(turns.iter().filter_map(|turn| turn.get(name))).map(written).unwrap_or_default()
}

/// Formats the median with the smallest and the largest of several values.
fn spread(values: &[f64]) -> String {
    let Some(middle) = median(values.iter().copied()) else { return String::new() };
    if values.len() == 1 {
        return written(middle);
    }

    let [least, most] = [f64::min, f64::max].map(|of| values.iter().copied().fold(middle, of));
    format!("{} ({} to {})", written(middle), written(least), written(most))
}

/// Formats a value with at least three digits, and commas between thousands.
pub(crate) fn written(value: f64) -> String {
    if value < 100.0 {
        return format!("{value:.*}", if value < 10.0 { 2 } else { 1 });
    }
    let digits = format!("{value:.0}").into_bytes();
    Vec::from_iter(digits.rchunks(3).rev().map(String::from_utf8_lossy)).join(",")
}

pub(crate) fn markdown(table: &[String]) -> String {
    let rule = "|---".repeat(table[0].split('|').count());
    let rows = String::from_iter(table[1..].iter().map(|row| format!("| {row} |\n")));
    format!("| {} |\n{rule}|\n{rows}", table[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(contenders: &[&str], values: &[f64]) -> Table {
        let mut values = values.iter();
        let rounds = values.len() / contenders.len();
        let turn = |_| Ok(Figures(vec![("rate".into(), *values.next().unwrap())]));
        in_turns(rounds, contenders, turn).unwrap()
    }

    #[test]
    fn one_contender_has_its_median_and_its_range() {
        let rows = ["measurement | a", "rate | 1,500 (7.40 to 1,234,567)"];
        assert_eq!(table(&["a"], &[2_000.0, 7.4, 1_234_567.0, 1_000.0]), rows);
    }

    #[test]
    fn two_contenders_alternate_and_are_compared_within_each_round() {
        let in_order_of_turns = [10.0, 20.0, 30.0, 60.0, 30.0, 90.0]; // b a, a b, b a
        let rows =
            ["measurement | a | b | median of ratios", "rate | 30.0 | 30.0 | 2.00 (0.50 to 3.00)"];
        assert_eq!(table(&["a", "b"], &in_order_of_turns), rows);
    }
}
