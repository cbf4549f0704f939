//! The Gateways and listeners that were declared and are in no table. Only the leader knows them.

use std::collections::BTreeMap;
use std::time::Duration;

use meshgate_control::status_store::StatusReader;
use meshgate_core::compile::{code_groups, served_listener_name};
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef, ObjectStatus};
use meshgate_proto::admin as pb;

use crate::admin::AdminContext;
use crate::admin::fan_out::ask_leader;

/// The name of the forwarded call.
pub(super) const UNSERVED: &str = "unserved-listeners";
/// Short, because the listing must also work without a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// On the leader: the Gateways that have errors, each with the listeners that those may have removed.
pub(super) fn report(store: &StatusReader) -> pb::ListGatewaysResponse {
    let findings = store.all_findings();
    let mut by_object: BTreeMap<&ObjectRef, Vec<&Finding>> = BTreeMap::new();
    for finding in
        findings.iter().filter(|it| it.severity == Severity::Error || code_groups::UNATTACHED.contains(&it.code))
    {
        if let Some(object) = &finding.object {
            by_object.entry(object).or_default().push(finding);
        }
    }
    let gateways = by_object.into_iter().filter_map(|(object, errors)| describe(store, object, &errors));
    pb::ListGatewaysResponse { gateways: gateways.collect(), ..Default::default() }
}

fn describe(store: &StatusReader, object: &ObjectRef, errors: &[&Finding]) -> Option<pb::GatewayInfo> {
    let status = store.status_of(object);
    let gateway = match object.kind {
        ObjectKind::Gateway => object.clone(),
        ObjectKind::ListenerSet => meshgate_control::status_store::object_of(status.as_ref()?.key.as_ref()?)?,
        _ => return None,
    };
    Some(pb::GatewayInfo {
        kind: gateway.kind.name().to_owned(),
        namespace: gateway.namespace.to_string(),
        name: gateway.name.to_string(),
        listeners: status.map(|status| listeners(&status, errors)).unwrap_or_default(),
        ..Default::default()
    })
}

/// Each listener has one socket without a node, whose error is the listener's own or else that of the whole object.
fn listeners(status: &ObjectStatus, errors: &[&Finding]) -> Vec<pb::ListenerInfo> {
    let general = errors.iter().find(|error| !error.field.starts_with("spec.listeners["));
    let listeners = status.listeners.iter().enumerate().filter_map(|(index, listener)| {
        let field = format!("spec.listeners[{index}]");
        let cause = errors.iter().find(|error| error.field.starts_with(&field)).or(general)?;
        let error = format!("{}: {}", cause.code, cause.message);
        Some(pb::ListenerInfo {
            name: served_listener_name(&status.object, &listener.name),
            port: listener.port.into(),
            routes: listener.attached,
            sockets: vec![pb::NodeSocket { error, ..Default::default() }],
            ..Default::default()
        })
    });
    listeners.collect()
}

/// Adds what `gateways` lacks. The error names the leader, if it could not be asked.
pub(super) async fn add(
    context: &AdminContext,
    namespace: &str,
    gateways: &mut Vec<pb::GatewayInfo>,
) -> Result<(), pb::MissingNode> {
    let response: Option<pb::ListGatewaysResponse> = match context.leader_service() {
        Some(service) => service.compiled().await.is_ok().then(|| service.unserved()),
        None => ask_leader(context, UNSERVED, Vec::new(), LEADER_TIMEOUT).await.ok(),
    };
    let response = response.ok_or_else(|| pb::MissingNode {
        node: context.leader_claim().map_or_else(|| "the leader".to_owned(), |claim| claim.node.to_string()),
        problem: "did not report the rejected listeners".to_owned(),
    })?;
    for mut declared in response.gateways.into_iter().filter(|it| namespace.is_empty() || it.namespace == namespace) {
        match gateways.iter_mut().find(|it| it.namespace == declared.namespace && it.name == declared.name) {
            Some(served) => {
                declared.listeners.retain(|listener| served.listeners.iter().all(|it| it.name != listener.name));
                served.listeners.append(&mut declared.listeners);
            }
            None => gateways.push(declared),
        }
    }
    Ok(())
}
