//! meshgate's AuthorizationPolicy, modelled on GEP-3779. A test generates its CRD from these types.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::lenient::{self, or_default, required_enum};
#[cfg(test)]
use super::route_policy::{MAX_ADDRESS_RANGES, MAX_PATH};
#[cfg(test)]
use super::schema::*;
use super::{Deferred, internal_structs, open_enum, policy_structs, schema_structs};
#[cfg(test)]
use super::{MAX_HEADER_NAME, MAX_HEADER_VALUE, MAX_LABEL, MAX_NAME, METHODS};

pub(crate) const MAX_TARGETS: usize = 16;
pub(crate) const MAX_RULES: usize = 64;
/// The most items in each list of a rule.
pub(crate) const MAX_ITEMS: usize = 64;

internal_structs! {
    struct AuthorizationPolicy {
        spec: AuthorizationPolicySpec,
    }
}

policy_structs! {
    struct AuthorizationPolicySpec {
        /// The targets to protect. Either pods, by one selector, or Gateways and IngressClasses, by name. A policy for an
        /// IngressClass must be in the namespace of the class's GatewayParameters, or else of the class's label
        /// `meshgate.dev/policy-namespace`.
        #[serde(deserialize_with = "or_default")]
        target_refs: Vec<Target> => [
            some_items(MAX_TARGETS),
            rule(
                "self.size() == 1 || self.all(target, target.kind != 'Pod')",
                "a target of kind Pod must be the only entry of targetRefs",
            ),
        ],
        /// The action for requests that match a rule.
        #[serde(deserialize_with = "or_default")]
        action: Action => [defaults_to(Action::default().as_str())],
        /// The action applies to traffic that meets all conditions of any rule. An ALLOW without rules allows nothing.
        #[serde(deserialize_with = "or_default")]
        rules: Vec<Rule> => [max_items(MAX_RULES)],
    } => [
        required(&["targetRefs"]),
        rule(
            "!has(self.rules) || self.targetRefs.all(target, target.kind == 'Pod') || self.rules.all(rule, \
             !has(rule.sources) && !has(rule.notSources))",
            "rules for Gateways must not set sources or notSources, because their clients have no identity",
        ),
        rule(
            "self.action != 'DENY' || has(self.rules) && self.rules.size() > 0",
            "a DENY needs at least one rule; the rule {} denies everything",
        ),
        rule(
            "self.action != 'DENY' || !has(self.rules) || self.targetRefs.all(target, target.kind != 'Pod') || \
             self.rules.all(rule, !has(rule.httpAttributes) || has(rule.networkAttributes) && \
             has(rule.networkAttributes.ports) && rule.networkAttributes.ports.size() > 0)",
            "for pods, a DENY with httpAttributes must name ports in networkAttributes.ports",
        ),
        rule(
            "!has(self.rules) || self.targetRefs.all(target, target.kind != 'Pod') || self.rules.all(rule, \
             (!has(rule.httpAttributes) || !has(rule.httpAttributes.hosts) && !has(rule.httpAttributes.notHosts)) && \
             (!has(rule.networkAttributes) || !has(rule.networkAttributes.clientAddresses) && \
             !has(rule.networkAttributes.notClientAddresses)))",
            "rules for pods must not have conditions on hosts or client addresses",
        ),
    ]

    struct Target {
        /// Empty for pods, gateway.networking.k8s.io for Gateways, networking.k8s.io for IngressClasses. Defaults to
        /// the group of the kind.
        group: Option<String> => [max_length(MAX_NAME)],
        /// The kind of target.
        #[serde(deserialize_with = "required_enum")]
        kind: Option<TargetKind>,
        /// Name of the Gateway or IngressClass.
        #[serde(deserialize_with = "lenient::text")]
        name: Option<String> => [text(MAX_NAME)],
        /// Selects pods by label. An empty selector selects all pods in the namespace.
        #[cfg_attr(test, schemars(with = "serde_json::Value"))]
        selector: Option<LabelSelector> => [label_selector("pod")],
    } => [
        required(&["kind"]),
        rule(
            "self.kind == 'Pod' ? has(self.selector) && !has(self.name) : has(self.name) && !has(self.selector)",
            "a target of kind Pod needs a selector and no name; any other target needs a name and no selector",
        ),
    ]

    struct Rule {
        /// The clients. If omitted, any client matches; an empty list matches none. Must be omitted if the policy
        /// targets Gateways, because their clients have no identity.
        sources: Option<Vec<Source>> => [max_items(MAX_ITEMS)],
        /// The clients that are left out. A client without an identity is never among them.
        not_sources: Deferred<Vec<Source>> => [some_items(MAX_ITEMS)],
        /// Conditions on the connection.
        network_attributes: Option<NetworkAttributes>,
        /// Conditions on the HTTP request. A gRPC call has the method POST and the path /package.Service/Method.
        /// Traffic that is not read as HTTP never matches in an ALLOW, and always in a DENY that has ports. Without ports,
        /// a Gateway's DENY applies to all its HTTP and HTTPS listeners.
        http_attributes: Option<HttpAttributes>,
    }

    struct Source {
        /// The kind of client.
        #[serde(rename = "type", deserialize_with = "required_enum")]
        kind: Option<SourceType>,
        /// Pods that run as this service account.
        service_account: Option<SourceName>,
        /// Traffic through this Gateway.
        gateway: Option<SourceName> => [
            field("namespace", description("Namespace of the Gateway. Defaults to the policy's namespace.")),
            field("name", description("Name of the Gateway, or * for all in the namespace.")),
        ],
        /// Traffic through the Ingresses of this class.
        ingress_class: Deferred<ClassName>,
    } => [
        required(&["type"]),
        rule(
            "has(self.serviceAccount) == (self.type == 'ServiceAccount') && has(self.gateway) == (self.type == \
             'Gateway') && has(self.ingressClass) == (self.type == 'IngressClass')",
            "a source must set the field that its type names, and no other",
        ),
    ]

    struct SourceName {
        /// Namespace of the service account. Defaults to the policy's namespace.
        #[serde(deserialize_with = "lenient::text")]
        namespace: Option<String> => [text(MAX_LABEL)],
        /// Matches in every namespace. Omit namespace then.
        all_namespaces: Deferred<bool>,
        /// Name of the service account, or * for all in the namespace.
        #[serde(deserialize_with = "lenient::text")]
        name: Option<String> => [text(MAX_NAME)],
    } => [required(&["name"])]

    struct NetworkAttributes {
        /// Destination ports. For pods, the pod's ports, not the Service's. For Gateways, listener ports.
        #[serde(deserialize_with = "or_default")]
        ports: Vec<i64> => [max_items(MAX_ITEMS), each(port_number())],
        /// The ports that are left out.
        not_ports: Deferred<Vec<i64>> => [max_items(MAX_ITEMS), each(port_number())],
        /// Addresses and CIDR ranges of clients, as trusted proxies report them. Not for pods.
        client_addresses: Deferred<Vec<String>> => [some_items(MAX_ADDRESS_RANGES), each(address_range())],
        /// The client addresses that are left out. Not for pods.
        not_client_addresses: Deferred<Vec<String>> => [some_items(MAX_ADDRESS_RANGES), each(address_range())],
    }

    struct HttpAttributes {
        /// Hostnames without a port. A leading *. stands for one or more labels. Not for pods.
        hosts: Deferred<Vec<String>> => [some_items(MAX_ITEMS), each(hostname())],
        /// The hostnames that are left out. Not for pods.
        not_hosts: Deferred<Vec<String>> => [some_items(MAX_ITEMS), each(hostname())],
        /// Request methods.
        #[serde(deserialize_with = "or_default")]
        methods: Vec<String> => [max_items(METHODS.len()), each(one_of(&METHODS))],
        /// The methods that are left out.
        not_methods: Deferred<Vec<String>> => [max_items(METHODS.len()), each(one_of(&METHODS))],
        /// Request paths. For pods, as the pod receives them. For Gateways, as the client sends them.
        #[serde(deserialize_with = "or_default")]
        paths: Vec<Path> => [max_items(MAX_ITEMS)],
        /// The paths that are left out.
        not_paths: Deferred<Vec<Path>> => [max_items(MAX_ITEMS)],
        /// Request headers, all of which must match. A header that authentication sets has its verified value.
        headers: Deferred<Vec<Header>> => [max_items(MAX_ITEMS)],
        /// Request headers, none of which may match.
        not_headers: Deferred<Vec<Header>> => [max_items(MAX_ITEMS)],
    }

    struct Path {
        /// How the path is compared.
        #[serde(rename = "type", deserialize_with = "or_default")]
        kind: PathType => [defaults_to(PathType::default().as_str())],
        /// The path or prefix.
        value: Option<String> => [text(MAX_PATH), matching(MAX_PATH, "^/")],
    } => [required(&["value"])]
}

schema_structs! {
    struct ClassName {
        /// Name of meshgate's IngressClass, or * for all.
        name: String => [text(MAX_NAME)],
    }

    struct Header {
        /// Any header but Host and those that describe the connection.
        name: String => [text(MAX_HEADER_NAME)],
        /// Its exact value.
        value: Option<String> => [text(MAX_HEADER_VALUE)],
        /// Whether the request has it.
        present: Option<bool>,
    } => [
        rule(
            "has(self.value) != has(self.present)",
            "exactly one of value and present must be set",
        ),
    ]
}

open_enum! {
    /// `action`.
    #[allow(clippy::upper_case_acronyms, reason = "a variant is spelled as in a manifest")]
    pub(crate) enum Action { ALLOW, DENY }
}

open_enum! {
    /// `kind` of a target.
    pub(crate) enum TargetKind { Pod, Gateway, IngressClass }
}

open_enum! {
    /// `type` of a source.
    pub(crate) enum SourceType { ServiceAccount, Gateway, IngressClass }
}

open_enum! {
    /// `type` of a path.
    pub(crate) enum PathType { PathPrefix, Exact }
}
