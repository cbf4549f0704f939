//! Host-wide annotations, which also apply to other Ingresses of the same namespace on that host. This follows
//! ingress-nginx, which has one `server` block for all Ingresses of a host.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::member;
use crate::compile::ingress_class::paths::host;
use crate::compile::world::World;
use crate::compile::{Finding, codes};
use crate::intent::{Ingress, IngressPath, Meta};
use crate::snapshot::HostPattern;

/// The effects of other Ingresses' host-wide annotations on one Ingress.
pub(crate) struct HostWideEffects<'a> {
    /// The Ingress, with its paths repeated under the aliases that other Ingresses give its hosts.
    pub(crate) ingress: Cow<'a, Ingress>,
    /// The paths on hosts where another Ingress has an unsupported restriction. They are identified by field path,
    /// which is the same under every alias.
    closed: BTreeSet<String>,
}

impl<'a> HostWideEffects<'a> {
    /// Collects the effects. Ingresses in other namespaces have none; their restrictions, which ingress-nginx would
    /// apply, are reported as findings.
    pub(crate) fn read(
        world: &World,
        class: &ClassState,
        (meta, ingress): (&Meta, &'a Ingress),
        findings: &mut Vec<Finding>,
    ) -> Self {
        let mut said = HostWideEffects { ingress: Cow::Borrowed(ingress), closed: BTreeSet::new() };
        let hosts: BTreeSet<HostPattern> = ingress.paths.iter().filter(|path| !path.alias).map(host).collect();
        let mut names: BTreeMap<HostPattern, Vec<String>> = BTreeMap::new();
        for at in hosts {
            for key in class.host_wide_ingresses(&at) {
                let Some((other, by)) = member(&world.objects, &key).filter(|(other, _)| other.object != meta.object)
                else {
                    continue;
                };
                let is_ours = other.object.namespace == meta.object.namespace;
                // A restriction restored from the snapshot is only a guess, so other namespaces get no finding for it.
                let was_closed = is_ours && by.options.recalled.as_ref().is_some_and(|was| was.closed.contains(&at));
                if !was_closed && !by.paths.iter().any(|path| !path.alias && host(path) == at) {
                    continue;
                }
                let closes = was_closed || by.options.closes_hosts;
                if closes {
                    let does = if was_closed { "is invalid; its last valid version may restrict" } else { "restricts" };
                    let then = match is_ours {
                        true => "requests to this Ingress get 500 there, so that its paths are not left open",
                        false => "it is in another namespace, so this Ingress's paths stay unrestricted",
                    };
                    let message = format!(
                        "{} {does} the whole host {at} with an auth-tls-* or server-snippet that cannot be enforced; {then}",
                        other.object
                    );
                    findings.push(codes::HOST_CLOSED.at(&meta.object, "spec.rules", message));
                }
                if is_ours && closes {
                    let here = ingress.paths.iter().filter(|path| !path.alias && host(path) == at);
                    said.closed.extend(here.map(|path| path.field.clone()));
                }
                if is_ours && !by.options.aliases.is_empty() {
                    names.entry(at.clone()).or_default().extend_from_slice(&by.options.aliases);
                }
            }
        }
        if names.is_empty() {
            return said;
        }
        match IngressPath::aliased(&ingress.paths, |path| names.get(&host(path)).map_or(&[], Vec::as_slice)) {
            Some(further) => said.ingress.to_mut().paths.extend(further),
            None => {
                let message = format!(
                    "the server-alias annotations of other Ingresses would add more than {} paths to this one, so it \
                     is not served under those aliases; split it",
                    IngressPath::MAX_ALIASED
                );
                findings.push(codes::TOO_MANY_ALIASES.at(&meta.object, "spec.rules", message));
            }
        }
        said
    }

    /// Returns whether any of its hosts must fail closed. The default backend then does too, because it serves all of
    /// them.
    pub(crate) fn is_any_closed(&self) -> bool {
        !self.closed.is_empty()
    }

    /// Returns whether a path must fail closed.
    pub(crate) fn is_closed(&self, path: &IngressPath) -> bool {
        self.closed.contains(&path.field)
    }
}
