//! The libFuzzer binary for [`meshgate_fuzz::dns_response`].

#![no_main]

use meshgate_fuzz::dns_response::{check, seeds};

libfuzzer_sys::fuzz_target!(init: meshgate_fuzz::write_seeds(seeds), |input: &[u8]| check(input));
