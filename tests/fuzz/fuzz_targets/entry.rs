//! Fuzz target: entries of the log.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::entry(data));
