//! Fuzz target: requests, channel messages, records and batches of transactions.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::transaction(data));
