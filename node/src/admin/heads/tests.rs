//! Golden bytes of 0.3.0. Never change them.

use super::*;

#[test]
fn a_list_of_heads_keeps_its_bytes() {
    let head = Head { node: "n".into(), instance: 2, epoch: 3, rev: 4, root: "r".into(), held: None };
    assert_eq!(Heads { heads: vec![head] }.encode_to_vec(), b"\x0a\x0c\x0a\x01n\x10\x02\x18\x03\x20\x04\x2a\x01r");
}
