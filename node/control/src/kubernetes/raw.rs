//! An untyped Kubernetes object.
//!
//! Decoding always succeeds, so that a malformed object cannot stop a list or a watch. Errors are found in translation.

use std::borrow::Cow;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::{ApiResource, DynamicResourceScope, PartialObjectMeta};
use meshgate_core::object::{NewerFields, ObjectKind, ObjectRef};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use super::view::MANAGED_BY;

/// Where `kubectl apply` keeps a copy of the whole object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The time at which a slice's endpoints changed, which is redundant here.
const LAST_TRIGGER: &str = "endpoints.kubernetes.io/last-change-trigger-time";

/// The pod fields to keep. The others make up most of a pod's size.
const OF_POD: [(&str, &[&str]); 2] = [
    ("spec", &["nodeName", "serviceAccountName", "hostNetwork", "runtimeClassName", CONTAINERS[0], CONTAINERS[1]]),
    ("status", &["phase", "podIP", "podIPs", "conditions"]),
];

/// A pod's container lists, of which only the named ports, the targets of probes and the capabilities are kept.
const CONTAINERS: [&str; 2] = ["containers", "initContainers"];

/// The fields on the way from a container to the port of a probe or lifecycle hook.
const TO_PROBE_PORTS: [&str; 9] = [
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "lifecycle",
    "postStart",
    "preStop",
    "httpGet",
    "tcpSocket",
    "grpc",
];

/// An object without the fields that meshgate does not need.
#[derive(Clone, Debug)]
pub(super) struct Raw {
    /// Name, namespace and version only.
    meta: ObjectMeta,
    pub(super) value: Value,
}

impl Raw {
    fn new(mut value: Value) -> Self {
        let mut meta = ObjectMeta::default();
        if let Some(fields) = value.get_mut("metadata").and_then(Value::as_object_mut) {
            fields.remove("managedFields");
            if let Some(annotations) = fields.get_mut("annotations").and_then(Value::as_object_mut) {
                annotations.remove(LAST_APPLIED);
                annotations.remove(LAST_TRIGGER);
            }
            let text = |field: &str| fields.get(field).and_then(Value::as_str).map(str::to_owned);
            meta.name = text("name");
            meta.namespace = text("namespace");
            meta.resource_version = text("resourceVersion");
        }
        // List items have no `kind`, but pods are the only watched objects with containers.
        if value.pointer("/spec/containers").is_some() {
            for (part, kept) in OF_POD {
                let fields = value.get_mut(part).and_then(Value::as_object_mut);
                fields.into_iter().for_each(|fields| fields.retain(|name, _| kept.contains(&name.as_str())));
            }
            value.get_mut("spec").and_then(Value::as_object_mut).into_iter().for_each(reduce_containers);
            value.pointer_mut("/status/conditions").and_then(Value::as_array_mut).into_iter().for_each(keep_readiness);
        }
        Raw { meta, value }
    }

    /// The object's reference; `None` if it has no name.
    pub(super) fn name(&self, kind: ObjectKind) -> Option<ObjectRef> {
        let name = self.meta.name.as_deref().filter(|name| !name.is_empty())?;
        Some(ObjectRef::new(kind, self.meta.namespace.as_deref().unwrap_or_default(), name))
    }

    /// `metadata.resourceVersion`.
    pub(super) fn version(&self) -> String {
        self.meta.resource_version.clone().unwrap_or_default()
    }

    /// Whether meshgate created the object.
    pub(super) fn is_own(&self) -> bool {
        let labels = self.value.get("metadata").and_then(|meta| meta.get("labels"));
        labels.and_then(|labels| labels.get(MANAGED_BY.0)).and_then(Value::as_str) == Some(MANAGED_BY.1)
    }

    /// Whether the status, or that for one of a policy's ancestors, has a condition of this type.
    fn has_condition(&self, kind: &str) -> bool {
        let status = &self.value["status"];
        let parts = status["ancestors"].as_array().into_iter().flatten().chain([status]);
        parts.filter_map(|part| part["conditions"].as_array()).flatten().any(|it| it["type"] == kind)
    }

    /// The fields to translate, and their digest. A status update changes neither, except for a pod, for the load balancer
    /// addresses of a Service, and for [`NewerFields::CONDITION`].
    pub(super) fn into_translatable(mut self, resource: &ApiResource) -> (Value, [u8; 32]) {
        let needs_current_crd =
            [ObjectKind::AuthorizationPolicy, ObjectKind::RoutePolicy].iter().any(|kind| resource.kind == kind.name())
                && self.has_condition(NewerFields::CONDITION)
                && self.value["status"][NewerFields::INTACT] != true;
        if let Some(fields) = self.value.as_object_mut() {
            if resource.kind != ObjectKind::Pod.name() {
                let status = fields.remove("status").filter(|_| resource.kind == ObjectKind::Service.name());
                if let Some(ingress) = status.as_ref().and_then(|status| status.pointer("/loadBalancer/ingress")) {
                    fields.insert("status".to_owned(), serde_json::json!({"loadBalancer": {"ingress": ingress}}));
                }
            }
            if needs_current_crd {
                fields.insert("status".to_owned(), serde_json::json!({NewerFields::CONDITION: true}));
            }
            // List items may lack these fields.
            fields.entry("apiVersion").or_insert_with(|| resource.api_version.clone().into());
            fields.entry("kind").or_insert_with(|| resource.kind.clone().into());
            if let Some(meta) = fields.get_mut("metadata").and_then(Value::as_object_mut) {
                meta.remove("resourceVersion");
            }
        }
        let digest = blake3::hash(self.value.to_string().as_bytes());
        (self.value, digest.into())
    }
}

/// Reduces a pod's conditions to the status of `Ready`, which an XBackend's selector needs.
fn keep_readiness(conditions: &mut Vec<Value>) {
    conditions.retain(|condition| condition["type"] == "Ready");
    for fields in conditions.iter_mut().filter_map(Value::as_object_mut) {
        fields.retain(|name, _| name == "type" || name == "status");
    }
}

/// Reduces a pod's containers to their named ports, the targets of their probes and their capabilities.
fn reduce_containers(spec: &mut Map<String, Value>) {
    for list in CONTAINERS {
        let Some(containers) = spec.get_mut(list).and_then(Value::as_array_mut) else { continue };
        for container in containers.iter_mut() {
            let ports = container.get_mut("ports").and_then(Value::as_array_mut).map(std::mem::take);
            let named: Vec<Value> = ports.into_iter().flatten().filter(|port| port.get("name").is_some()).collect();
            let mut security = container.get_mut("securityContext").map(Value::take);
            let fields = security.as_mut().and_then(Value::as_object_mut);
            fields.into_iter().for_each(|it| it.retain(|name, _| name == "capabilities" || name == "privileged"));
            let mut kept = probe_targets(container.take());
            kept.extend(security.map(|security| ("securityContext".to_owned(), security)));
            kept.extend((!named.is_empty()).then(|| ("ports".to_owned(), Value::Array(named))));
            // An empty container stays, because it has the default capabilities.
            *container = Value::Object(kept);
        }
    }
}

/// Reduces a container, or a part of it, to the ports and hosts of its probes.
fn probe_targets(part: Value) -> Map<String, Value> {
    let Value::Object(fields) = part else { return Map::new() };
    let kept = fields.into_iter().filter_map(|(name, value)| {
        if matches!(name.as_str(), "port" | "host") {
            return Some((name, value));
        }
        let below = TO_PROBE_PORTS.contains(&name.as_str()).then(|| probe_targets(value))?;
        (!below.is_empty()).then_some((name, Value::Object(below)))
    });
    kept.collect()
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Raw::new)
    }
}

impl From<PartialObjectMeta<Raw>> for Raw {
    fn from(partial: PartialObjectMeta<Raw>) -> Self {
        Raw { meta: partial.metadata, value: Value::Null }
    }
}

impl Resource for Raw {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(version: &str, status: &str, port: u16) -> Raw {
        let object = json!({
            "metadata": {
                "name": "cart", "namespace": "shop", "resourceVersion": version, "managedFields": [{"manager": status}],
                "annotations": {LAST_APPLIED: status, LAST_TRIGGER: status, "kept": "yes"},
            },
            "spec": {"ports": [{"port": port}]},
            "status": {"loadBalancer": status},
        });
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn what_is_written_beside_the_object_changes_nothing() {
        let resource =
            ApiResource::from_gvk_with_plural(&kube::core::GroupVersionKind::gvk("", "v1", "Service"), "services");
        let (value, digest) = service("1", "a", 80).into_translatable(&resource);
        assert_eq!((value["kind"].as_str(), value["apiVersion"].as_str()), (Some("Service"), Some("v1")));
        assert_eq!(value["metadata"]["annotations"], json!({"kept": "yes"}));
        assert_eq!(digest, service("2", "b", 80).into_translatable(&resource).1);
        assert_ne!(digest, service("2", "b", 81).into_translatable(&resource).1);
        let mut balanced = service("2", "b", 80);
        let balancer = json!({"ingress": [{"ip": "203.0.113.1"}]});
        balanced.value["status"] = json!({"loadBalancer": balancer, "conditions": []});
        assert_eq!(balanced.into_translatable(&resource).0["status"], json!({"loadBalancer": balancer}));
    }

    #[test]
    fn of_a_pod_little_is_kept_and_its_addresses_count() {
        let gvk = kube::core::GroupVersionKind::gvk("", "v1", "Pod");
        let pod = |ip: &str, ready: &str, time: &str| -> Raw {
            serde_json::from_value(json!({
                "metadata": {"name": "cart-1", "namespace": "shop"},
                "spec": {
                    "containers": [{"name": "c", "ports": [{"containerPort": 1}]}, {"ports": [{"name": "p", "containerPort": 2}]}],
                    "initContainers": [{"name": "i"}], "volumes": [], "nodeName": "n1",
                },
                "status": {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": [
                    {"type": "Initialized", "status": time}, {"type": "Ready", "status": ready, "lastProbeTime": time},
                ]},
            }))
            .unwrap()
        };
        let essence = |pod: Raw| pod.into_translatable(&ApiResource::from_gvk_with_plural(&gvk, "pods"));
        let (value, digest) = essence(pod("10.0.0.1", "False", "a"));
        let containers = json!([{}, {"ports": [{"name": "p", "containerPort": 2}]}]);
        assert_eq!(value["spec"], json!({"nodeName": "n1", "containers": containers, "initContainers": [{}]}));
        let (ips, conditions) = (json!([{"ip": "10.0.0.1"}]), json!([{"type": "Ready", "status": "False"}]));
        let status = json!({"phase": "Running", "podIP": "10.0.0.1", "podIPs": ips, "conditions": conditions});
        assert_eq!(value["status"], status);
        assert_eq!(digest, essence(pod("10.0.0.1", "False", "b")).1);
        assert_ne!(digest, essence(pod("10.0.0.1", "True", "a")).1);
        assert_ne!(digest, essence(pod("10.0.0.2", "False", "a")).1);
    }

    #[test]
    fn of_a_pod_everything_for_its_enrollment_is_kept() {
        let metadata = json!({"name": "cart-1", "annotations": {"meshgate.dev/plain-ports": "9090"}});
        let container = json!({
            "name": "c", "env": [{"name": "port"}],
            "livenessProbe": {"httpGet": {"path": "/", "port": "web"}, "periodSeconds": 5},
            "readinessProbe": {"exec": {"command": ["true"]}},
            "lifecycle": {"preStop": {"httpGet": {"host": "other", "port": 81}}},
        });
        let security = json!({"privileged": false, "capabilities": {"drop": ["ALL"]}});
        let sidecar = json!({"startupProbe": {"grpc": {"port": 82}}, "securityContext": security});
        let spec = json!({"containers": [container], "initContainers": [sidecar], "runtimeClassName": "gvisor"});
        let raw = Raw::new(json!({"metadata": metadata, "spec": spec}));
        let kept = json!({
            "livenessProbe": {"httpGet": {"port": "web"}},
            "lifecycle": {"preStop": {"httpGet": {"host": "other", "port": 81}}},
        });
        let spec = json!({"containers": [kept], "initContainers": [sidecar], "runtimeClassName": "gvisor"});
        assert_eq!(raw.value, json!({"metadata": metadata, "spec": spec}));
    }

    #[test]
    fn anything_decodes() {
        for text in ["[]", "{\"metadata\": 7}", "{\"metadata\": {\"name\": 7, \"labels\": []}}", "null"] {
            let raw: Raw = serde_json::from_str(text).unwrap();
            assert_eq!(raw.name(ObjectKind::Service), None);
            assert!(!raw.is_own());
        }
        assert_eq!(service("7", "", 80).name(ObjectKind::Service).unwrap().to_string(), "Service shop/cart");
    }
}
