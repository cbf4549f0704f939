//! Host-wide annotations, which also apply to other Ingresses of the same namespace on that host. This follows
//! ingress-nginx, which has one `server` block for all Ingresses of a host.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::snippets::HostSnippet;
use crate::compile::codes;
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::member;
use crate::compile::ingress_class::paths::host;
use crate::compile::world::World;
use crate::intent::IngressPath;
use crate::object::{Finding, Ingress, Meta};
use crate::snapshot::HostPattern;
use crate::snapshot::rules::Statement;

/// The effects of other Ingresses' host-wide annotations on one Ingress.
pub(crate) struct HostWideEffects<'a> {
    /// The Ingress, with its paths repeated under the aliases that other Ingresses give its hosts.
    pub(crate) ingress: Cow<'a, Ingress>,
    /// The paths on hosts where another Ingress has an unsupported restriction. They are identified by field path,
    /// which is the same under every alias.
    closed: BTreeSet<String>,
    /// The `server-snippet` of each of its hosts and aliases that has one.
    pub(crate) snippets: BTreeMap<HostPattern, HostSnippet<'a>>,
}

impl<'a> HostWideEffects<'a> {
    /// Collects the effects. Ingresses in other namespaces have none; their restrictions, which ingress-nginx would
    /// apply, are reported as findings.
    pub(crate) fn read(
        world: &'a World,
        class: &ClassState,
        (meta, ingress): (&Meta, &'a Ingress),
        findings: &mut Vec<Finding>,
    ) -> Self {
        let mut said = Self::closures_and_aliases(world, class, (meta, ingress), findings);
        let (mut by_field, mut by_host) = (BTreeMap::new(), BTreeMap::new());
        for (field, at) in declared(ingress) {
            let find = |at: &HostPattern| server_snippet(world, class, meta, at, findings);
            by_field.insert(field, *by_host.entry(at).or_insert_with_key(find));
        }
        // An alias has the snippet of the host that it stands for.
        let aliases = said.ingress.paths.iter().filter(|path| path.alias);
        let aliases = aliases.map(|path| (host(path), by_field.get(&path.field).copied().flatten()));
        let has_any = by_host.contains_key(&HostPattern::Any);
        said.snippets = aliases.chain(by_host).filter_map(|(at, snippet)| Some((at, snippet?))).collect();
        // The default backend also serves every other name, which must not be a way around a restriction.
        let restricting = said.snippets.values().find(|it| it.statements.iter().any(Statement::restricts)).copied();
        if let Some(snippet) = restricting.filter(|_| ingress.default_backend.is_some() && !has_any) {
            said.snippets.insert(HostPattern::Any, HostSnippet { is_own: false, ..snippet });
        }
        said
    }

    fn closures_and_aliases(
        world: &World,
        class: &ClassState,
        (meta, ingress): (&Meta, &'a Ingress),
        findings: &mut Vec<Finding>,
    ) -> Self {
        let mut said =
            HostWideEffects { ingress: Cow::Borrowed(ingress), closed: BTreeSet::new(), snippets: BTreeMap::new() };
        let hosts: BTreeSet<HostPattern> = declared(ingress).map(|(_, at)| at).collect();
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
                if !was_closed && !declared(by).any(|(_, own)| own == at) {
                    continue;
                }
                let closes = was_closed || by.options.closes_hosts;
                if closes {
                    let does = if was_closed { "is invalid; its last valid version may restrict" } else { "restricts" };
                    let then = match is_ours {
                        true => "requests to this Ingress get 500 there, so that its paths are not left open",
                        false => "it is in another namespace, so this Ingress's paths stay unrestricted",
                    };
                    let message =
                        format!("{} {does} the whole host {at} in a way that cannot be enforced; {then}", other.object);
                    findings.push(codes::HOST_CLOSED.at(&meta.object, "spec.rules", message));
                }
                if is_ours && closes {
                    let here = declared(ingress).filter(|(_, own)| *own == at);
                    said.closed.extend(here.map(|(field, _)| field.clone()));
                }
                // An Ingress learns that an alias is taken only through its own paths there.
                let has_paths = || by.paths.iter().any(|path| !path.alias && host(path) == at);
                if is_ours && !by.options.aliases.is_empty() && has_paths() && !class.controller.forbids("server-alias")
                {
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

/// The hosts in the rules of an Ingress, with or without paths, each with its field path.
fn declared(ingress: &Ingress) -> impl Iterator<Item = (&String, HostPattern)> {
    let pathless = ingress.options.pathless_hosts.iter().map(|(field, name)| (field, HostPattern::of_ingress(name)));
    ingress.paths.iter().filter(|path| !path.alias).map(|path| (&path.field, host(path))).chain(pathless)
}

/// The `server-snippet` of a host for an Ingress: that of the oldest Ingress in the same namespace that has one.
fn server_snippet<'a>(
    world: &'a World,
    class: &ClassState,
    meta: &Meta,
    at: &HostPattern,
    findings: &mut Vec<Finding>,
) -> Option<HostSnippet<'a>> {
    if class.controller.forbids("server-snippet") {
        return None;
    }
    let entries = class.host_wide_ingresses(at).filter_map(|key| member(&world.objects, &key));
    let here = entries.filter(|(_, by)| declared(by).any(|(_, own)| own == *at));
    let snippets = here.map(|(other, by)| (&other.object, by.options.server_snippet.as_slice()));
    let all: Vec<_> = snippets.filter(|(_, statements)| !statements.is_empty()).collect();
    let ours = all.iter().find(|(other, _)| other.namespace == meta.object.namespace);
    let differs = |statements: &[Statement]| ours.is_none_or(|(_, used)| *used != statements);
    if let Some((other, statements)) = all.first().filter(|(_, statements)| differs(statements)) {
        let code =
            if statements.iter().any(Statement::restricts) { codes::HOST_CLOSED } else { codes::SERVER_SNIPPET_UNUSED };
        let message = format!(
            "{other} has a server-snippet for the whole host {at}; it is in another namespace, so it does not apply to \
             this Ingress's paths; copy what they need into this Ingress"
        );
        findings.push(code.at(&meta.object, "spec.rules", message));
    }
    let &(owner, statements) = ours?;
    if all.iter().any(|(other, own)| **other == meta.object && differs(own)) {
        let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/server-snippet\"]";
        let message =
            format!("is not used for {at}, because the older {owner} has one; ingress-nginx also uses only one");
        findings.push(codes::SERVER_SNIPPET_UNUSED.at(&meta.object, field, message));
    }
    Some(HostSnippet { statements, is_own: *owner == meta.object })
}
