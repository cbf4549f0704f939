//! Golden bytes of 0.3.0. Never change them.

use super::*;

#[test]
fn a_description_keeps_its_bytes() {
    let of_pod = Encoded {
        node: "n".into(),
        id: 2,
        header: "h".into(),
        is_other_protected: true,
        account: vec!["shop".into(), "web".into()],
        of_host: "o".into(),
        ..Encoded::default()
    };
    assert_eq!(
        of_pod.encode_to_vec(),
        b"\x0a\x01n\x11\x02\0\0\0\0\0\0\0\x1a\x01h\x20\x01\x32\x04shop\x32\x03web\x3a\x01o"
    );
    assert_eq!(Encoded { is_for_node: true, ..Encoded::default() }.encode_to_vec(), b"\x28\x01");
}
