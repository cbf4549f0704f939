//! The admin API's messages about EgressPolicies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use meshgate_core::intent::ServiceHost;
use meshgate_core::snapshot::{Key, Kind, Labels, Transport};
use meshgate_core::table::{EgressRuleLine, EgressVerdict, OutsideDestination, Table};
use meshgate_proto::admin as pb;

use super::Client;

/// The most pods in each list of a [`pb::EgressCoverage`].
const MAX_LISTED: usize = 100;

/// Says which pods of a namespace send traffic out of the cluster that no peer sees.
pub fn egress_coverage(table: &Table, namespace: &str) -> pb::EgressCoverage {
    let mut unselected = BTreeSet::new();
    let mut unenrolled = BTreeSet::new();
    let pods = table.population();
    // A host-network pod has no address, and cannot be enrolled.
    for (key, pod) in pods.iter().filter(|(key, pod)| *key.namespace == *namespace && !pod.addresses.is_empty()) {
        if !pod.mesh.mode.is_enrolled() {
            unenrolled.insert(&*key.name);
        } else if table.egress_of(namespace, &pod.labels).is_none() {
            unselected.insert(&*key.name);
        }
    }
    let mut coverage = pb::EgressCoverage::default();
    coverage.has_policy = table.egress_mode_in(namespace).is_some();
    coverage.unselected_pods = unselected.into_iter().take(MAX_LISTED).map(str::to_owned).collect();
    coverage.unenrolled_pods = unenrolled.into_iter().take(MAX_LISTED).map(str::to_owned).collect();
    coverage
}

/// Explains whether a pod may reach a server outside the cluster.
///
/// # Errors
/// The client or the server is missing or invalid.
pub fn explain_egress(table: &Table, request: &pb::ExplainEgressRequest) -> Result<pb::ExplainEgressResponse, String> {
    let to = destination(request)?;
    let given_labels = labels(&request.labels)?;
    let named = pb::ExplainRequest {
        source: request.source.clone(),
        service_account: request.service_account.clone(),
        ..pb::ExplainRequest::default()
    };
    let client = Client::of(table, &named)?;
    let address = client.address.ok_or("give a source address or a service account")?;
    let table = client.table.as_ref().unwrap_or(table);
    let mut response = pb::ExplainEgressResponse::default();
    response.client = client.description;
    let Some((key, pod)) = table.workload(address) else {
        "no_pod".clone_into(&mut response.verdict);
        return Ok(response);
    };
    if given_labels.is_some() {
        let labels = request.labels.join(",");
        response.client =
            format!("a pod with the labels {labels}, service account {}/{}", key.namespace, pod.service_account);
    }
    response.mode = pod.mesh.mode.to_string();
    response.lacks_labels = client.table.is_some() && given_labels.is_none();
    if table.is_inside(&key.namespace, &to) && !names_alias(table, &key.namespace, &to)? {
        "inside".clone_into(&mut response.verdict);
        return Ok(response);
    }
    let report = table.explain_egress(&key.namespace, given_labels.as_ref().unwrap_or(&pod.labels), &to);
    report.verdict.map_or("unrestricted", EgressVerdict::name).clone_into(&mut response.verdict);
    response.rule = report.rule.map(rule);
    response.possible = report.possible.into_iter().map(rule).collect();
    response.policies = report.policies.into_iter().map(reference).collect();
    response.other_policies = report.other_policies.into_iter().map(reference).collect();
    response.audit = report.audit;
    Ok(response)
}

fn destination(request: &pb::ExplainEgressRequest) -> Result<OutsideDestination, String> {
    let transport = match request.protocol.as_str() {
        "TCP" => Transport::Tcp,
        "UDP" => Transport::Udp,
        other => return Err(format!("the protocol {other:?} is neither TCP nor UDP")),
    };
    let port = u16::try_from(request.port).ok().filter(|port| *port > 0).ok_or("the port must be from 1 to 65535")?;
    let mut to = OutsideDestination::on_port(transport, port);
    let host = request.host.trim_end_matches('.');
    match host.parse::<IpAddr>() {
        Ok(address) => to.address = Some(address.to_canonical()),
        Err(_) if host.is_empty() => return Err("the host is missing".to_owned()),
        Err(_) => to.hosts.push(host.to_ascii_lowercase().into()),
    }
    Ok(to)
}

/// Whether a destination is a Service with neither a selector nor endpoints, as an ExternalName Service is. A rule must
/// list the full name of that Service, so a short one is an error.
fn names_alias(table: &Table, clients: &str, to: &OutsideDestination) -> Result<bool, String> {
    let Some(host) = to.hosts.first().and_then(|host| ServiceHost::parse(host)) else { return Ok(false) };
    let service = Key::new(Kind::Service, host.namespace.unwrap_or(clients), host.name);
    let has_selector = table.service_selectors(&service.namespace).iter().any(|(key, _)| **key == service);
    if has_selector || table.paths_to(&service).into_iter().flatten().any(|path| path.rule.is_empty()) {
        return Ok(false);
    }
    if host.domain.is_none_or(str::is_empty) {
        return Err(format!(
            "give the Service's full name, such as {}.{}.svc.cluster.local",
            service.name, service.namespace
        ));
    }
    Ok(true)
}

/// Returns `None` for an empty list.
fn labels(texts: &[String]) -> Result<Option<Labels>, String> {
    let is_valid = |text: &&String| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./=".contains(&byte));
    let mut labels = BTreeMap::new();
    for text in texts {
        let label = Some(text).filter(is_valid).and_then(|text| text.split_once('='));
        let label = label.filter(|(name, value)| !name.is_empty() && !value.contains('='));
        let (name, value) = label.ok_or_else(|| format!("the label {text:?} is not NAME=VALUE"))?;
        labels.insert(name, value);
    }
    Ok((!labels.is_empty()).then(|| labels.into_iter().collect()))
}

fn reference(policy: &Key) -> String {
    format!("egresspolicy/{}/{}", policy.namespace, policy.name)
}

fn rule(line: EgressRuleLine<'_>) -> pb::EgressRuleRef {
    let mut message = pb::EgressRuleRef::default();
    message.policy = reference(line.policy);
    message.index = u32::try_from(line.index).unwrap_or(u32::MAX);
    message.hosts.clone_from(&line.rule.hosts);
    message.networks = line.rule.networks.iter().map(ToString::to_string).collect();
    message
}
