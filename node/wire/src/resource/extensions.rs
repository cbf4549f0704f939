//! The extensions of resources to bytes and back.
//!
//! They follow the resource's own message, and protobuf reads the two as one. The messages are declared here, because
//! generated types are public and could get no further field after a release.

use bytes::Bytes;
use meshgate_core::snapshot::{ClassDefault, Extensions, ForeignPolicy, MovedHosts, RemovedNode};
use meshgate_proto::snapshot as pb;
use prost::Message;

use super::access_rules::{self, AccessMessage, EndpointsMessage, unless_empty};
use super::authorization_rules::{self, IdentityMessage, RulesMessage};
use super::exposure::{self, ExposureMessage};
use super::extended_settings::{self, SettingsMessage};
use super::ingress_behavior::{self, BehaviorMessage};
use super::node_set::{self, NodeSetMessage};
use super::service_selector::{self, SelectorMessage};
use super::value::{DecodeError, Decoded, all, key};
use crate::commit::key_to_proto;

/// The field that every resource message has for the features that its reader needs.
#[derive(Message)]
struct Needs {
    #[prost(uint32, repeated, tag = "1")]
    needs: Vec<u32>,
}

/// The field that every resource message leaves free.
#[derive(Message)]
struct Envelope {
    #[prost(message, optional, tag = "2000")]
    extensions: Option<ExtensionsMessage>,
}

#[derive(Message)]
struct ExtensionsMessage {
    #[prost(uint32, repeated, tag = "1")]
    needs: Vec<u32>,
    #[prost(message, optional, tag = "2")]
    settings: Option<SettingsMessage>,
    #[prost(message, repeated, tag = "3")]
    class_defaults: Vec<ClassDefaultMessage>,
    #[prost(message, optional, tag = "4")]
    access: Option<AccessMessage>,
    #[prost(message, optional, tag = "5")]
    endpoints: Option<EndpointsMessage>,
    #[prost(uint32, optional, tag = "6")]
    trusted_hops: Option<u32>,
    #[prost(bool, tag = "7")]
    replaces_nginx: bool,
    #[prost(message, optional, tag = "8")]
    ingress: Option<BehaviorMessage>,
    #[prost(string, repeated, tag = "9")]
    log_fields: Vec<String>,
    #[prost(message, optional, tag = "10")]
    exposure: Option<ExposureMessage>,
    #[prost(string, repeated, tag = "11")]
    excluded: Vec<String>,
    #[prost(string, repeated, tag = "12")]
    host_addresses: Vec<String>,
    #[prost(message, optional, tag = "13")]
    pods: Option<SelectorMessage>,
    #[prost(uint32, repeated, tag = "37")]
    http_ports: Vec<u32>,
    #[prost(bool, tag = "14")]
    has_foreign_policy: bool,
    #[prost(bool, tag = "15")]
    is_foreign_policy_unknown: bool,
    #[prost(message, optional, tag = "16")]
    moved_hosts: Option<MovedHostsMessage>,
    #[prost(string, repeated, tag = "20")]
    ranges: Vec<String>,
    #[prost(string, repeated, tag = "21")]
    contested: Vec<String>,
    #[prost(message, optional, tag = "22")]
    authorization: Option<RulesMessage>,
    #[prost(message, optional, tag = "23")]
    network_identity: Option<IdentityMessage>,
    #[prost(string, optional, tag = "26")]
    zone: Option<String>,
    #[prost(message, optional, tag = "27")]
    node_selector: Option<pb::LabelSelector>,
    #[prost(message, optional, tag = "28")]
    node_set: Option<NodeSetMessage>,
    #[prost(message, repeated, tag = "34")]
    removed_nodes: Vec<RemovedNodeMessage>,
}

#[derive(Message)]
struct MovedHostsMessage {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(string, tag = "2")]
    gateway: String,
    #[prost(string, repeated, tag = "3")]
    hosts: Vec<String>,
}

#[derive(Message)]
struct ClassDefaultMessage {
    #[prost(string, tag = "1")]
    class: String,
    #[prost(string, tag = "2")]
    parameters: String,
    #[prost(message, optional, tag = "3")]
    policy: Option<pb::Key>,
}

#[derive(Message)]
struct RemovedNodeMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    uid: String,
    #[prost(uint64, tag = "3")]
    removed_at: u64,
}

/// Appends extensions to an encoded resource. Their needs also join the resource's own, which released peers check.
pub(super) fn append(resource: &[u8], extensions: &Extensions) -> Bytes {
    let needs: Vec<u32> = extensions.needs.iter().copied().collect();
    let message = ExtensionsMessage {
        needs: needs.clone(),
        settings: unless_empty(extended_settings::encode(extensions.settings.clone())),
        access: unless_empty(access_rules::encode(&extensions.access)),
        authorization: extensions.authorization.as_ref().map(authorization_rules::encode),
        network_identity: extensions.network_identity.clone().map(authorization_rules::encode_identity),
        endpoints: unless_empty((&extensions.endpoints).into()),
        trusted_hops: extensions.trusted_hops,
        log_fields: extensions.log_fields.clone(),
        replaces_nginx: extensions.replaces_nginx,
        node_selector: extensions.node_selector.as_ref().map(node_set::encode_selector),
        node_set: extensions.node_set.as_deref().map(node_set::encode),
        zone: extensions.zone.as_deref().map(str::to_owned),
        moved_hosts: extensions.moved_hosts.clone().map(encode_moved_hosts),
        ingress: unless_empty(ingress_behavior::encode(&extensions.ingress)),
        class_defaults: extensions.class_defaults.iter().map(encode_class_default).collect(),
        removed_nodes: extensions.removed_nodes.iter().map(encode_removed_node).collect(),
        exposure: unless_empty(exposure::encode(&extensions.exposure)),
        pods: extensions.pods.as_ref().map(service_selector::encode),
        http_ports: extensions.http_ports.iter().copied().map(u32::from).collect(),
        excluded: exposure::texts(&extensions.excluded),
        host_addresses: exposure::texts(&extensions.host_addresses),
        has_foreign_policy: extensions.foreign_policy == ForeignPolicy::Present,
        is_foreign_policy_unknown: extensions.foreign_policy == ForeignPolicy::Unknown,
        ranges: exposure::texts(&extensions.ranges),
        contested: exposure::texts(&extensions.contested),
    };
    let envelope = Envelope { extensions: Some(message) };
    [resource, &Needs { needs }.encode_to_vec(), &envelope.encode_to_vec()].concat().into()
}

/// Reads the extensions of an encoded resource.
pub(super) fn read(value: &[u8]) -> Decoded<Extensions> {
    let envelope = Envelope::decode(value).map_err(|error| DecodeError::Malformed(error.to_string()))?;
    let message = envelope.extensions.unwrap_or_default();
    let mut extensions = Extensions::default();
    extensions.needs.extend(message.needs);
    extensions.settings = extended_settings::decode(message.settings.unwrap_or_default());
    extensions.access = access_rules::decode(message.access.unwrap_or_default());
    extensions.authorization = message.authorization.map(authorization_rules::decode).transpose()?;
    extensions.network_identity = message.network_identity.map(authorization_rules::decode_identity);
    extensions.endpoints = message.endpoints.unwrap_or_default().into();
    extensions.trusted_hops = message.trusted_hops;
    extensions.log_fields = message.log_fields;
    extensions.replaces_nginx = message.replaces_nginx;
    extensions.node_selector = message.node_selector.map(node_set::decode_selector).transpose()?;
    extensions.node_set = message.node_set.map(node_set::decode).transpose()?;
    extensions.zone = message.zone.map(Into::into);
    extensions.moved_hosts = message.moved_hosts.map(decode_moved_hosts);
    extensions.ingress = ingress_behavior::decode(message.ingress.unwrap_or_default());
    extensions.class_defaults = all(message.class_defaults, decode_class_default)?;
    extensions.removed_nodes =
        message.removed_nodes.iter().map(|node| RemovedNode::new(&node.name, &node.uid, node.removed_at)).collect();
    extensions.exposure = exposure::decode(message.exposure.unwrap_or_default())?;
    extensions.pods = message.pods.map(service_selector::decode).transpose()?;
    extensions.http_ports = message.http_ports.into_iter().filter_map(|port| port.try_into().ok()).collect();
    // An entry in the notation of a later version excludes nothing.
    extensions.excluded = message.excluded.iter().filter_map(|entry| entry.parse().ok()).collect();
    extensions.host_addresses = exposure::addresses(message.host_addresses)?;
    if message.has_foreign_policy {
        extensions.foreign_policy = ForeignPolicy::Present;
    } else if message.is_foreign_policy_unknown {
        extensions.foreign_policy = ForeignPolicy::Unknown;
    }
    extensions.ranges = exposure::addresses(message.ranges)?;
    extensions.contested = exposure::addresses(message.contested)?;
    Ok(extensions)
}

fn encode_moved_hosts(moved: MovedHosts) -> MovedHostsMessage {
    MovedHostsMessage { namespace: moved.namespace, gateway: moved.gateway, hosts: moved.hosts.into_iter().collect() }
}

fn decode_moved_hosts(message: MovedHostsMessage) -> MovedHosts {
    let mut moved = MovedHosts::default();
    moved.namespace = message.namespace;
    moved.gateway = message.gateway;
    moved.hosts = message.hosts.into_iter().collect();
    moved
}

fn encode_removed_node(node: &RemovedNode) -> RemovedNodeMessage {
    RemovedNodeMessage { name: node.name.clone(), uid: node.uid.clone(), removed_at: node.removed_at }
}

fn encode_class_default(default: &ClassDefault) -> ClassDefaultMessage {
    ClassDefaultMessage {
        class: default.class.clone(),
        parameters: default.parameters.clone(),
        policy: Some(key_to_proto(&default.policy)),
    }
}

fn decode_class_default(message: ClassDefaultMessage) -> Decoded<ClassDefault> {
    Ok(ClassDefault::new(message.class, message.parameters, key(message.policy)?))
}
