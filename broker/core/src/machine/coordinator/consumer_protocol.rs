//! Reads the beginning of the metadata and of the assignment of Kafka's consumers, which is the
//! same in all versions: a version of 2 bytes, and an array of topics. Big-endian.
//! <https://kafka.apache.org/protocol#protocol_messages>

/// Protocol type of consumers.
pub const CONSUMER: &str = "consumer";

/// Returns the topics in a member's metadata; `None` if it is malformed.
pub fn subscribed_topics(metadata: &[u8]) -> Option<Vec<&str>> {
    array(&mut metadata.get(2..)?, text)
}

/// Returns the partitions in a member's assignment, by topic; `None` if it is malformed.
pub fn assigned_partitions(assignment: &[u8]) -> Option<Vec<(&str, Vec<u32>)>> {
    array(&mut assignment.get(2..)?, |rest| Some((text(rest)?, array(rest, number)?)))
}

/// Each element takes at least 2 bytes, so a false count ends with the input.
fn array<'a, T>(
    rest: &mut &'a [u8],
    element: impl Fn(&mut &'a [u8]) -> Option<T>,
) -> Option<Vec<T>> {
    (0..number(rest)?).map(|_| element(rest)).collect()
}

fn number(rest: &mut &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?))
}

fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = u16::from_be_bytes(rest.split_off(..2)?.try_into().ok()?);
    str::from_utf8(rest.split_off(..usize::from(length))?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_read_and_false_lengths_are_refused() {
        let assignment = b"\0\x03\0\0\0\x01\0\x02ab\0\0\0\x02\0\0\0\x07\0\0\0\x09";
        assert_eq!(assigned_partitions(assignment), Some(vec![("ab", vec![7, 9])]));
        assert_eq!(subscribed_topics(assignment), Some(vec!["ab"]));
        for end in 0..assignment.len() {
            assert_eq!(assigned_partitions(&assignment[..end]), None);
        }
        assert_eq!(subscribed_topics(b"\0\0\xff\xff\xff\xff\0\0"), None);
    }
}
