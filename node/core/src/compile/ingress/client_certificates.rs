//! Client certificates for the hosts of an Ingress (`auth-tls-*`).
//!
//! As in ingress-nginx, the oldest Ingress that asks for them decides for the whole host. Here it does so only within
//! its namespace. Each rule gets a filter, so a peer that does not know the filter responds with 500.

use std::collections::{BTreeMap, BTreeSet};

use super::access::{ACME_CHALLENGE, stays_below};
use crate::compile::codes;
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::{IngressEntry, member};
use crate::compile::ingress_class::paths::host;
use crate::compile::objects::certificates;
use crate::compile::world::World;
use crate::intent::{ClientCertificateOptions, IngressPath};
use crate::object::{Finding, Ingress, Meta};
use crate::snapshot::{ClientCertificateCheck, Filter, HeaderModifier, HostPattern, Rule};

const FIELD: &str = "metadata.annotations[\"nginx.ingress.kubernetes.io/auth-tls-secret\"]";

/// The client certificate checks on the hosts of one Ingress.
pub(super) struct ClientChecks {
    /// `None` if the CA certificates are unavailable, so that the host must fail closed.
    by_host: BTreeMap<HostPattern, Option<ClientCertificateCheck>>,
    /// It, or an Ingress of its namespace on one of its hosts, turns the check off.
    is_off: bool,
}

impl ClientChecks {
    /// Finds the check for each host. `ingress` must already have its paths under all aliases.
    pub(super) fn read(
        world: &World,
        class: &ClassState,
        (meta, ingress): IngressEntry<'_>,
        findings: &mut Vec<Finding>,
    ) -> Self {
        let pathless = ingress.options.pathless_hosts.iter().map(|(_, name)| HostPattern::of_ingress(name));
        let own_paths = || ingress.paths.iter().filter(|path| !path.alias);
        let hosts: BTreeSet<HostPattern> = own_paths().map(host).chain(pathless).collect();
        let neighbors = hosts.iter().flat_map(|at| class.host_wide_ingresses(at).map(move |key| (at, key)));
        let is_off = ingress.options.tls.clients_off
            || neighbors.filter(|(_, key)| key.namespace == meta.object.namespace).any(|(at, key)| {
                let is_there = |by: &Ingress| by.paths.iter().any(|path| !path.alias && host(path) == *at);
                member(&world.objects, &key).is_some_and(|(_, by)| by.options.tls.clients_off && is_there(by))
            });
        let mut by_host = BTreeMap::new();
        for at in hosts.iter().cloned() {
            let Some((by, options)) = deciding(world, class, (meta, ingress), &at, findings) else { continue };
            by_host.insert(at, resolve(world, meta, (by, options), findings));
        }
        if !by_host.is_empty() {
            // A path keeps its field path under every alias.
            let check_of = |path: &IngressPath| by_host.get(&host(path)).cloned();
            let by_field: BTreeMap<&str, _> =
                own_paths().filter_map(|path| Some((path.field.as_str(), check_of(path)?))).collect();
            for path in ingress.paths.iter().filter(|path| path.alias) {
                if let Some(check) = by_field.get(path.field.as_str()) {
                    by_host.entry(host(path)).or_insert_with(|| check.clone());
                }
            }
        }
        // The default backend also serves every other name, which must not be a way around the check.
        if ingress.default_backend.is_some() && !by_host.contains_key(&HostPattern::Any) {
            let own = || Some(resolve(world, meta, (meta, ingress.options.tls.clients.as_deref()?), findings));
            let is_hostless = own_paths().any(|path| path.host.is_none());
            let check = by_host.values().next().filter(|_| !is_hostless).cloned().or_else(own);
            by_host.extend(check.map(|check| (HostPattern::Any, check)));
        }
        ClientChecks { by_host, is_off }
    }

    /// Returns whether no host has a check.
    pub(super) fn is_empty(&self) -> bool {
        self.by_host.is_empty()
    }

    /// Adds the checks to the rules. Unless [`Self::is_empty`], each rule must have a host.
    pub(super) fn apply(&self, rules: &mut [Rule]) {
        for rule in rules {
            match rule.host.as_ref().and_then(|host| self.by_host.get(host)) {
                Some(Some(check)) => {
                    // A rewrite could lead from a challenge path to any other path of the backend.
                    let is_challenge = rule.matches.iter().all(|one| stays_below(&one.path, ACME_CHALLENGE));
                    let allow_plain = is_challenge && !rule.filters.iter().any(Filter::rewrites_path);
                    let check = ClientCertificateCheck { allow_plain, ..check.clone() };
                    rule.filters.push(Filter::ClientCertificate(Box::new(check)));
                }
                Some(None) => rule.broken = true,
                None if self.is_off => rule.filters.push(without_certificate()),
                None => {}
            }
        }
    }
}

/// Returns the settings that apply to an Ingress on a host, with the Ingress that they come from.
fn deciding<'a>(
    world: &'a World,
    class: &ClassState,
    (meta, ingress): IngressEntry<'a>,
    at: &HostPattern,
    findings: &mut Vec<Finding>,
) -> Option<(&'a Meta, &'a ClientCertificateOptions)> {
    let asks = |(meta, by): (&'a Meta, &'a Ingress)| {
        let options = by.options.tls.clients.as_deref()?;
        by.paths.iter().any(|path| !path.alias && host(path) == *at).then_some((meta, options))
    };
    let asking = || class.host_wide_ingresses(at).filter_map(|key| member(&world.objects, &key)).filter_map(asks);
    let own = ingress.options.tls.clients.as_deref();
    let Some((by, options)) = asking().find(|(by, _)| by.object.namespace == meta.object.namespace) else {
        if let (None, Some((by, _))) = (own, asking().next()) {
            let message = format!(
                "{} asks for client certificates on host {at}; it is in another namespace, so this Ingress's paths \
                 stay unrestricted",
                by.object
            );
            findings.push(codes::CLIENT_CERTIFICATES_NOT_SHARED.at(&meta.object, "spec.rules", message));
        }
        return own.map(|own| (meta, own));
    };
    let differs = |own: &ClientCertificateOptions| {
        let [own_secret, secret] = [&own.secret, &options.secret]
            .map(|secret| (secret.namespace.as_deref().unwrap_or(&meta.object.namespace), &secret.name));
        own.rules != options.rules || own_secret != secret
    };
    if ingress.options.tls.clients_off || own.is_some_and(differs) {
        let message = format!("{} has other auth-tls-* annotations for host {at}, and they apply instead", by.object);
        findings.push(codes::CLIENT_CERTIFICATES_DIFFER.at(&meta.object, FIELD, message));
    }
    Some((by, options))
}

/// Resolves the Secret of the Ingress `by` for the Ingress `meta`.
fn resolve(
    world: &World,
    meta: &Meta,
    (by, options): (&Meta, &ClientCertificateOptions),
    findings: &mut Vec<Finding>,
) -> Option<ClientCertificateCheck> {
    let trust =
        certificates::bundle(&world.objects, &by.object, &options.secret).map(Some).unwrap_or_else(|error| {
            let then = if error.last_good.is_some() { "" } else { "; requests get 500" };
            findings.push(match by.object == meta.object {
                true => error.code.at(&meta.object, FIELD, format!("{}{then}", error.message)),
                false => {
                    let message = format!("{} asks for client certificates, but {}{then}", by.object, error.message);
                    error.code.at(&meta.object, "spec.rules", message)
                }
            });
            error.last_good.map(|key| *key)
        })?;
    Some(ClientCertificateCheck { trust, rules: options.rules.clone(), allow_plain: false })
}

/// Tells the pod that the client has no certificate, whatever headers the client sent.
fn without_certificate() -> Filter {
    let [result, others @ ..] = ClientCertificateCheck::HEADERS.map(str::to_owned);
    let set = vec![(result, "NONE".to_owned())];
    Filter::RequestHeaders(HeaderModifier { set, add: Vec::new(), remove: others.into() })
}
