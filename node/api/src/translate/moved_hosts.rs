//! `spec.ingress.movedHosts` of a GatewayParameters.

use meshgate_core::snapshot::MovedHosts;
use serde::Deserialize;
use serde_json::Value;

use super::check::Checker;
use super::{code, pattern};

const AT: &str = "spec.ingress.movedHosts";

const MAX_HOSTS: usize = 10_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Declared {
    gateway: String,
    hosts: Option<Vec<String>>,
}

/// Moves the field, which the released type lacks, into the extensions.
pub(super) fn take(value: &mut Value, check: &mut Checker) {
    let ingress = value.pointer_mut("/spec/ingress").and_then(Value::as_object_mut);
    let Some(field) = ingress.and_then(|ingress| ingress.remove("movedHosts")).filter(|it| !it.is_null()) else {
        return;
    };
    let Ok(Declared { gateway, hosts }) = serde_json::from_value(field) else {
        return check.refuse(code::TYPE, AT, "must have gateway, which is a name, and hosts, which is a list of names");
    };
    let hosts = hosts.unwrap_or_default();
    check.text(&format!("{AT}.gateway"), &gateway, &pattern::SUBDOMAIN);
    check.count(&format!("{AT}.hosts"), hosts.len(), 0, MAX_HOSTS);
    for (index, host) in hosts.iter().enumerate().take(MAX_HOSTS).filter(|(_, host)| *host != "*") {
        check.text(&format!("{AT}.hosts[{index}]"), host, &pattern::HOSTNAME);
    }
    let mut moved = MovedHosts::default();
    moved.namespace = check.object.as_ref().map(|object| object.namespace.to_string()).unwrap_or_default();
    moved.gateway = gateway;
    moved.hosts = hosts.into_iter().collect();
    check.extensions.moved_hosts = Some(moved).filter(|moved| !moved.hosts.is_empty());
}
