//! Fuzz target: checkpoints from a leader.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::snapshot(data));
