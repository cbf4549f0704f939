//! Builds a Gateway's desired Service and diffs it against the existing one.

use std::collections::BTreeMap;
use std::net::IpAddr;

use meshgate_config::{GatewayAddresses, ServiceType};
use meshgate_core::compile::Routability;
use meshgate_core::snapshot::GatewayAddress;
use serde_json::{Map, Value, json};

use super::AddressOptions;
use super::desired::ServiceRequest;
use super::names::{self, GATEWAY, GATEWAY_LABEL, INFRASTRUCTURE};
use crate::kubernetes::view::{MANAGED_BY, ObservedObject};

/// The `apiVersion` in owner references to Gateways.
const OWNER_VERSION: &str = "gateway.networking.k8s.io/v1";

/// Fields that are left to others, such as the cluster's administrator, unless the Gateway sets them.
const OPTIONAL: [&str; 2] = ["loadBalancerIP", "loadBalancerSourceRanges"];

/// The annotations that ask MetalLB for addresses. It refuses a Service that has `loadBalancerIP` too.
const METALLB_ADDRESSES: [&str; 2] = ["metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs"];

/// A desired Service.
pub(super) struct DesiredService {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    owners: Value,
    spec: Map<String, Value>,
    /// The IP family of the addresses that the load balancer is asked for, if they have only one. MetalLB gives a
    /// dual-stack Service none of them.
    only_family: Option<&'static str>,
    /// Whether all settings are known. If not, only the ports are reliable.
    known: bool,
}

/// Builds the desired Service of a Gateway.
pub(super) fn wanted(options: &AddressOptions, request: &ServiceRequest) -> DesiredService {
    let merged = |parameters: &BTreeMap<String, String>, own: &BTreeMap<String, String>| -> BTreeMap<_, _> {
        parameters.clone().into_iter().chain(own.clone()).collect()
    };
    let mut labels = merged(&request.service.labels, &request.infrastructure.labels);
    let mut annotations = merged(&request.service.annotations, &request.infrastructure.annotations);
    let annotated = METALLB_ADDRESSES.iter().find_map(|name| annotations.get(*name));
    let fixed = request.addresses.first().copied().or(request.service.load_balancer_ip);
    let spec = spec(options, request, fixed.filter(|_| annotated.is_none()));
    let only_family = match annotated {
        _ if spec["type"] != "LoadBalancer" => None,
        Some(list) => only_family(list.split(',').filter_map(|address| address.trim().parse().ok())),
        None => only_family(request.addresses.iter().copied().chain(fixed)),
    };
    let mut from = json!({"labels": Vec::from_iter(labels.keys()), "annotations": Vec::from_iter(annotations.keys())});
    let set =
        Vec::from_iter(OPTIONAL.into_iter().filter(|field| spec.get(*field).is_some_and(|value| !value.is_null())));
    if !set.is_empty() {
        from["spec"] = json!(set);
    }
    if let Some(family) = only_family {
        from["family"] = family.into();
    }
    labels.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    labels.insert(GATEWAY_LABEL.to_owned(), names::label(&request.key));
    annotations.insert(GATEWAY.to_owned(), names::full(&request.key));
    annotations.insert(INFRASTRUCTURE.to_owned(), from.to_string());
    let owners = match &request.uid {
        Some(uid) => {
            json!([{"apiVersion": OWNER_VERSION, "kind": "Gateway", "name": request.key.name, "uid": uid, "controller": true}])
        }
        None => json!([]),
    };
    DesiredService { labels, annotations, owners, spec, only_family, known: request.known }
}

fn only_family(addresses: impl Iterator<Item = IpAddr>) -> Option<&'static str> {
    let mut families = addresses.map(|address| if address.is_ipv4() { "IPv4" } else { "IPv6" });
    families.next().filter(|first| families.all(|family| family == *first))
}

fn spec(options: &AddressOptions, request: &ServiceRequest, fixed: Option<IpAddr>) -> Map<String, Value> {
    let port = |(port, transport): &(u16, _)| {
        Some(json!({
            "name": names::port((*port, *transport)),
            "port": port,
            "protocol": names::protocol(*transport),
            "targetPort": request.gateway.address.target(*port, *transport)?,
        }))
    };
    let ports: Vec<Value> = request.gateway.ports.iter().filter_map(port).collect();
    let asked: Vec<String> = request.addresses.iter().map(ToString::to_string).collect();
    let (kind, external) = match (request.mode(options), &request.gateway.address) {
        // A cluster-internal Gateway gets no load balancer and no external IPs.
        (GatewayAddresses::Service { service_type, external_ips, .. }, GatewayAddress::Node(_))
            if request.reach != Routability::Cluster && !request.cannot_restrict(service_type) =>
        {
            (service_type, external_ips)
        }
        _ => (ServiceType::ClusterIP, false),
    };
    let balanced = kind == ServiceType::LoadBalancer;
    let ranges: Vec<String> = request.service.source_ranges.iter().flatten().map(ToString::to_string).collect();
    let or_null = |wanted: bool, value: Value| if wanted { value } else { Value::Null };
    let policy = if request.service.any_node == Some(true) { "Cluster" } else { "Local" };
    let mut spec = json!({
        "type": kind,
        "ports": ports,
        // Use both address families in a dual-stack cluster.
        "ipFamilyPolicy": "PreferDualStack",
        "externalTrafficPolicy": or_null(kind != ServiceType::ClusterIP || external && !asked.is_empty(), policy.into()),
        "loadBalancerIP": or_null(balanced, json!(fixed)),
        "loadBalancerSourceRanges": or_null(balanced && !ranges.is_empty(), json!(ranges)),
        "externalIPs": or_null(external && !asked.is_empty(), asked.clone().into()),
    });
    // If no class is requested, leave the field alone: the cluster may have set a default.
    if let Some(class) = request.service.load_balancer_class.as_ref().filter(|_| balanced) {
        spec["loadBalancerClass"] = class.clone().into();
    }
    match spec {
        Value::Object(spec) => spec,
        _ => Map::new(),
    }
}

impl DesiredService {
    /// Whether it has a port. The API server rejects a Service without one.
    pub(super) fn has_ports(&self) -> bool {
        self.spec.get("ports").and_then(Value::as_array).is_some_and(|ports| !ports.is_empty())
    }

    /// Whether the existing Service must be recreated because an immutable field differs.
    pub(super) fn replaces(&self, present: &Value) -> bool {
        let is = |field: &str| present.pointer("/spec").and_then(|spec| spec.get(field));
        let class = self.spec.get("loadBalancerClass");
        let has_other_class = class.is_some() && class != is("loadBalancerClass");
        let wants_second_family = self.only_family.is_some_and(|family| present["spec"]["ipFamilies"][1] == family);
        let differs = has_other_class || wants_second_family && !has_address(present);
        self.known && differs && is("type") == self.spec.get("type")
    }

    /// The manifest that creates it.
    pub(super) fn object(&self, namespace: &str, name: &str) -> Value {
        let mut spec = self.spec.clone();
        spec.extend(self.only_family.into_iter().flat_map(single_stack));
        spec.retain(|_, value| !value.is_null());
        json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {
                "namespace": namespace, "name": name,
                "labels": self.labels, "annotations": self.annotations, "ownerReferences": self.owners,
            },
            "spec": spec,
        })
    }

    /// The family to which an existing Service must be limited. `said` is what was last written to it.
    fn single_family<'a>(&self, present: &'a Value, said: &Value) -> Option<&'a str> {
        let families = &present["spec"]["ipFamilies"];
        let first = families[0].as_str()?;
        let has_one = families[1].is_null();
        let is_limited = match self.only_family {
            // The first family is fixed, and the load balancer must not lose an address.
            Some(family) => family == first && (has_one || !has_address(present)),
            // The cluster has one family. MetalLB would add an address of the other and withdraw both, without end.
            None => has_one && said.get("family").is_none(),
        };
        is_limited.then_some(first)
    }

    /// The merge patch for the existing Service, or `None` if it is up to date. Fields set by others are preserved.
    pub(super) fn patch(&self, seen: &ObservedObject, present: &Value) -> Option<Value> {
        let said: Value =
            seen.annotations.get(INFRASTRUCTURE).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let mut metadata = Map::new();
        if self.known {
            metadata.extend(texts("labels", &self.labels, &seen.labels, &said));
            metadata.extend(texts("annotations", &self.annotations, &seen.annotations, &said));
        }
        let uids = |owners: &Value| -> Vec<Value> {
            owners.as_array().into_iter().flatten().filter_map(|owner| owner.get("uid").cloned()).collect()
        };
        let owners = present.pointer("/metadata/ownerReferences").cloned().unwrap_or_default();
        if uids(&owners) != uids(&self.owners) {
            metadata.insert("ownerReferences".to_owned(), self.owners.clone());
        }
        let mut spec = Map::new();
        let kind = if self.known { self.spec.get("type") } else { present.pointer("/spec/type") };
        let kind = kind.and_then(Value::as_str);
        let (balanced, on_nodes) = (kind == Some("LoadBalancer"), matches!(kind, Some("LoadBalancer" | "NodePort")));
        let was_set =
            |field: &str| said.get("spec").and_then(Value::as_array).into_iter().flatten().any(|it| it == field);
        let mut wanted = self.spec.clone();
        wanted.extend(self.single_family(present, &said).into_iter().flat_map(single_stack));
        for (field, value) in wanted.iter().filter(|(field, _)| self.known || *field == "ports") {
            let is = present.pointer("/spec").and_then(|spec| spec.get(field)).unwrap_or(&Value::Null);
            match field.as_str() {
                "ports" if ports(is) == ports(value) => {}
                "ports" => drop(spec.insert(field.clone(), with_node_ports(value, is, on_nodes))),
                field if OPTIONAL.contains(&field) && value.is_null() && balanced && !was_set(field) => {}
                _ if is == value => {}
                _ => drop(spec.insert(field.clone(), value.clone())),
            }
        }
        if metadata.is_empty() && spec.is_empty() {
            return None;
        }
        metadata.insert("uid".to_owned(), seen.uid.clone().into());
        metadata.insert("resourceVersion".to_owned(), seen.resource_version.clone().into());
        let mut patch = Map::from_iter([("metadata".to_owned(), Value::Object(metadata))]);
        if !spec.is_empty() {
            patch.insert("spec".to_owned(), Value::Object(spec));
        }
        Some(Value::Object(patch))
    }
}

fn single_stack(family: &str) -> [(String, Value); 2] {
    [("ipFamilyPolicy".to_owned(), json!("SingleStack")), ("ipFamilies".to_owned(), json!([family]))]
}

fn has_address(service: &Value) -> bool {
    service.pointer("/status/loadBalancer/ingress/0").is_some()
}

/// The patch for labels or annotations: sets those that differ, and removes those that the Gateway has dropped.
fn texts(
    field: &str,
    wanted: &BTreeMap<String, String>,
    present: &BTreeMap<String, String>,
    said: &Value,
) -> Option<(String, Value)> {
    let mut changes = Map::new();
    for (name, value) in wanted.iter().filter(|(name, value)| present.get(*name) != Some(value)) {
        changes.insert(name.clone(), value.clone().into());
    }
    let before = said.get(field).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    for name in before.filter(|name| !wanted.contains_key(*name) && present.contains_key(*name)) {
        changes.insert(name.to_owned(), Value::Null);
    }
    (!changes.is_empty()).then(|| (field.to_owned(), Value::Object(changes)))
}

/// The managed fields of `ports`, sorted for comparison.
fn ports(ports: &Value) -> Vec<[Value; 4]> {
    let field = |port: &Value, name: &str| port.get(name).cloned().unwrap_or_default();
    let one = |port: &Value| ["name", "port", "protocol", "targetPort"].map(|name| field(port, name));
    let mut ports: Vec<_> = ports.as_array().into_iter().flatten().map(one).collect();
    ports.sort_by_key(|port| port.each_ref().map(ToString::to_string));
    ports
}

/// Copies the existing `nodePort` values into the desired ports, because a new number would break connections.
fn with_node_ports(wanted: &Value, present: &Value, keep: bool) -> Value {
    let mut wanted = wanted.clone();
    let known = |name: Option<&Value>| {
        let of_name = present.as_array()?.iter().find(|port| port.get("name") == name)?;
        of_name.get("nodePort").cloned()
    };
    for port in wanted.as_array_mut().into_iter().flatten().filter(|_| keep) {
        if let (Some(number), Some(port)) = (known(port.get("name")), port.as_object_mut()) {
            port.insert("nodePort".to_owned(), number);
        }
    }
    wanted
}
