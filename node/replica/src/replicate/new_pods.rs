//! The forwarded calls about new pods. A peer that lacks them responds that the method is unknown.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use meshgate_core::replica::{MAX_OUTSIDE_ADDRESSES, OutsideList};
use meshgate_core::snapshot::{Key, Kind, MAX_SANDBOXES, MeshMode, Sandbox, SnapshotId};
use meshgate_identity::InstanceId;
use prost::Message;

use super::types::ForwardError;

/// Gives the leader the caller's [`SandboxList`], followed by its [`Circumstances`]. The leader responds with the
/// [`LaggingNodes`] once the others know the result.
pub const REPORT_SANDBOXES: &str = "report_sandboxes";
/// Gives the leader the caller's [`Circumstances`], and asks for its [`CurrentHead`].
pub const CURRENT_HEAD: &str = "current_head";
/// Asks a gateway for the [`SandboxList`] of its enrolled pods.
pub const LIST_SANDBOXES: &str = "list_sandboxes";
/// Gives a gateway the [`SandboxList`] of the caller's enrolled pods that it may not know. The response is empty.
pub const ANNOUNCE_SANDBOXES: &str = "announce_sandboxes";

/// The longest name in Kubernetes.
const MAX_NAME: usize = 253;

/// The leader's head, with all that it had heard of when it was asked.
#[derive(Message)]
pub struct CurrentHead {
    #[prost(uint64, tag = "1")]
    epoch: u64,
    #[prost(uint64, tag = "2")]
    rev: u64,
    /// Whether it has every enrolled pod that may be running.
    #[prost(bool, tag = "3")]
    pub is_complete: bool,
}

/// The live gateways that have not confirmed the result of a report.
#[derive(Message)]
#[non_exhaustive]
pub struct LaggingNodes {
    /// The names of those that must know the caller's new pods before these start.
    #[prost(string, repeated, tag = "1")]
    pub nodes: Vec<String>,
    /// The leader has the report, but the caller's new pods cannot start yet. The caller should repeat it.
    #[prost(bool, tag = "2")]
    pub is_busy: bool,
    /// The names of some others, whose strict pods cannot send plain text to the new pods. The caller tries to tell
    /// them, for the sake of their permissive pods, but starts its pods even if that fails.
    #[prost(string, repeated, tag = "3")]
    pub harmless: Vec<String>,
}

/// What lets strict pods start while a gateway lags. Its tags continue those of [`SandboxList`], so that both can be
/// decoded from one body. Peers of 0.3.0 and earlier neither send nor read it.
#[derive(Message)]
#[non_exhaustive]
pub struct Circumstances {
    #[prost(message, optional, tag = "4")]
    outside: Option<OutsideMessage>,
    /// The positions in the [`SandboxList`] of the pods that wait for no gateway any more.
    #[prost(uint32, repeated, tag = "5")]
    started: Vec<u32>,
    #[prost(uint64, tag = "6")]
    unasked_for_millis: u64,
}

#[derive(Message)]
struct OutsideMessage {
    #[prost(fixed64, tag = "1")]
    instance: u64,
    #[prost(uint64, tag = "2")]
    serial: u64,
    #[prost(bool, tag = "3")]
    is_complete: bool,
    #[prost(string, repeated, tag = "4")]
    addresses: Vec<String>,
}

impl Circumstances {
    /// With the caller's list of addresses outside the mesh.
    pub fn new(instance: InstanceId, list: &OutsideList) -> Self {
        let addresses = list.addresses.iter().flatten().map(IpAddr::to_string).collect();
        let outside = OutsideMessage {
            instance: instance.0,
            serial: list.serial,
            is_complete: list.addresses.is_some(),
            addresses,
        };
        Circumstances { outside: Some(outside), ..Circumstances::default() }
    }

    /// Encodes the body of [`CURRENT_HEAD`].
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Encodes the body of [`REPORT_SANDBOXES`]. `started` are the pods that wait for no gateway any more.
    pub fn into_report(mut self, sandboxes: Option<&[Sandbox]>, started: &[Sandbox], unasked_for: Duration) -> Bytes {
        let all = (0..).zip(sandboxes.into_iter().flatten());
        self.started = all.filter(|(_, sandbox)| started.contains(sandbox)).map(|(position, _)| position).collect();
        self.unasked_for_millis = unasked_for.as_millis() as u64;
        [encode_sandboxes(sandboxes), self.to_bytes()].concat().into()
    }

    /// The caller's process and its list. A list with a malformed address counts as too long.
    pub fn outside_list(&self) -> Option<(InstanceId, OutsideList)> {
        let outside = self.outside.as_ref()?;
        let enough = outside.addresses.iter().take(MAX_OUTSIDE_ADDRESSES + 1);
        let addresses: Option<Vec<IpAddr>> = enough.map(|address| address.parse().ok()).collect();
        Some((
            InstanceId(outside.instance),
            OutsideList::new(outside.serial, addresses.filter(|_| outside.is_complete)),
        ))
    }

    /// The pods of the report that still wait.
    pub fn starting(&self, sandboxes: Vec<Sandbox>) -> Vec<Sandbox> {
        let all = (0..).zip(sandboxes);
        all.filter(|(position, _)| self.started.binary_search(position).is_err()).map(|(_, sandbox)| sandbox).collect()
    }

    /// The time for which the caller has run without getting [`LIST_SANDBOXES`].
    pub fn unasked_for(&self) -> Duration {
        Duration::from_millis(self.unasked_for_millis)
    }
}

/// The sandboxes of a node.
#[derive(Message)]
pub struct SandboxList {
    /// Microseconds on the node's clock.
    #[prost(uint64, tag = "1")]
    pub sent: u64,
    /// False if the node cannot tell which sandboxes it has.
    #[prost(bool, tag = "2")]
    is_known: bool,
    #[prost(message, repeated, tag = "3")]
    sandboxes: Vec<SandboxMessage>,
}

#[derive(Message)]
struct SandboxMessage {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, optional, tag = "3")]
    uid: Option<String>,
    #[prost(string, repeated, tag = "4")]
    addresses: Vec<String>,
    #[prost(string, tag = "5")]
    mode: String,
}

impl LaggingNodes {
    /// Encodes a response.
    pub fn to_bytes(nodes: Vec<String>, is_busy: bool) -> Bytes {
        LaggingNodes { nodes, is_busy, harmless: Vec::new() }.into()
    }
}

impl From<LaggingNodes> for Bytes {
    fn from(response: LaggingNodes) -> Bytes {
        response.encode_to_vec().into()
    }
}

impl CurrentHead {
    /// Encodes a response.
    pub fn to_bytes(head: SnapshotId, is_complete: bool) -> Bytes {
        CurrentHead { epoch: head.epoch, rev: head.rev, is_complete }.encode_to_vec().into()
    }

    /// The head.
    pub fn head(&self) -> SnapshotId {
        SnapshotId { epoch: self.epoch, rev: self.rev }
    }
}

/// Decodes a message of this module.
///
/// # Errors
/// The body is malformed.
pub fn decode<M: Message + Default>(body: Bytes) -> Result<M, ForwardError> {
    M::decode(body).map_err(|error| ForwardError::Invalid(error.to_string()))
}

/// Encodes a [`SandboxList`]. `None` means that the node cannot tell.
pub fn encode_sandboxes(sandboxes: Option<&[Sandbox]>) -> Bytes {
    let message = |sandbox: &Sandbox| SandboxMessage {
        namespace: sandbox.pod.namespace.to_string(),
        name: sandbox.pod.name.to_string(),
        uid: sandbox.uid.clone(),
        addresses: sandbox.addresses.iter().map(IpAddr::to_string).collect(),
        mode: sandbox.mode.name().to_owned(),
    };
    let list = SandboxList {
        sent: SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64),
        is_known: sandboxes.is_some(),
        sandboxes: sandboxes.into_iter().flatten().take(MAX_SANDBOXES).map(message).collect(),
    };
    list.encode_to_vec().into()
}

impl SandboxList {
    /// The sandboxes, if the node can tell.
    ///
    /// # Errors
    /// There are too many, or one has an invalid name or addresses.
    pub fn validate(self) -> Result<Option<Vec<Sandbox>>, ForwardError> {
        if self.sandboxes.len() > MAX_SANDBOXES {
            return Err(ForwardError::Invalid(format!("more than {MAX_SANDBOXES} sandboxes")));
        }
        self.is_known.then(|| self.sandboxes.into_iter().map(SandboxMessage::validate).collect()).transpose()
    }
}

impl SandboxMessage {
    fn validate(self) -> Result<Sandbox, ForwardError> {
        if [&self.namespace, &self.name].into_iter().chain(&self.uid).any(|text| text.len() > MAX_NAME) {
            return Err(ForwardError::Invalid(format!("a sandbox has a name of more than {MAX_NAME} bytes")));
        }
        let pod = Key::new(Kind::Workload, &self.namespace, &self.name);
        let parsed: Result<Vec<IpAddr>, _> = self.addresses.iter().map(|address| address.parse()).collect();
        let addresses = parsed.unwrap_or_default();
        match addresses[..] {
            [_] => {}
            [one, other] if one.is_ipv4() != other.is_ipv4() => {}
            _ => return Err(ForwardError::Invalid(format!("{pod}: addresses: expected one for each IP family"))),
        }
        Ok(Sandbox::new(pod, self.uid, addresses, MeshMode::named(&self.mode).unwrap_or(MeshMode::Strict)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_with_and_without_its_circumstances() {
        let sandboxes = [1, 2, 3].map(|host| {
            let pod = Key::new(Kind::Workload, "shop", &format!("pod-{host}"));
            Sandbox::new(pod, None, vec![IpAddr::from([10, 0, 0, host])], MeshMode::Strict)
        });
        let list = OutsideList::new(7, Some(vec![IpAddr::from([10, 9, 0, 1])]));
        let unasked_for = Duration::from_secs(30);
        let report =
            Circumstances::new(InstanceId(1), &list).into_report(Some(&sandboxes), &sandboxes[..2], unasked_for);
        assert_eq!(decode::<SandboxList>(report.clone()).unwrap().validate().unwrap().unwrap(), sandboxes);
        let new: Circumstances = decode(report).unwrap();
        assert_eq!((new.outside_list(), new.unasked_for()), (Some((InstanceId(1), list)), unasked_for));
        assert_eq!(new.starting(sandboxes.to_vec()), sandboxes[2..]);
        let released: Circumstances = decode(encode_sandboxes(Some(&sandboxes))).unwrap();
        assert_eq!((released.outside_list(), released.unasked_for()), (None, Duration::ZERO));
        assert_eq!(released.starting(sandboxes.to_vec()), sandboxes);
    }
}
