//! The target for commands and frames of ZMTP.

use weir_zmtp::codec::{Decoder, Malformed, Piece, property, write_command, write_frame};

#[derive(Debug, PartialEq)]
enum Unit {
    Command { name: Vec<u8>, data: Vec<u8> },
    Frame { bytes: Vec<u8>, has_more: bool },
}

/// Decodes what follows a greeting, at once and in pieces.
pub fn zmtp(data: &[u8]) {
    let whole = read(data, data.len());
    for step in [1, 7] {
        assert_eq!(read(data, step), whole, "in pieces of {step}");
    }
    for unit in whole.0 {
        let mut encoded = Vec::new();
        match &unit {
            Unit::Command { name, data } => {
                let _ = property(data, "Socket-Type");
                let Ok(name) = str::from_utf8(name) else { continue };
                write_command(name, data, &mut encoded);
            }
            Unit::Frame { bytes, has_more } => write_frame(bytes, *has_more, &mut encoded),
        }
        assert_eq!(read(&encoded, encoded.len()), (vec![unit], None));
    }
}

/// Returns what is complete and the error after it, if `step` bytes arrive at a time.
fn read(data: &[u8], step: usize) -> (Vec<Unit>, Option<Malformed>) {
    let (mut decoder, mut units, mut open) = (Decoder::default(), Vec::new(), Vec::new());
    let (mut start, mut end) = (0, 0);
    loop {
        match decoder.decode(&data[start..end]) {
            Err(why) => return (units, Some(why)),
            Ok(None) if end == data.len() => return (units, None),
            Ok(None) => end = data.len().min(end + step),
            Ok(Some((piece, size))) => {
                assert!(size > 0, "a piece has bytes");
                start += size;
                match piece {
                    Piece::Command(name, data) => {
                        units.push(Unit::Command { name: name.to_vec(), data: data.to_vec() });
                    }
                    Piece::Part { bytes, ends_frame, ends_message } => {
                        assert!(ends_frame || !ends_message, "a message ends with a frame");
                        open.extend_from_slice(bytes);
                        if ends_frame {
                            let bytes = std::mem::take(&mut open);
                            units.push(Unit::Frame { bytes, has_more: !ends_message });
                        }
                    }
                }
            }
        }
    }
}
