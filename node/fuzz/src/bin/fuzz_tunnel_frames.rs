//! The libFuzzer binary for [`meshgate_fuzz::tunnel_frames`].

#![no_main]

use meshgate_fuzz::tunnel_frames::{check, seeds};

libfuzzer_sys::fuzz_target!(init: meshgate_fuzz::write_seeds(seeds), |input: &[u8]| check(input));
