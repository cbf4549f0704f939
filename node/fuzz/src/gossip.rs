//! Gossip: the signed values that describe a node, and the filter for the node IDs in a message.
//!
//! - A value without a valid signature is rejected.
//! - A signed value is accepted only if it names its signer and fits the size limit. The harness signs the fuzzer's
//!   payload, so that the parser behind the signature check is reached.
//! - Accepted node metadata is unchanged after signing and verifying it again.
//! - The filter only removes IDs, is idempotent, and keeps a message that the gossip library can read readable.
//! - A message about the directory neither adds nor removes a member without a signature.

use std::sync::LazyLock;

use meshgate_identity::{InstanceId, NodeIdentity, RunDir};
use meshgate_replica::gossip::{MAX_METADATA_BYTES, fuzzing};

use crate::testdata;

/// The node that the golden payload names.
const NODE: &str = "a";

static IDENTITY: LazyLock<NodeIdentity> = LazyLock::new(|| {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let run = RunDir::open(folder.path().join("run")).expect("a mesh CA");
    NodeIdentity::issue(&run, NODE.into(), InstanceId(1)).expect("a node certificate")
});

/// The metadata of the directory's member, with a revision.
static MEMBER: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let (_, payload) = testdata::messages("gossip").swap_remove(0);
    [&br#"{"revision":1,"#[..], &payload[1..]].concat()
});

/// Checks one input. Its first byte chooses the parser.
pub fn check(input: &[u8]) {
    match input {
        [0, payload @ ..] => check_payload(payload),
        [1, values @ ..] => check_unsigned(&String::from_utf8_lossy(values)),
        [2, message @ ..] => check_message(message),
        [3, message @ ..] => assert_eq!(fuzzing::receive_directory_message(&IDENTITY, &MEMBER, message), 1),
        _ => {}
    }
}

fn check_payload(payload: &[u8]) {
    let Some(metadata) = fuzzing::sign_and_verify(&IDENTITY, payload) else { return };
    assert!(payload.len() <= MAX_METADATA_BYTES);
    assert_eq!(metadata.node, *IDENTITY.node());
    // Signing fails if the fields that the payload omitted take it over the size limit.
    if let Some((value, certificate)) = fuzzing::sign(&IDENTITY, &metadata) {
        assert_eq!(fuzzing::verify(&IDENTITY, value, certificate), Some(metadata));
    }
}

/// The key is generated at startup, so no input contains a valid signature.
fn check_unsigned(values: &str) {
    let (value, certificate) = values.split_once(' ').unwrap_or((values, ""));
    assert_eq!(fuzzing::verify(&IDENTITY, value.to_owned(), certificate.to_owned()), None);
}

fn check_message(message: &[u8]) {
    let Some((admitted, removed)) = fuzzing::filter_message(message) else {
        return assert!(!fuzzing::is_readable(message), "the filter rejected a valid message");
    };
    assert!(if removed == 0 { admitted == message } else { admitted.len() < message.len() });
    assert_eq!(fuzzing::is_readable(&admitted), fuzzing::is_readable(message));
    assert_eq!(fuzzing::filter_message(&admitted), Some((admitted, 0)));
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![b"\x01e30.c2lnbmF0dXJl MAMCAQE".to_vec()];
    for (_, payload) in testdata::messages("gossip") {
        let newer_fields = br#"{"more_addresses":["fd00::1"],"authorities":["0badcafe"],"settled":true,"#;
        seeds.push([&[0][..], newer_fields, &payload[1..]].concat());
        seeds.push([&[0][..], &payload].concat());
    }
    // 70 generations of one node are more than the filter admits.
    seeds.extend([1, 70].map(|generations| [vec![2], fuzzing::syn_message(generations)].concat()));
    seeds.extend(fuzzing::directory_messages(&IDENTITY).map(|message| [vec![3], message].concat()));
    seeds
}
