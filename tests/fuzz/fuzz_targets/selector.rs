//! Fuzz target: SQL-92 selectors.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::selector(data));
