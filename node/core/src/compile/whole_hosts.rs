//! What an Ingress says of a whole host, and so of what others of its namespace serve there: ingress-nginx has one server
//! for all of them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::ingress::host;
use super::ingress_class::{Class, member};
use super::world::World;
use super::{Finding, codes};
use crate::intent::{Ingress, IngressPath, Meta};
use crate::snapshot::HostPattern;

/// What others say of an Ingress's hosts.
pub(crate) struct WholeHosts<'a> {
    /// The Ingress, with its paths under the further names that others give its hosts.
    pub(crate) ingress: Cow<'a, Ingress>,
    /// Paths on hosts that others restrict in a way that is not served. By field, which they have under every name.
    closed: BTreeSet<String>,
}

impl<'a> WholeHosts<'a> {
    /// Reads it. Other namespaces say nothing of this one's Ingresses; that they would with ingress-nginx is a finding.
    pub(crate) fn read(
        world: &World,
        class: &Class,
        (meta, ingress): (&Meta, &'a Ingress),
        findings: &mut Vec<Finding>,
    ) -> Self {
        let mut said = WholeHosts { ingress: Cow::Borrowed(ingress), closed: BTreeSet::new() };
        let hosts: BTreeSet<HostPattern> = ingress.paths.iter().filter(|path| !path.alias).map(host).collect();
        let mut names: BTreeMap<HostPattern, Vec<String>> = BTreeMap::new();
        for at in hosts {
            for key in class.speakers(&at) {
                let Some((other, by)) = member(&world.objects, &key).filter(|(other, _)| other.object != meta.object)
                else {
                    continue;
                };
                let is_ours = other.object.namespace == meta.object.namespace;
                // A guess, with which other namespaces are not troubled.
                let was_closed = is_ours && by.options.recalled.as_ref().is_some_and(|was| was.closed.contains(&at));
                if !was_closed && !by.paths.iter().any(|path| !path.alias && host(path) == at) {
                    continue;
                }
                let closes = was_closed || by.options.closes_hosts;
                if closes {
                    let does = if was_closed { "is refused; its last good version may restrict" } else { "restricts" };
                    let then = match is_ours {
                        true => "this Ingress answers 500 there, or its paths would be open to everybody",
                        false => "of another namespace, it does not restrict this Ingress, whose paths are open there",
                    };
                    let message = format!(
                        "{} {does} the whole host {at} by auth-tls-* or a server-snippet, which is not served: {then}",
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
                    "the server-alias of other Ingresses would add more than {} paths to this one, which is not served \
                     under those names; split it",
                    IngressPath::MAX_ALIASED
                );
                findings.push(codes::TOO_MANY_ALIASES.at(&meta.object, "spec.rules", message));
            }
        }
        said
    }

    /// Must nobody be served on any of its hosts? The default backend is for all of them.
    pub(crate) fn is_any_closed(&self) -> bool {
        !self.closed.is_empty()
    }

    /// Must nobody be served there?
    pub(crate) fn is_closed(&self, path: &IngressPath) -> bool {
        self.closed.contains(&path.field)
    }
}
