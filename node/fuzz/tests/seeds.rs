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
    gossip,
    http2_paths,
    http_request,
    http_response,
    path,
    snippet,
    stored_state,
    tunnel_frames
);
