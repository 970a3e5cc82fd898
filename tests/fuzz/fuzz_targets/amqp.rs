//! Fuzz target: frames and tables of AMQP 0-9-1.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::amqp(data));
