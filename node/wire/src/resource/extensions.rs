//! Encodes and decodes extensions: the fields of resources that are in no `.proto` file.
//!
//! They follow the resource's own message, and protobuf reads the two as one. The messages are declared here, because
//! generated types are public and could get no further field after a release.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meshgate_core::resource::{EndpointPicker, GatewayOptions, Pod, Resource};
use meshgate_core::sleep::SleepState;
use meshgate_core::snapshot::{ClassDefault, ForeignPolicy, Kind, MovedHosts, RemovedNode};
use meshgate_proto::snapshot as pb;
use prost::Message;

use super::access_rules::{self, AccessMessage, EndpointsMessage, unless_empty};
use super::authorization_rules::{self, IdentityMessage, RulesMessage};
use super::exposure::{self, ExposureMessage};
use super::extended_settings::{self, SettingsMessage};
use super::filter;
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
    #[prost(bool, tag = "53")]
    generates_request_id: bool,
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
    #[prost(btree_map = "uint32, string", tag = "47")]
    alpn_protocols: BTreeMap<u32, String>,
    #[prost(uint64, optional, tag = "54")]
    endpoint_wait_millis: Option<u64>,
    /// The position in [`SleepState::ALL`].
    #[prost(uint32, optional, tag = "55")]
    sleep: Option<u32>,
    #[prost(message, optional, tag = "56")]
    picker: Option<PickerMessage>,
    #[prost(message, repeated, tag = "57")]
    pickers: Vec<pb::AuthTarget>,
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
struct PickerMessage {
    #[prost(message, optional, tag = "1")]
    target: Option<pb::AuthTarget>,
    #[prost(bool, tag = "2")]
    fails_open: bool,
    #[prost(bool, tag = "3")]
    is_plain_text: bool,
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

/// Appends the extensions of a resource to its own message. A resource without any gets no further bytes.
pub(super) fn append(bytes: &mut Vec<u8>, resource: &Resource) {
    if let Some(message) = unless_empty(encode(resource)) {
        append_needs(bytes, message.needs.clone());
        bytes.extend(Envelope { extensions: Some(message) }.encode_to_vec());
        bytes.shrink_to_fit();
    }
}

/// Adds needs to a resource's own message, where the peers that skip extensions check them.
pub(crate) fn append_needs(bytes: &mut Vec<u8>, needs: Vec<u32>) {
    bytes.extend(Needs { needs }.encode_to_vec());
}

#[deny(clippy::wildcard_enum_match_arm)]
fn encode(resource: &Resource) -> ExtensionsMessage {
    let mut message = ExtensionsMessage::default();
    match resource {
        Resource::Gateway(gateway) => {
            let options = gateway.options.clone();
            message.trusted_hops = options.trusted_hops;
            message.log_fields = options.log_fields;
            message.generates_request_id = options.generates_request_id;
            message.replaces_nginx = options.replaces_nginx;
            message.moved_hosts = options.moved_hosts.map(encode_moved_hosts);
            message.node_selector = options.node_selector.as_ref().map(node_set::encode_selector);
            message.network_identity = options.network_identity.map(authorization_rules::encode_identity);
        }
        Resource::Route(route) => {
            message.ingress = unless_empty(ingress_behavior::encode(&route.ingress));
            message.pickers = route.pickers.iter().map(filter::encode::target).collect();
        }
        Resource::Service(service) => {
            message.exposure = service.exposure.as_deref().map(exposure::encode).and_then(unless_empty);
            message.pods = service.selector.as_deref().map(service_selector::encode);
            message.http_ports = service.http_ports.iter().copied().map(u32::from).collect();
            message.endpoint_wait_millis = service.endpoint_wait.map(|wait| wait.as_millis() as u64);
            message.sleep = SleepState::ALL.iter().position(|it| Some(*it) == service.sleep).map(|at| at as u32);
            message.picker = service.picker.as_deref().map(encode_picker);
            message.alpn_protocols =
                service.alpn_protocols.iter().map(|(port, id)| (u32::from(*port), id.clone())).collect();
        }
        Resource::Pod(pod) => {
            message.excluded = exposure::texts(&pod.exclusions);
            message.host_addresses = exposure::texts(&pod.host_addresses);
            message.has_foreign_policy = pod.foreign_policy == ForeignPolicy::Present;
            message.is_foreign_policy_unknown = pod.foreign_policy == ForeignPolicy::Unknown;
        }
        Resource::RoutePolicy(policy) => {
            message.needs.extend(&policy.needs);
            message.settings = unless_empty(extended_settings::encode(&policy.settings));
            message.access = unless_empty(access_rules::encode(&policy.access));
        }
        Resource::AuthorizationPolicy(policy) => {
            let fits_own_message = policy.rules.released().is_some();
            message.needs.extend(&policy.needs);
            message.authorization = (!fits_own_message).then(|| authorization_rules::encode(&policy.rules));
        }
        Resource::KeySet(set) => message.endpoints = unless_empty((&set.endpoints).into()),
        Resource::ClassDefaults(all) => message.class_defaults = all.iter().map(encode_class_default).collect(),
        Resource::AddressPlan(plan) => {
            message.ranges = exposure::texts(&plan.ranges);
            message.contested = exposure::texts(&plan.contested);
        }
        Resource::Node(node) => message.zone = node.zone.as_deref().map(str::to_owned),
        Resource::NodeSet(set) => message.node_set = Some(node_set::encode(set)),
        Resource::RemovedNodes(nodes) => message.removed_nodes = nodes.iter().map(encode_removed_node).collect(),
        Resource::Certificate(_)
        | Resource::Endpoints(_)
        | Resource::TrustBundle(_)
        | Resource::TlsHost(_)
        | Resource::Namespace(_)
        | Resource::NetworkPolicy(_)
        | Resource::ClusterNetworkPolicy(_)
        | Resource::EgressPolicy(_)
        | Resource::NamespaceMesh(_)
        | Resource::Unknown => {}
        _ => {}
    }
    message
}

/// Completes a resource with the extensions in its encoded `value`.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn read(kind: Kind, value: &[u8], resource: &mut Resource) -> Decoded<()> {
    let envelope = Envelope::decode(value).map_err(|error| DecodeError::Malformed(error.to_string()))?;
    let Some(message) = envelope.extensions else { return Ok(()) };
    match resource {
        Resource::Gateway(gateway) => decode_options(message, &mut gateway.options)?,
        Resource::Route(route) => {
            route.ingress = ingress_behavior::decode(message.ingress.unwrap_or_default());
            route.pickers = all(message.pickers, filter::decode::target)?;
        }
        Resource::Service(service) => {
            let service = Arc::make_mut(service);
            service.exposure = message.exposure.map(exposure::decode).transpose()?.map(Box::new);
            service.selector = message.pods.map(service_selector::decode).transpose()?.map(Box::new);
            service.http_ports = message.http_ports.into_iter().filter_map(|port| port.try_into().ok()).collect();
            service.endpoint_wait = message.endpoint_wait_millis.map(Duration::from_millis);
            service.sleep = message.sleep.and_then(|at| SleepState::ALL.get(at as usize)).copied();
            service.picker = message.picker.map(decode_picker).transpose()?.map(Box::new);
            let protocols = message.alpn_protocols.into_iter();
            service.alpn_protocols = protocols.filter_map(|(port, id)| Some((u16::try_from(port).ok()?, id))).collect();
        }
        Resource::Pod(pod) => decode_pod(message, Arc::make_mut(pod))?,
        Resource::RoutePolicy(policy) => {
            let policy = Arc::make_mut(policy);
            policy.needs.extend(message.needs);
            policy.access = access_rules::decode(message.access.unwrap_or_default());
            extended_settings::decode(message.settings.unwrap_or_default(), &mut policy.settings);
        }
        Resource::AuthorizationPolicy(policy) => {
            if let Some(rules) = message.authorization {
                policy.rules = authorization_rules::decode(rules)?;
            }
            policy.needs.extend(message.needs);
        }
        Resource::KeySet(set) => Arc::make_mut(set).endpoints = message.endpoints.unwrap_or_default().into(),
        Resource::ClassDefaults(defaults) => *defaults = all(message.class_defaults, decode_class_default)?,
        Resource::AddressPlan(plan) => {
            let plan = Arc::make_mut(plan);
            plan.ranges = exposure::addresses(message.ranges)?;
            plan.contested = exposure::addresses(message.contested)?;
        }
        Resource::Node(node) => node.zone = message.zone.map(Into::into),
        Resource::RemovedNodes(nodes) => {
            nodes.extend(message.removed_nodes.iter().map(|it| RemovedNode::new(&it.name, &it.uid, it.removed_at)));
        }
        Resource::Unknown if kind == Kind::NODE_SET => {
            if let Some(set) = message.node_set {
                *resource = Resource::NodeSet(node_set::decode(set)?);
            }
        }
        Resource::Certificate(_)
        | Resource::Endpoints(_)
        | Resource::TrustBundle(_)
        | Resource::TlsHost(_)
        | Resource::Namespace(_)
        | Resource::NetworkPolicy(_)
        | Resource::ClusterNetworkPolicy(_)
        | Resource::EgressPolicy(_)
        | Resource::NamespaceMesh(_)
        | Resource::Unknown
        | Resource::NodeSet(_) => {}
        _ => {}
    }
    Ok(())
}

fn decode_options(message: ExtensionsMessage, options: &mut GatewayOptions) -> Decoded<()> {
    options.trusted_hops = message.trusted_hops;
    options.log_fields = message.log_fields;
    options.generates_request_id = message.generates_request_id;
    options.replaces_nginx = message.replaces_nginx;
    options.moved_hosts = message.moved_hosts.map(decode_moved_hosts);
    options.node_selector = message.node_selector.map(node_set::decode_selector).transpose()?;
    options.network_identity = message.network_identity.map(authorization_rules::decode_identity);
    Ok(())
}

fn encode_picker(picker: &EndpointPicker) -> PickerMessage {
    let target = Some(filter::encode::target(&picker.target));
    PickerMessage { target, fails_open: picker.fails_open, is_plain_text: picker.is_plain_text }
}

fn decode_picker(message: PickerMessage) -> Decoded<EndpointPicker> {
    let mut picker = EndpointPicker::new(filter::decode::target(message.target.unwrap_or_default())?);
    (picker.fails_open, picker.is_plain_text) = (message.fails_open, message.is_plain_text);
    Ok(picker)
}

fn decode_pod(message: ExtensionsMessage, pod: &mut Pod) -> Decoded<()> {
    // An entry in the notation of a later version excludes nothing.
    pod.exclusions = message.excluded.iter().filter_map(|entry| entry.parse().ok()).collect();
    pod.host_addresses = exposure::addresses(message.host_addresses)?.into();
    if message.has_foreign_policy {
        pod.foreign_policy = ForeignPolicy::Present;
    } else if message.is_foreign_policy_unknown {
        pod.foreign_policy = ForeignPolicy::Unknown;
    }
    Ok(())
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
