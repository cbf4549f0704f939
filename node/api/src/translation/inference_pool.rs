//! Translates InferencePool.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::intent::{BackendRef, PortRef};
use meshgate_core::object;
use meshgate_core::snapshot::AppProtocol;

use super::check::{Checker, check_group_kind};
use super::{code, pattern};
use crate::types::internal_structs;

internal_structs! {
    struct InferencePool {
        spec: InferencePoolSpec,
    }

    struct InferencePoolSpec {
        selector: Selector,
        target_ports: Vec<Port>,
        app_protocol: Option<String>,
        endpoint_picker_ref: Option<PickerReference>,
        /// The name of `endpointPickerRef` in an earlier version.
        extension_ref: Option<serde_json::Value>,
    }

    struct Selector {
        match_labels: BTreeMap<String, String>,
    }

    struct Port {
        number: i64,
    }

    struct PickerReference {
        group: String,
        kind: Option<String>,
        name: String,
        port: Option<Port>,
        failure_mode: Option<String>,
    }
}

pub(super) fn pool(InferencePool { spec }: InferencePool, check: &mut Checker) -> object::InferencePool {
    const LABELS: &str = "spec.selector.matchLabels";
    const PORTS: &str = "spec.targetPorts";
    let mut pool = object::InferencePool::default();
    pool.labels = spec.selector.match_labels;
    check.count(LABELS, pool.labels.len(), 1, 64);
    pool.labels.keys().for_each(|key| check.text(LABELS, key, &pattern::METADATA_KEY));
    check.count(PORTS, spec.target_ports.len(), 1, object::InferencePool::MAX_TARGET_PORTS);
    for (index, port) in spec.target_ports.iter().enumerate() {
        pool.target_ports.push(check.required_port(&format!("{PORTS}[{index}].number"), port.number));
    }
    if BTreeSet::from_iter(&pool.target_ports).len() < pool.target_ports.len() {
        check.refuse(code::CONFLICT, PORTS, "has a port twice");
    }
    let protocols = [("http", AppProtocol::Http1), ("kubernetes.io/h2c", AppProtocol::H2c)];
    pool.app = check.choice("spec.appProtocol", spec.app_protocol.as_deref(), &protocols).unwrap_or_default();
    if spec.extension_ref.is_some() {
        check.refuse(code::VALUE, "spec.extensionRef", "is a field of v1alpha2: use spec.endpointPickerRef");
    }
    if let Some(reference) = spec.endpoint_picker_ref {
        let (mode, modes) = (reference.failure_mode.as_deref(), [("FailClose", false), ("FailOpen", true)]);
        pool.fails_open = check.choice("spec.endpointPickerRef.failureMode", mode, &modes).unwrap_or_default();
        pool.picker = Some(picker(reference, check));
    }
    pool
}

fn picker(PickerReference { group, kind, name, port, .. }: PickerReference, check: &mut Checker) -> BackendRef {
    const AT: &str = "spec.endpointPickerRef";
    let kind = kind.unwrap_or_else(|| "Service".to_owned());
    check_group_kind(AT, &group, &kind, check);
    check.text(&format!("{AT}.name"), &name, &pattern::OBJECT_NAME);
    let port = port.map(|port| PortRef::Number(check.required_port(&format!("{AT}.port.number"), port.number)));
    BackendRef { group, kind, namespace: None, name, port, weight: 1, filters: Vec::new() }
}
