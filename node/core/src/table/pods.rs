//! A compact form of EndpointSlices. Endpoints outnumber everything else in a table, so their size matters.

use std::net::IpAddr;
use std::sync::Arc;

use crate::snapshot::{Endpoint, EndpointSlice};

/// The parts of an EndpointSlice that the table uses.
#[derive(Debug)]
pub(super) struct Slice {
    /// Name and number.
    pub(super) ports: Box<[(String, u16)]>,
    pub(super) pods: Box<[SliceEndpoint]>,
}

/// An [`Endpoint`]. Names of nodes and zones are shared.
#[derive(Clone, Debug)]
pub(super) struct SliceEndpoint {
    pub(super) address: IpAddr,
    pub(super) ready: bool,
    pub(super) serving: bool,
    pub(super) terminating: bool,
    /// Unix seconds, or 0 if unknown. It fits in the padding after the fields above.
    pub(super) ready_since: u32,
    pub(super) node: Option<Arc<str>>,
    pub(super) zone: Option<Arc<str>>,
    pub(super) pod: Option<Arc<str>>,
    hints: Option<Box<Hints>>,
}

#[derive(Clone, Debug)]
struct Hints {
    zones: Box<[String]>,
    nodes: Box<[String]>,
}

impl Slice {
    /// Converts a slice with its UDP ports if `udp` is set, otherwise its TCP ports. `known` returns an existing copy
    /// of a name to share.
    pub(super) fn of(slice: &EndpointSlice, udp: bool, known: impl Fn(&str) -> Option<Arc<str>>) -> Self {
        let ports = if udp { &slice.udp } else { &slice.ports };
        let mut names: Vec<Arc<str>> = Vec::new();
        let mut shared = |name: &Option<String>| {
            let name = name.as_deref()?;
            if let Some(met) = names.iter().find(|met| ***met == *name) {
                return Some(Arc::clone(met));
            }
            let name = known(name).unwrap_or_else(|| name.into());
            names.push(Arc::clone(&name));
            Some(name)
        };
        let pod = |endpoint: &Endpoint| SliceEndpoint::of(endpoint, &mut shared);
        Slice { ports: ports.as_slice().into(), pods: slice.endpoints.iter().map(pod).collect() }
    }
}

impl SliceEndpoint {
    pub(super) fn of(endpoint: &Endpoint, mut shared: impl FnMut(&Option<String>) -> Option<Arc<str>>) -> Self {
        let Endpoint { address, node, zone, pod, ready, serving, terminating, for_zones, for_nodes, ready_since } =
            endpoint;
        let hinted = !(for_zones.is_empty() && for_nodes.is_empty());
        let hints = || Hints { zones: for_zones.as_slice().into(), nodes: for_nodes.as_slice().into() };
        SliceEndpoint {
            address: *address,
            ready: *ready,
            serving: *serving,
            terminating: *terminating,
            ready_since: ready_since.and_then(|since| since.try_into().ok()).unwrap_or(0),
            node: shared(node),
            zone: shared(zone),
            pod: pod.as_deref().map(Arc::from),
            hints: hinted.then(|| Box::new(hints())),
        }
    }

    /// The zones whose clients should use it; empty is all.
    pub(super) fn for_zones(&self) -> &[String] {
        self.hints.as_ref().map_or(&[], |hints| &hints.zones)
    }

    /// The nodes whose clients should use it; empty is all.
    pub(super) fn for_nodes(&self) -> &[String] {
        self.hints.as_ref().map_or(&[], |hints| &hints.nodes)
    }
}
