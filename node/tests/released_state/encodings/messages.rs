//! The state of a connection that outlives its process, the file of affinities, and the calls about new pods.

use std::fs;
use std::time::Duration;

use meshgate_ambient::peer::Affinities;
use meshgate_core::resume::Checkpoint;
use meshgate_core::snapshot::{Key, Kind, MeshMode, Sandbox, SnapshotId};
use meshgate_replica::replicate::new_pods::{CurrentHead, LaggingNodes, SandboxList, encode_sandboxes};
use meshgate_runtime::migration::Saved;
use prost::Message as _;

use super::{assert_bytes, list, some};

#[test]
fn a_saved_connection_keeps_its_bytes() {
    let mut saved = with!(Saved {
        is_flow: true,
        session: Some("session".into()),
        stream: Some("stream".into()),
        source: some("10.244.0.2:5353"),
        moves: 2
    });
    saved.set_checkpoints([with!(Checkpoint {
        start: 3,
        bytes: b"unsent".into(),
        urgent: list("4 5"),
        written: 6,
        is_shut_down: true
    })]);
    // The fields for a crash are private, so they are set as bytes and read from the debug output.
    saved.merge(&b"\x30\x07\x42\x06\x08\x08\x10\x09\x18\x0a"[..]).unwrap();
    let decoded = format!("{:?}", Saved::decode(assert_bytes("saved-connection", &saved.encode_to_vec())).unwrap());
    assert_eq!(decoded, format!("{saved:?}"));
    for field in ["crashes: 7", "owner: 8", "written_before: 9", "read_before: 10"] {
        assert!(decoded.contains(field), "{field} is not in {decoded}");
    }
}

#[test]
fn the_file_of_affinities_is_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, r#"{"10.244.0.2":{"cart":{"endpoint":7,"last_used":1}}}"#).unwrap();
    let affinities = Affinities::default();
    affinities.load(file.path()).unwrap();
    assert_eq!(affinities.get([10, 244, 0, 2].into(), "cart", Duration::MAX), Some(7));
}

#[test]
fn the_calls_about_new_pods_keep_their_bytes() {
    let head = SnapshotId { epoch: 2, rev: 3 };
    let current = CurrentHead::decode(assert_bytes("current-head", &CurrentHead::to_bytes(head, true))).unwrap();
    assert_eq!(current.head(), head);
    assert!(current.is_complete);

    let lagging =
        LaggingNodes::decode(assert_bytes("lagging-nodes", &LaggingNodes::to_bytes(list("a b"), true))).unwrap();
    assert_eq!(lagging.nodes, ["a", "b"]);
    assert!(lagging.is_busy);

    let pod = Key::new(Kind::Workload, "shop", "cart");
    let sandboxes = vec![Sandbox::new(pod, some("1f0c"), list("10.244.0.2 fd00::2"), MeshMode::Permissive)];
    let mut report = SandboxList::decode(encode_sandboxes(Some(&sandboxes))).unwrap();
    report.sent = 4;
    let report = SandboxList::decode(assert_bytes("sandboxes", &report.encode_to_vec())).unwrap();
    assert_eq!(report.validate().unwrap(), Some(sandboxes));
}
