//! The libFuzzer binary for [`meshgate_fuzz::indexed_head`].

#![no_main]

use meshgate_fuzz::indexed_head::{check, seeds};

libfuzzer_sys::fuzz_target!(init: meshgate_fuzz::write_seeds(seeds), |input: &[u8]| check(input));
