//! Fuzz target: filters of Pub/Sub, and foreign names.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::pubsub_filter(data));
