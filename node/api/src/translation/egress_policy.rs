//! Translates EgressPolicy. A policy that cannot be enforced as written allows nothing, because dropping it would allow
//! everything.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as KubeSelector;
use meshgate_core::object;
use meshgate_core::resource::{EgressPolicy, EgressRule};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{OutboundExclusion, Transport};
use serde::Deserialize as _;
use serde_json::Value;

use super::check::{Checker, quote};
use super::gateway::selector;
use super::mesh_annotations::{is_audited, unless_audited};
use super::network_policy::{range, reject_unknown_fields};
use super::{code, decode, pattern};
use crate::types::egress_policy::{self as types, MAX_ITEMS, MAX_RULES};

const SELECTOR: &str = "spec.podSelector";

pub(super) fn policy(value: Value, check: &mut Checker) -> object::EgressPolicy {
    let mut policy = EgressPolicy::default();
    policy.audit = is_audited(&value, check);
    // It is read on its own, so that a mistake in a rule does not make the policy select all pods.
    let pods = KubeSelector::deserialize(&value["spec"]["podSelector"]).unwrap_or_default();
    policy.pods = selector(SELECTOR, pods, check);
    if let Some(types::EgressPolicy { spec }) = decode(value, check) {
        reject_unknown_fields("spec", &spec.rest, check);
        if spec.pod_selector.is_none() {
            check.refuse(code::REQUIRED, SELECTOR, "is required; {} selects all pods of the namespace");
        }
        check.count("spec.allow", spec.allow.len(), 0, MAX_RULES);
        let rules = spec.allow.into_iter().enumerate();
        policy.allow = rules.map(|(i, item)| rule(&format!("spec.allow[{i}]"), item, check)).collect();
    }
    let broken = std::mem::take(&mut check.refused).then(|| check.errors());
    if broken.is_some() {
        policy.allow.clear();
        let message = format!(
            "cannot be enforced as written, so it allows the pods that it selects nothing outside the cluster{}",
            unless_audited(policy.audit)
        );
        check.error(code::DENIES, "", message);
    }
    object::EgressPolicy::new(Arc::new(policy), broken)
}

fn rule(at: &str, declared: types::Rule, check: &mut Checker) -> EgressRule {
    reject_unknown_fields(at, &declared.rest, check);
    if declared.hosts.is_none() && declared.networks.is_none() {
        check.refuse(code::REQUIRED, at, "needs hosts or networks; the networks 0.0.0.0/0 and ::/0 hold all addresses");
    }
    let mut rule = EgressRule::default();
    rule.hosts = list(&format!("{at}.hosts"), declared.hosts, check, host);
    rule.networks = list(&format!("{at}.networks"), declared.networks, check, network);
    rule.ports = list(&format!("{at}.ports"), declared.ports, check, ports);
    rule
}

/// Reads a list that may be left out, but must not be empty.
fn list<T, U>(
    at: &str,
    items: Option<Vec<T>>,
    check: &mut Checker,
    read: fn(&str, T, &mut Checker) -> Option<U>,
) -> Vec<U> {
    let Some(items) = items else { return Vec::new() };
    check.count(at, items.len(), 1, MAX_ITEMS);
    items.into_iter().enumerate().filter_map(|(i, item)| read(&format!("{at}[{i}]"), item, check)).collect()
}

fn host(field: &str, name: String, check: &mut Checker) -> Option<String> {
    if name.parse::<IpAddr>().is_ok() {
        check.refuse(code::VALUE, field, format!("{} is an address; move it to networks", quote(&name)));
        return None;
    }
    check.text(field, &name, &pattern::HOSTNAME);
    let advice =
        "matches no lookup that a search domain completes; write the full name, as in db.shop.svc.cluster.local";
    check.advise(field, &name, (!name.contains('.') && !check.refused).then(|| advice.to_owned()));
    Some(name)
}

/// An address with a prefix length that is too short may be a typing error, which would allow far too much.
fn network(field: &str, text: String, check: &mut Checker) -> Option<Cidr> {
    let network = range(field, &text, check)?;
    let (first, _) = network.prefix();
    let written = text.split('/').next().and_then(|address| address.parse::<IpAddr>().ok());
    if written.map(|address| address.to_canonical()) != Some(first) {
        let message = format!("{} is not the first address of its range, which starts at {first}", quote(&text));
        check.refuse(code::VALUE, field, message);
    }
    Some(network)
}

fn ports(field: &str, value: Value, check: &mut Checker) -> Option<(Transport, RangeInclusive<u16>)> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match text.parse() {
        Ok(OutboundExclusion { range: None, ports: Some(ports), transport: Some(transport), .. }) => {
            Some((transport, ports))
        }
        _ => {
            let allowed = "use a port from 1 to 65535 or a range of them, as in 443, 8000-8100 or 8125/udp";
            check.refuse(code::VALUE, field, format!("{} is not allowed: {allowed}", quote(&text)));
            None
        }
    }
}
