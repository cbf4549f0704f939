//! Node selectors and node sets to messages and back.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshgate_core::snapshot::{NodeSelector, NodeSet};
use meshgate_proto::snapshot as pb;
use prost::Message;

use super::labels::{selector, selector_to_proto};
use super::value::{Decoded, all, key, malformed};
use crate::commit::key_to_proto;

#[derive(Message)]
pub(super) struct NodeSetMessage {
    #[prost(message, required, tag = "1")]
    selector: pb::LabelSelector,
    #[prost(string, repeated, tag = "2")]
    members: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    leaving: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    leaving_gateways: Vec<pb::Key>,
    #[prost(bytes = "vec", repeated, tag = "5")]
    keys: Vec<Vec<u8>>,
    #[prost(string, tag = "6")]
    generation: String,
    #[prost(btree_map = "string, uint64", tag = "7")]
    retired: BTreeMap<String, u64>,
    #[prost(string, repeated, tag = "8")]
    replaced: Vec<String>,
}

pub(super) fn encode_selector(nodes: &NodeSelector) -> pb::LabelSelector {
    selector_to_proto(nodes.labels())
}

pub(super) fn decode_selector(message: pb::LabelSelector) -> Decoded<NodeSelector> {
    Ok(NodeSelector::new(selector(message)?.requirements))
}

pub(super) fn encode(set: &NodeSet) -> NodeSetMessage {
    NodeSetMessage {
        selector: encode_selector(&set.selector),
        members: set.members.iter().cloned().collect(),
        leaving: set.leaving.iter().cloned().collect(),
        leaving_gateways: set.leaving_gateways.iter().map(key_to_proto).collect(),
        keys: set.keys.iter().map(|hash| hash.to_vec()).collect(),
        generation: set.generations.current.clone(),
        retired: set.generations.retired.clone(),
        replaced: set.generations.replaced.clone(),
    }
}

pub(super) fn decode(message: NodeSetMessage) -> Decoded<Arc<NodeSet>> {
    let mut set = NodeSet::default();
    set.selector = decode_selector(message.selector)?;
    set.members.extend(message.members);
    set.leaving.extend(message.leaving);
    set.leaving_gateways.extend(all(message.leaving_gateways, |gateway| key(Some(gateway)))?);
    set.keys = all(message.keys, |hash: Vec<u8>| hash.try_into().map_err(|_| malformed("a key hash is not 32 bytes")))?;
    set.generations.current = message.generation;
    set.generations.retired = message.retired;
    set.generations.replaced = message.replaced;
    Ok(Arc::new(set))
}
