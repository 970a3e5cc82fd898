//! Turns arbitrary bytes into a batch that passes the checks of its frame.

use weir_records::seal;

/// Returns the input with the length, magic and checksum of a batch, unless it is too short.
pub(crate) fn mended(data: &[u8]) -> Option<Vec<u8>> {
    let mut mended = data.to_vec();
    if mended.len() < weir_core::batch::HEADER_BYTES {
        return None;
    }
    let length = (mended.len() - 12) as i32;
    mended[8..12].copy_from_slice(&length.to_be_bytes());
    mended[16] = 2;
    seal(&mut mended);
    Some(mended)
}
