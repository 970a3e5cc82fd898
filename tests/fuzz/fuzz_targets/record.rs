//! Fuzz target: records inside a batch.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::record(data));
