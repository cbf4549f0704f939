//! Compiles the output without any Ingress, and finds the hosts that it would not serve as before.

use std::collections::BTreeMap;

use meshgate_api::translation::translate;
use meshgate_core::compile::GATEWAY_CONTROLLER;
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use meshgate_core::snapshot::{BackendTarget, ServicePort};
use serde_json::{Value, json};

use super::class_settings::DEFAULT_GATEWAY_CLASS;
use super::host::Kept;
use super::hosts::HostId;
use super::objects::{Objects, is_generated};
use super::obstacle::Obstacle;
use super::plan::Plan;
use super::rule::is_unverified;
use super::source::{Compilation, Source, ingress_of};

/// The GatewayClass that the output assumes, if the input has none of that name.
pub fn assumed_class(source: &Source<'_>) -> Option<Value> {
    let is_read = source.objects.contains_key(&ObjectRef::new(ObjectKind::GatewayClass, "", DEFAULT_GATEWAY_CLASS));
    (!is_read).then(|| {
        json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass",
            "metadata": {"name": DEFAULT_GATEWAY_CLASS}, "spec": {"controllerName": GATEWAY_CONTROLLER},
        })
    })
}

/// The converted hosts whose objects have an error, or whose backends would lose their TLS settings.
pub fn rejected(plan: &Plan<'_>, output: &Objects<'_>) -> BTreeMap<HostId, Kept> {
    let source = plan.source;
    let mut objects = source.objects.clone();
    objects.retain(|name, _| name.kind != ObjectKind::Ingress && !is_generated(source.manifest(name)));
    let mut findings = Vec::new();
    for manifest in output.all.values().map(|object| object.manifest.clone()).chain(assumed_class(source)) {
        let translated = translate(manifest, "");
        findings.extend(translated.findings);
        objects.extend(translated.name.zip(translated.object));
    }
    let after = Compilation::of(objects.into_values());
    let mut rejected = invalid(output, &findings);
    // An invalid object causes errors in those that name it, and hides the backends of its routes.
    if rejected.is_empty() {
        rejected = invalid(output, &after.findings);
    }
    if rejected.is_empty() {
        rejected = with_other_tls(plan, &after);
    }
    rejected
}

fn invalid(output: &Objects<'_>, findings: &[Finding]) -> BTreeMap<HostId, Kept> {
    let mut rejected = BTreeMap::new();
    for finding in findings.iter().filter(|finding| finding.severity == Severity::Error) {
        let Some((name, object)) = finding.object.as_ref().and_then(|it| output.all.get_key_value(it)) else {
            continue;
        };
        let reason = format!("its {} would be invalid: {}", name.kind.name(), finding.describe(""));
        for host in &object.hosts {
            rejected.entry(host.clone()).or_insert_with(|| Obstacle(reason.clone()).into());
        }
    }
    rejected
}

/// `proxy-ssl-*` are settings of the Service's port, so they are lost with the last Ingress that has them.
fn with_other_tls(plan: &Plan<'_>, after: &Compilation) -> BTreeMap<HostId, Kept> {
    let mut rejected = BTreeMap::new();
    for class in &plan.classes {
        for (pattern, host) in class.hosts.iter().filter(|(it, _)| plan.converted.contains_key(&class.id(it))) {
            let kept = host.rules.iter().find_map(|compiled| {
                let obstacle = compiled.rule.backends.iter().find_map(|backend| {
                    let BackendTarget::Service { service, port } = &backend.target else { return None };
                    lost_tls(plan.source.compiled.port(service, *port)?, after.port(service, *port)?)
                })?;
                Some(Kept { ingress: ingress_of(compiled.key), obstacle })
            });
            rejected.extend(kept.map(|kept| (class.id(pattern), kept)));
        }
    }
    rejected
}

fn lost_tls(before: &ServicePort, after: &ServicePort) -> Option<Obstacle> {
    let is_lost = before.tls.as_ref().is_some_and(|tls| before.tls != after.tls && !is_unverified(tls));
    is_lost.then(|| Obstacle("proxy-ssl-* is not converted; first give the Service a BackendTLSPolicy".to_owned()))
}
