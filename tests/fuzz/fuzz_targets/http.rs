//! Fuzz target: requests to an HTTP listener, CloudEvents, and the frames of WebSocket clients.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_http::api::decode_all(data));
