//! The blocks in which Kafka's clients write Snappy.

/// Header that snappy-java writes first:
/// <https://github.com/xerial/snappy-java#compatibility-notes>.
pub(super) const SNAPPY_HEADER: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
/// Largest number of bytes that Snappy decompresses one byte to:
/// <https://github.com/google/snappy/blob/main/format_description.txt>
pub(super) const SNAPPY_RATIO_MAX: usize = 32;

/// Returns the blocks that follow the header of snappy-java.
pub(super) fn snappy_blocks(bytes: &[u8]) -> impl Iterator<Item = anyhow::Result<&[u8]>> {
    let mut rest = bytes.get(SNAPPY_HEADER.len()..).unwrap_or_default();
    std::iter::from_fn(move || {
        let (length, after) = rest.split_first_chunk::<4>()?;
        let length = u32::from_be_bytes(*length) as usize;
        let Some((data, next)) = after.split_at_checked(length) else {
            let left = after.len();
            rest = &[];
            return Some(Err(anyhow::anyhow!(
                "a block of {length} bytes is cut off after {left} bytes"
            )));
        };
        rest = next;
        Some(Ok(data))
    })
}
