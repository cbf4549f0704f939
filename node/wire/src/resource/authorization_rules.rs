//! The rules of an AuthorizationPolicy that travel as extensions, and a Gateway's network identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshgate_core::snapshot::{
    AuthorizationRules, HeaderCondition, NetworkIdentity, PathRange, RequestMatch, SourceMatch, TrafficRule,
};
use meshgate_proto::snapshot as pb;
use meshgate_proto::snapshot::path_range::Range;
use prost::Message;

use super::exposure;
use super::value::{Decoded, all, port};

#[derive(Message)]
pub(super) struct RulesMessage {
    #[prost(bool, tag = "1")]
    denies: bool,
    #[prost(message, repeated, tag = "2")]
    rules: Vec<RuleMessage>,
    #[prost(string, repeated, tag = "3")]
    further_gateways: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    classes: Vec<String>,
}

#[derive(Message)]
struct RuleMessage {
    #[prost(bool, tag = "1")]
    has_sources: bool,
    #[prost(message, repeated, tag = "2")]
    sources: Vec<SourceMessage>,
    #[prost(message, repeated, tag = "3")]
    not_sources: Vec<SourceMessage>,
    #[prost(uint32, repeated, tag = "4")]
    ports: Vec<u32>,
    #[prost(uint32, repeated, tag = "5")]
    not_ports: Vec<u32>,
    #[prost(message, optional, tag = "6")]
    http: Option<RequestMessage>,
    #[prost(string, repeated, tag = "7")]
    clients: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    not_clients: Vec<String>,
    #[prost(bool, tag = "9")]
    is_for_http_listeners: bool,
}

#[derive(Message)]
struct SourceMessage {
    #[prost(bool, tag = "1")]
    is_gateway: bool,
    #[prost(string, optional, tag = "2")]
    namespace: Option<String>,
    #[prost(string, optional, tag = "3")]
    name: Option<String>,
}

#[derive(Message)]
struct RequestMessage {
    #[prost(string, repeated, tag = "1")]
    methods: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    not_methods: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    paths: Vec<pb::PathRange>,
    #[prost(message, repeated, tag = "4")]
    not_paths: Vec<pb::PathRange>,
    #[prost(message, repeated, tag = "5")]
    headers: Vec<HeaderMessage>,
    #[prost(message, repeated, tag = "6")]
    not_headers: Vec<HeaderMessage>,
    #[prost(string, repeated, tag = "7")]
    hosts: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    not_hosts: Vec<String>,
}

#[derive(Message)]
struct HeaderMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, optional, tag = "2")]
    value: Option<String>,
}

#[derive(Message)]
pub(super) struct IdentityMessage {
    #[prost(btree_map = "string, string", tag = "1")]
    namespace_labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "2")]
    pod_labels: BTreeMap<String, String>,
}

pub(super) fn encode(policy: &AuthorizationRules) -> RulesMessage {
    let source = |it: &SourceMatch| SourceMessage {
        is_gateway: it.is_gateway,
        namespace: it.namespace.clone(),
        name: it.name.clone(),
    };
    let header = |it: &HeaderCondition| HeaderMessage { name: it.name.clone(), value: it.value.clone() };
    let request = |it: &RequestMatch| RequestMessage {
        methods: it.methods.clone(),
        not_methods: it.not_methods.clone(),
        paths: it.paths.iter().map(path_range_to_proto).collect(),
        not_paths: it.not_paths.iter().map(path_range_to_proto).collect(),
        headers: it.headers.iter().map(header).collect(),
        not_headers: it.not_headers.iter().map(header).collect(),
        hosts: it.hosts.clone(),
        not_hosts: it.not_hosts.clone(),
    };
    let rule = |it: &TrafficRule| RuleMessage {
        has_sources: it.sources.is_some(),
        sources: it.sources.iter().flatten().map(source).collect(),
        not_sources: it.not_sources.iter().map(source).collect(),
        ports: it.ports.iter().copied().map(u32::from).collect(),
        not_ports: it.not_ports.iter().copied().map(u32::from).collect(),
        http: it.http.as_deref().map(request),
        clients: exposure::texts(&it.clients),
        not_clients: exposure::texts(&it.not_clients),
        is_for_http_listeners: it.is_for_http_listeners,
    };
    RulesMessage {
        denies: policy.denies,
        rules: policy.rules.iter().map(rule).collect(),
        further_gateways: policy.further_gateways.clone(),
        classes: policy.classes.clone(),
    }
}

pub(super) fn decode(message: RulesMessage) -> Decoded<AuthorizationRules> {
    let mut policy = AuthorizationRules::new(message.denies, all(message.rules, decode_rule)?);
    policy.further_gateways = message.further_gateways;
    policy.classes = message.classes;
    Ok(policy)
}

fn decode_rule(message: RuleMessage) -> Decoded<TrafficRule> {
    let source = |it: SourceMessage| SourceMatch::new(it.is_gateway, it.namespace, it.name);
    let mut rule = TrafficRule::default();
    rule.sources = message.has_sources.then(|| message.sources.into_iter().map(source).collect());
    rule.not_sources = message.not_sources.into_iter().map(source).collect();
    rule.ports = all(message.ports, port)?;
    rule.not_ports = all(message.not_ports, port)?;
    rule.http = message.http.map(|http| Arc::new(decode_request(http)));
    rule.clients = exposure::addresses(message.clients)?;
    rule.not_clients = exposure::addresses(message.not_clients)?;
    rule.is_for_http_listeners = message.is_for_http_listeners;
    Ok(rule)
}

fn decode_request(message: RequestMessage) -> RequestMatch {
    let header = |it: HeaderMessage| HeaderCondition::new(it.name, it.value);
    let mut http = RequestMatch::default();
    http.hosts = message.hosts;
    http.not_hosts = message.not_hosts;
    http.methods = message.methods;
    http.not_methods = message.not_methods;
    http.paths = message.paths.into_iter().map(path_range).collect();
    http.not_paths = message.not_paths.into_iter().map(path_range).collect();
    http.headers = message.headers.into_iter().map(header).collect();
    http.not_headers = message.not_headers.into_iter().map(header).collect();
    http
}

pub(super) fn encode_identity(identity: NetworkIdentity) -> IdentityMessage {
    IdentityMessage { namespace_labels: identity.namespace_labels, pod_labels: identity.pod_labels }
}

pub(super) fn decode_identity(message: IdentityMessage) -> NetworkIdentity {
    let mut identity = NetworkIdentity::default();
    identity.namespace_labels = message.namespace_labels;
    identity.pod_labels = message.pod_labels;
    identity
}

pub(super) fn path_range_to_proto(path: &PathRange) -> pb::PathRange {
    pb::PathRange {
        range: match path {
            PathRange::Exact(path) => Some(Range::Exact(path.clone())),
            PathRange::Prefix(path) => Some(Range::Prefix(path.clone())),
            PathRange::Unknown => None,
        },
    }
}

pub(super) fn path_range(message: pb::PathRange) -> PathRange {
    match message.range {
        Some(Range::Exact(path)) => PathRange::Exact(path),
        Some(Range::Prefix(path)) => PathRange::Prefix(path),
        None => PathRange::Unknown,
    }
}
