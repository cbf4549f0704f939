//! Helpers shared by the benchmarks: a certificate, a scratch folder, child processes, `/proc` statistics and a PRNG.

pub mod certificate;
pub mod child;
pub mod folder;
pub mod process;
pub mod random;
