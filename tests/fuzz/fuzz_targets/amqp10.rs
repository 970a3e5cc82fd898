//! Fuzz target: frames and messages of AMQP 1.0.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::amqp10(data));
