//! Fuzz target: frames of STOMP, and the WebSocket around them.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::stomp(data));
