//! Fuzz target: messages and tag filters of RocketMQ.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::rocketmq(data));
