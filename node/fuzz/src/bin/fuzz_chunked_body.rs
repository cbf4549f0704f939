//! The libFuzzer binary for [`meshgate_fuzz::chunked_body`].

#![no_main]

use meshgate_fuzz::chunked_body::{check, seeds};

libfuzzer_sys::fuzz_target!(init: meshgate_fuzz::write_seeds(seeds), |input: &[u8]| check(input));
