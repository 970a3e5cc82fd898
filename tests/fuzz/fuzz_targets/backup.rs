//! Fuzz target: backups.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::backup(data));
