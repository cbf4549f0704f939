//! Decides which hosts of an Ingress have their TLS passed through, and reports redirects to HTTPS that lead nowhere.

use std::collections::BTreeSet;

use crate::compile::codes;
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::{IngressEntry, gateway_key, member};
use crate::compile::ingress_class::paths::host;
use crate::compile::ingress_class::tls_hosts::meant_hosts;
use crate::compile::route::routes::RouteOutput;
use crate::compile::world::World;
use crate::intent::IngressPath;
use crate::object::{Finding, Ingress};
use crate::snapshot::{Attachment, Filter, HostPattern, RouteHost, Rule, TlsHost};

const PASSTHROUGH: &str = "metadata.annotations[\"nginx.ingress.kubernetes.io/ssl-passthrough\"]";
const REDIRECT: &str = "metadata.annotations[\"nginx.ingress.kubernetes.io/force-ssl-redirect\"]";

/// Reports on the TLS of the hosts of an Ingress's finished rules. Returns the attachment for the hosts whose TLS is
/// passed through.
pub(super) fn finish(
    world: &World,
    class: &ClassState,
    (meta, ingress): IngressEntry<'_>,
    rules: &[Rule],
    unit: &mut RouteOutput,
) -> Option<Attachment> {
    let (mut passed, mut passed_by_others) = (BTreeSet::new(), BTreeSet::new());
    if !class.parameters.terminates_all && (ingress.options.tls.passthrough || class.has_passthrough()) {
        for at in ingress.paths.iter().filter(|path| !path.alias).map(host).collect::<BTreeSet<_>>() {
            if let Some(finding) = passed_by_another(world, class, (meta, ingress), &at) {
                unit.findings.push(finding);
                passed_by_others.insert(at);
            } else if ingress.options.tls.passthrough {
                match obstacle(world, class, (meta, ingress), rules, &at) {
                    Some(why) => {
                        let message = format!("TLS is terminated for host {at}, not passed through: {why}");
                        unit.findings.push(codes::PASSTHROUGH_UNUSED.at(&meta.object, PASSTHROUGH, message));
                    }
                    None => drop(passed.insert(at)),
                }
            }
        }
    }
    // An entry without a Secret has a finding of its own, which depends on the certificates of its hosts.
    let without_secret = ingress.tls.iter().filter(|tls| tls.secret.is_none());
    let reported: BTreeSet<HostPattern> = without_secret.flat_map(|tls| meant_hosts(ingress, tls)).collect();
    for at in redirected(rules).into_iter().filter(|_| !class.trusts_proxies && !class.is_tls_offloaded) {
        let has_certificate = match at {
            HostPattern::Any => !class.tls.is_empty() || !reported.is_empty() || !passed.is_empty(),
            _ => class.tls.covering(at).next().is_some(),
        };
        if !has_certificate && ![&reported, &passed, &passed_by_others].iter().any(|hosts| hosts.contains(at)) {
            let message = format!(
                "host {at} is redirected to HTTPS but has no certificate; add it to spec.tls, or give the class a \
                 default certificate. This is fine behind a proxy that terminates TLS: list it in trustedProxies"
            );
            unit.findings.push(codes::REDIRECT_WITHOUT_CERTIFICATE.at(&meta.object, REDIRECT, message));
        }
    }
    if !reported.is_empty() {
        unit.hosts = unit.hosts.drain(..).chain(reported).collect::<BTreeSet<_>>().into_iter().collect();
    }
    (class.serves_tls() && !passed.is_empty()).then(|| Attachment {
        gateway: gateway_key(&class.meta),
        listener: TlsHost::PASSTHROUGH.to_owned(),
        hosts: passed.into_iter().map(RouteHost::named).collect(),
    })
}

/// Returns the hosts whose plain requests are redirected to HTTPS.
fn redirected(rules: &[Rule]) -> BTreeSet<&HostPattern> {
    rules
        .iter()
        .filter(|rule| rule.filters.iter().any(Filter::is_https_redirect))
        .filter_map(|rule| rule.host.as_ref())
        .collect()
}

fn has_root(ingress: &Ingress, at: &HostPattern) -> bool {
    ingress.paths.iter().any(|path: &IngressPath| !path.alias && path.path == "/" && host(path) == *at)
}

/// Returns why an Ingress cannot pass a host's TLS through.
fn obstacle(
    world: &World,
    class: &ClassState,
    (meta, ingress): IngressEntry<'_>,
    rules: &[Rule],
    at: &HostPattern,
) -> Option<String> {
    let mut here = rules.iter().filter(|rule| rule.host.as_ref() == Some(at));
    if !matches!(at, HostPattern::Exact(_)) {
        Some("as in ingress-nginx, only an exact host can be passed through".to_owned())
    } else if !has_root(ingress, at) {
        Some("connections go to the backend of the path /, which this Ingress does not have".to_owned())
    } else if let Some(owner) = class.oldest(at).filter(|owner| owner.namespace != meta.object.namespace) {
        Some(format!("{owner} in another namespace is older and would lose its HTTPS requests"))
    } else if let Some(other) = class.restricting_neighbor(&world.objects, meta, at) {
        Some(format!("that would bypass the restrictions of {other}"))
    } else if here.any(|rule| rule.broken || rule.filters.iter().any(Filter::needs_termination)) {
        Some("the host has restrictions that need the request; remove them, or keep only source ranges".to_owned())
    } else {
        None
    }
}

/// Returns a finding if another Ingress, and not this one, is entitled to pass a host's TLS through.
fn passed_by_another(
    world: &World,
    class: &ClassState,
    (meta, _): IngressEntry<'_>,
    at: &HostPattern,
) -> Option<Finding> {
    let owner = class.oldest(at).filter(|_| matches!(at, HostPattern::Exact(_)))?;
    let keys = class.host_wide_ingresses(at).filter(|key| key.namespace == owner.namespace);
    let mut entitled = keys.filter_map(|key| member(&world.objects, &key));
    let (by, _) = entitled.find(|(_, by)| by.options.tls.passthrough && has_root(by, at))?;
    (by.object != meta.object && class.restricting_neighbor(&world.objects, by, at).is_none()).then(|| {
        let message = format!(
            "{} asks to pass TLS through for host {at}; its pods then get all HTTPS requests, whatever this Ingress says",
            by.object
        );
        codes::HOST_PASSED_THROUGH.at(&meta.object, "spec.rules", message)
    })
}
