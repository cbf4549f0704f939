//! Fuzz targets for the parsers that meshgate implements itself. `node/fuzz/run` builds and runs them.
//!
//! Each public module is one target. Its `check` function panics if an input violates one of the properties in the
//! module's header, and its `seeds` function returns the initial corpus. The libFuzzer binaries in `src/bin` only call
//! these two, so the checks compile and are tested without libFuzzer.

pub mod chunked_body;
pub mod client_hello;
pub mod dns_response;
pub mod gossip;
pub mod http2_paths;
pub mod http_request;
pub mod http_response;
pub mod indexed_head;
pub mod path;
pub mod snippet;
pub mod stored_state;
pub mod tunnel_frames;

mod calico_selector;
mod cni_json;
mod http_peer;
mod rejected_head;
mod stream;
mod testdata;

use std::path::Path;

/// Writes the seeds into the folder that `MESHGATE_FUZZ_CORPUS` names, if it is set.
///
/// # Panics
/// A file cannot be written.
pub fn write_seeds(seeds: fn() -> Vec<Vec<u8>>) {
    let Some(corpus) = std::env::var_os("MESHGATE_FUZZ_CORPUS") else { return };
    for (index, seed) in seeds().iter().enumerate() {
        std::fs::write(Path::new(&corpus).join(format!("seed-{index}")), seed).expect("the corpus is writable");
    }
}
