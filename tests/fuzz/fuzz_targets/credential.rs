//! Fuzz target: tokens, key sets and SCRAM messages.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::credential(data));
