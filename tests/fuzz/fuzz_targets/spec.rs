//! Fuzz target: specifications of topics and subscriptions.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::spec(data));
