//! Summaries of measured values.

/// Returns the middle value, or the mean of the two middle values of an even number.
pub fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut sorted = Vec::from_iter(values);
    sorted.sort_by(f64::total_cmp);
    let upper = sorted.get(sorted.len() / 2)?;
    Some(upper.midpoint(sorted[(sorted.len() - 1) / 2]))
}

#[test]
fn the_median_of_an_even_number_lies_between_the_two_middle_values() {
    assert_eq!(median([]), None);
    assert_eq!(median([7.0]), Some(7.0));
    assert_eq!(median([30.0, 1.0, 2.0]), Some(2.0));
    assert_eq!(median([40.0, 1.0, 3.0, 2.0]), Some(2.5));
}
