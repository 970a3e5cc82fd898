//! Feeds JSON to `serde_json`, and recovers the text of a number that it has just parsed. Without
//! its feature `float_roundtrip`, it may miss the nearest double, which a filter's literal has.

use std::cell::Cell;
use std::io;

pub(super) struct Source<'a> {
    json: &'a [u8],
    position: Cell<usize>,
}

impl<'a> Source<'a> {
    pub(super) fn new(json: &'a [u8]) -> Self {
        Self { json, position: Cell::new(0) }
    }

    /// The parser has no buffer, so it has read at most one byte beyond the number's last digit.
    pub(super) fn last_number(&self) -> Option<&'a str> {
        let end = self.json[..self.position.get()].iter().rposition(u8::is_ascii_digit)?;
        let is_outside =
            |byte: &u8| !matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
        str::from_utf8(self.json[..=end].rsplit(is_outside).next()?).ok()
    }
}

impl io::Read for &Source<'_> {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let position = self.position.get();
        let Some((target, byte)) = buffer.first_mut().zip(self.json.get(position)) else {
            return Ok(0);
        };

        *target = *byte;
        self.position.set(position + 1);
        Ok(1)
    }
}
