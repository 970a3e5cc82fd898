//! Fuzz target: commands and frames of ZMTP.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::zmtp(data));
