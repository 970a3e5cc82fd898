//! Sizes in bytes: the quantities of Kubernetes, such as `10Gi`, `1.5Gi`, `500M` or `1024`, and the
//! spelling `10 GiB`. `GB` means 10^9 bytes to some and 2^30 to others, and is refused.
//! Source: <https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/quantity/>.

use crate::decimal;

const UNITS: [(&str, u64); 8] = [
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
];

/// Parses a size into bytes, rounded up; the error shows a valid example. A size of 2^64 bytes or
/// more is returned as `u64::MAX`, which exceeds every limit.
pub fn bytes(text: &str) -> Result<u64, String> {
    let (number, after) = decimal::split(text);
    let unit = after.strip_prefix(' ').unwrap_or(after);
    let factor = if after.is_empty() || unit == "B" {
        (!number.contains('.')).then_some(1)
    } else {
        let symbol = unit.strip_suffix('B').filter(|symbol| symbol.ends_with('i')).unwrap_or(unit);
        UNITS.iter().find(|(name, _)| *name == symbol).map(|(_, factor)| *factor)
    };
    factor.and_then(|factor| decimal::times(number, factor)).ok_or_else(|| {
        format!(
            "'{}' is not a size such as 512Mi or 10Gi; the units are Ki, Mi, Gi and Ti for powers \
             of 1024, and k, M, G and T for powers of 1000",
            decimal::shown(text)
        )
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_are_parsed_as_in_kubernetes() {
        assert_eq!(super::bytes("10Gi"), Ok(10 << 30));
        assert_eq!(super::bytes("500M"), Ok(500_000_000));
        assert_eq!(super::bytes("7"), Ok(7));
        for bad in ["", "-1Gi", "+1Gi", "1.5", "Gi", "10GB"] {
            assert!(super::bytes(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_size_that_exceeds_64_bits_does_not_wrap() {
        for text in ["99999999999Ti", "18446744073709551616", "17179869184Gi"] {
            assert_eq!(super::bytes(text), Ok(u64::MAX), "{text}");
        }
    }
}
