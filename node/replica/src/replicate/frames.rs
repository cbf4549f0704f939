//! Converts the messages of the Sync stream to and from their protobuf form.

use std::time::Duration;

use bytes::Bytes;
use meshgate_core::replica::AppliedState as HeldState;
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::{FEATURES, HeldResource};
use meshgate_identity::{InstanceId, NodeName};
use meshgate_proto::replication as pb;
use meshgate_wire::{Commit, SignedHeader, head_id_from_proto, head_id_to_proto, key_from_proto, key_to_proto};
use pb::sync_request::Message as Request;
use pb::sync_response::Message as Response;

use super::acks::{Ack, MAX_NAMED};
use super::types::BindError;

/// Maximum characters of a text field in an acknowledgement.
const MAX_TEXT: usize = 1024;

/// A follower's first message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) instance: InstanceId,
    pub(super) held: SnapshotId,
    pub(super) fence: u64,
    pub(super) want_full: bool,
}

/// Encodes the first request.
pub(super) fn hello(node: &NodeName, instance: InstanceId, held: &HeldState, want_full: bool) -> pb::SyncRequest {
    request(Request::Hello(pb::Hello {
        node: node.to_string(),
        instance: instance.0,
        held: Some(head_id_to_proto(held.id)),
        routes_root: Bytes::copy_from_slice(&held.roots.0.0),
        endpoints_root: Bytes::copy_from_slice(&held.roots.1.0),
        fence: held.fence,
        features: FEATURES.to_vec(),
        want_full,
    }))
}

/// Decodes the first request.
pub(super) fn read_hello(message: &pb::SyncRequest) -> Option<Hello> {
    let Some(Request::Hello(hello)) = &message.message else { return None };
    Some(Hello {
        instance: InstanceId(hello.instance),
        held: head_id_from_proto(hello.held),
        fence: hello.fence,
        want_full: hello.want_full,
    })
}

/// Asks for a full snapshot.
pub(super) fn resend() -> pb::SyncRequest {
    request(Request::Resend(pb::Resend {}))
}

fn request(message: Request) -> pb::SyncRequest {
    pb::SyncRequest { message: Some(message) }
}

/// Encodes an acknowledgement.
pub(super) fn ack(ack: &Ack) -> pb::SyncRequest {
    let bind_error = |error: &BindError| pb::BindError {
        gateway: Some(key_to_proto(&error.gateway)),
        listener: error.listener.clone(),
        port: error.port.map_or(0, u32::from),
        address: error.address.clone(),
        message: short(&error.message),
    };
    let held = |held: &HeldResource| pb::Held { key: Some(key_to_proto(&held.key)), reason: short(&held.reason) };
    request(Request::Ack(pb::Ack {
        applied: Some(head_id_to_proto(ack.applied)),
        live: Some(head_id_to_proto(ack.live)),
        apply_us: u64::try_from(ack.took.as_micros()).unwrap_or(u64::MAX),
        held: ack.held.iter().map(held).collect(),
        held_total: u32::try_from(ack.held_total).unwrap_or(u32::MAX),
        bind_errors: ack.bind_errors.iter().map(bind_error).collect(),
        table_ok: ack.table_ok,
    }))
}

/// Decodes an acknowledgement. Long lists and texts are truncated, which bounds the memory that a follower can take.
pub(super) fn read_ack(message: pb::Ack) -> Ack {
    let applied = head_id_from_proto(message.applied);
    let held = message
        .held
        .into_iter()
        .take(MAX_NAMED)
        .filter_map(|held| Some(HeldResource { key: key_from_proto(held.key?)?, reason: short(&held.reason) }));
    let bind_errors = message.bind_errors.into_iter().take(MAX_NAMED).filter_map(|error| {
        Some(BindError {
            gateway: key_from_proto(error.gateway?)?,
            listener: short(&error.listener),
            port: u16::try_from(error.port).ok().filter(|port| *port > 0),
            address: short(&error.address),
            message: short(&error.message),
        })
    });
    Ack {
        applied,
        live: head_id_from_proto(message.live).min(applied),
        took: Duration::from_micros(message.apply_us),
        held: held.collect(),
        held_total: message.held_total as usize,
        bind_errors: bind_errors.collect(),
        table_ok: message.table_ok,
    }
}

fn short(text: &str) -> String {
    text.chars().take(MAX_TEXT).collect()
}

fn response(message: Response) -> pb::SyncResponse {
    pb::SyncResponse { message: Some(message) }
}

/// Encodes a delta for a follower that has `held`.
pub(super) fn delta(commit: &Commit, held: SnapshotId) -> pb::SyncResponse {
    response(Response::Delta(pb::Delta { base: Some(head_id_to_proto(held)), ..commit.to_proto() }))
}

/// Encodes the start of a full snapshot.
pub(super) fn start(head: &SignedHeader, leaves: usize, bytes: usize) -> pb::SyncResponse {
    let start = pb::SnapshotStart { head: Some(head.to_proto()), leaves: leaves as u64, bytes: bytes as u64 };
    response(Response::Start(start))
}

/// Encodes a chunk of a full snapshot.
pub(super) fn chunk(data: Bytes) -> pb::SyncResponse {
    response(Response::Chunk(pb::SnapshotChunk { data }))
}

/// Encodes the end of a full snapshot.
pub(super) fn end() -> pb::SyncResponse {
    response(Response::End(pb::SnapshotEnd {}))
}

/// Encodes a keep-alive, which carries the sender's snapshot version.
pub(super) fn announce(head: SnapshotId) -> pb::SyncResponse {
    response(Response::Announce(pb::Announce { head: Some(head_id_to_proto(head)) }))
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{Digest, Key, Kind};
    use prost::Message as _;

    use super::*;
    use crate::golden::frozen;

    const HELD: SnapshotId = SnapshotId { epoch: 3, rev: 70 };

    fn said() -> Ack {
        let key = |name| Key::new(Kind::Gateway, "shop", name);
        let (listener, address, message) = ("http".to_owned(), "192.0.2.1:80".to_owned(), "in use".to_owned());
        Ack {
            applied: HELD,
            live: SnapshotId { epoch: 3, rev: 69 },
            took: Duration::from_micros(1234),
            held: vec![HeldResource { key: key("old"), reason: "newer".to_owned() }],
            held_total: 7,
            bind_errors: vec![BindError { gateway: key("web"), listener, port: Some(8080), address, message }],
            table_ok: true,
        }
    }

    #[test]
    fn requests_of_version_1_are_understood() {
        let read = |name, now: &pb::SyncRequest| {
            pb::SyncRequest::decode(&frozen("sync", name, &now.encode_to_vec())[..]).unwrap()
        };
        let held = HeldState { id: HELD, roots: (Digest([1; 32]), Digest([2; 32])), fence: 4 };
        let greeting = read("hello", &hello(&"node-a".into(), InstanceId(u64::MAX - 1), &held, true));
        let expected = Hello { instance: InstanceId(u64::MAX - 1), held: HELD, fence: 4, want_full: true };
        assert_eq!(read_hello(&greeting), Some(expected));
        let Some(Request::Ack(told)) = read("ack", &ack(&said())).message else { panic!("an acknowledgement") };
        // Version 1 does not say which port could not be bound.
        let mut expected = said();
        expected.bind_errors.iter_mut().for_each(|error| error.port = None);
        assert_eq!(read_ack(told), expected);
        let Some(Request::Ack(told)) = ack(&said()).message else { panic!("an acknowledgement") };
        assert_eq!(read_ack(told), said());
        assert!(matches!(read("resend", &resend()).message, Some(Request::Resend(_))));
    }

    #[test]
    fn a_recorded_redirect_opens_a_recorded_batch() {
        let mut redirect = pb::Redirect::default();
        redirect.relay = "node-b".to_owned();
        (redirect.stream, redirect.ticket, redirect.key) = (5, 6, vec![7; 32].into());
        let recorded = pb::Redirect::decode(&frozen("follow", "redirect", &redirect.encode_to_vec())[..]).unwrap();
        assert_eq!(recorded, redirect);
        let Some(Request::Ack(told)) = ack(&said()).message else { panic!("an acknowledgement") };
        let mut batch = pb::FollowRequest::default();
        batch.relayed.push(meshgate_wire::AckSeal::new(&redirect).unwrap().seal(Some(&told)));
        batch.left.push(8);
        let batch = pb::FollowRequest::decode(&frozen("follow", "batch", &batch.encode_to_vec())[..]).unwrap();
        assert!(meshgate_wire::AckSeal::new(&recorded).unwrap().verify(&batch.relayed[0]));
        assert_eq!(read_ack(pb::Ack::decode(batch.relayed[0].ack.clone()).unwrap()), said());
        assert_eq!((batch.relayed[0].ticket, &batch.left[..]), (6, &[8][..]));
    }

    #[test]
    fn responses_of_version_1_are_understood() {
        let read = |name, now: &pb::SyncResponse| {
            let response = pb::SyncResponse::decode(&frozen("sync", name, &now.encode_to_vec())[..]).unwrap();
            assert_eq!(response, *now, "{name}: nothing but new fields may be added");
        };
        let head = meshgate_core::snapshot::SnapshotHeader {
            mesh_id: "mesh-1".to_owned(),
            id: HELD,
            routes_root: Digest([1; 32]),
            endpoints_root: Digest([2; 32]),
        };
        let head = meshgate_wire::encode_head(&head);
        let signed = SignedHeader::from_parts(head, Bytes::from_static(&[3; 64]), Bytes::from_static(b"certificate"));
        let signed = signed.unwrap();
        let gone = meshgate_wire::LeafChange { key: Key::new(Kind::Service, "shop", "gone"), value: None };
        let commit = Commit { head: signed.clone(), base: SnapshotId { epoch: 2, rev: 9 }, changes: vec![gone] };
        read("delta", &delta(&commit, commit.base));
        read("start", &start(&signed, 5, 678));
        read("chunk", &chunk(Bytes::from_static(b"part")));
        read("end", &end());
        read("announce", &announce(HELD));
    }
}
