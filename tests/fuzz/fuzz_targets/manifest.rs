//! Fuzz target: manifests of resources.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| weir_fuzz::manifest(data));
