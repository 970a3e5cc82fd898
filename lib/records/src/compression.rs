//! Compression and decompression of a batch's records. Decompression has an upper bound.

use crate::Compression;
use crate::snappy::{SNAPPY_HEADER, SNAPPY_RATIO_MAX, snappy_blocks};
use bytes::Bytes;
use std::io::{Read, Write as _};

/// Largest window that is allocated while the size of a Zstandard frame is measured, as a power of
/// two. A frame that needs a larger one decompresses to more than any batch may have.
const WINDOW_LOG_MAX: u32 = 25;
/// Size of the blocks that are written with Snappy.
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;

/// Appends `plain` to `out` in compressed form.
pub(super) fn compress(
    mut out: Vec<u8>,
    codec: Compression,
    plain: &[u8],
) -> anyhow::Result<Vec<u8>> {
    match codec {
        Compression::None => out.extend_from_slice(plain),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
            encoder.write_all(plain)?;
            out = encoder.finish()?;
        }
        Compression::Snappy => {
            out.extend_from_slice(SNAPPY_HEADER);
            for block in plain.chunks(SNAPPY_BLOCK_BYTES) {
                let compressed = snap::raw::Encoder::new().compress_vec(block)?;
                out.extend((compressed.len() as u32).to_be_bytes());
                out.extend(compressed);
            }
        }
        Compression::Lz4 => {
            let mut builder = lz4::EncoderBuilder::new();
            let mut encoder =
                builder.level(4).block_mode(lz4::BlockMode::Independent).build(out)?;
            encoder.write_all(plain)?;
            let (compressed, result) = encoder.finish();
            result?;
            out = compressed;
        }
        Compression::Zstd => {
            let mut encoder =
                zstd::stream::write::Encoder::new(out, zstd::DEFAULT_COMPRESSION_LEVEL)?;
            encoder.write_all(plain)?;
            out = encoder.finish()?;
        }
    }
    Ok(out)
}

/// Decompresses `bytes` with the codec number of a batch's attributes. Fails if the result has more
/// than `max` bytes, because an untrusted batch can decompress to a thousand times its size.
pub(super) fn decompress(bytes: &Bytes, codec: u8, max: usize) -> anyhow::Result<Bytes> {
    let Some(size) = crate::decompressed_size::of(bytes, codec) else {
        anyhow::bail!("the records are not in the format of compression codec {codec}");
    };
    // The buffer is allocated once: a buffer that grows is in memory twice while it is copied.
    let most = size.bytes_max().min(max);
    let mut out = Vec::with_capacity(if codec == 1 || codec == 3 { most + 1 } else { 0 });
    let mut take = |reader: &mut dyn Read| {
        reader.take(max as u64 + 1).read_to_end(&mut out)?;
        anyhow::ensure!(out.len() <= max, "the decompressed batch exceeds {max} bytes");
        Ok(Bytes::from(std::mem::take(&mut out)))
    };
    match codec {
        1 => {
            let mut decoder = flate2::bufread::GzDecoder::new(&bytes[..]);
            let out = take(&mut decoder)?;
            // Only the trailer of the last member is read to get the decompressed size. Several
            // members are joined when they are published.
            anyhow::ensure!(
                decoder.into_inner().is_empty(),
                "the batch has more than one gzip member"
            );
            Ok(out)
        }
        2 => decompress_snappy(bytes, max),
        3 => take(&mut lz4::Decoder::new(&bytes[..])?),
        4 => {
            // The whole frame is decompressed at once, so that the output serves as the window. No
            // other window is allocated, whatever size the frame declares.
            let mut out = zstd::bulk::decompress(bytes, most).map_err(|e| match e.to_string() {
                text if text.contains("too small") => {
                    anyhow::anyhow!("the decompressed batch exceeds {max} bytes")
                }
                text => anyhow::anyhow!("{text}"),
            })?;
            if out.capacity() > 2 * out.len() {
                out.shrink_to_fit();
            }
            Ok(out.into())
        }
        _ => anyhow::bail!("compression codec {codec} is unknown"),
    }
}

/// Decompresses either a header with length-prefixed blocks, as Kafka's clients write it, or a
/// single block without a header.
fn decompress_snappy(bytes: &Bytes, max: usize) -> anyhow::Result<Bytes> {
    let mut out = Vec::new();
    let mut block = |data: &[u8]| {
        let length = snap::raw::decompress_len(data)?;
        anyhow::ensure!(out.len() + length <= max, "the decompressed batch exceeds {max} bytes");
        anyhow::ensure!(
            length / SNAPPY_RATIO_MAX <= data.len(),
            "a block of {} bytes declares an impossible decompressed size of {length}",
            data.len()
        );
        out.extend(snap::raw::Decoder::new().decompress_vec(data)?);
        Ok(())
    };
    if !bytes.starts_with(&SNAPPY_HEADER[..8]) {
        block(bytes)?;
        return Ok(out.into());
    }
    for data in snappy_blocks(bytes) {
        block(data?)?;
    }
    Ok(out.into())
}

/// Returns true if `bytes` decompress to more than `max` bytes. The output is counted and
/// discarded. Returns false for bytes that cannot be decoded.
pub(super) fn decompresses_beyond(bytes: &[u8], codec: u8, max: usize) -> bool {
    let count = |reader: &mut dyn Read| {
        std::io::copy(&mut reader.take(max as u64 + 1), &mut std::io::sink())
    };
    let counted = match codec {
        3 => lz4::Decoder::new(bytes).and_then(|mut reader| count(&mut reader)),
        4 => zstd::stream::read::Decoder::with_buffer(bytes).and_then(|mut reader| {
            reader.window_log_max(WINDOW_LOG_MAX)?;
            count(&mut reader)
        }),
        _ => Ok(0),
    };
    counted.is_ok_and(|count| count > max as u64)
}
