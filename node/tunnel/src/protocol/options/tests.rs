//! Golden bytes of 0.3.0. Never change them.

use super::*;

#[test]
fn stream_options_keep_their_bytes() {
    let options = StreamOptions::new(Framing::Framed, Some(Resumable { id: 2, window: 3, is_protected: true }));
    assert_eq!(options.encode_to_vec(), b"\xa0\x06\x01\xb2\x06\x0d\x09\x02\0\0\0\0\0\0\0\x10\x03\x18\x01");
}
