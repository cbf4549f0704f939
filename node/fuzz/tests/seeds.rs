//! Runs every target on its seeds, so that the checks keep working between fuzzing runs.

macro_rules! replay {
    ($($target:ident),*) => {$(
        #[test]
        fn $target() {
            let seeds = meshgate_fuzz::$target::seeds();
            assert!(!seeds.is_empty());
            for seed in seeds {
                for length in [0, seed.len() / 2, seed.len() - 1, seed.len()] {
                    meshgate_fuzz::$target::check(&seed[..length]);
                }
            }
        }
    )*};
}

replay!(
    chunked_body,
    client_hello,
    dns_response,
    gossip,
    http2_paths,
    http_request,
    http_response,
    indexed_head,
    path,
    snippet,
    stored_state,
    tunnel_frames
);

/// A head in normal form differs from one that is not by a single byte, so every such change of each seed is tried.
#[test]
fn indexed_head_with_one_byte_changed() {
    for seed in meshgate_fuzz::indexed_head::seeds() {
        for at in 2..seed.len() {
            let (before, after) = seed.split_at(at);
            meshgate_fuzz::indexed_head::check(&[before, &after[1..]].concat());
            for byte in *b"\0\t\n\r \"#%,./0:<?A\\_`{\x7f\x80" {
                meshgate_fuzz::indexed_head::check(&[before, &[byte], after].concat());
                meshgate_fuzz::indexed_head::check(&[before, &[byte], &after[1..]].concat());
            }
        }
    }
}
