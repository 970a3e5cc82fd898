//! Fuzz target: SQL-92 kafka_requests.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::kafka_request(data));
