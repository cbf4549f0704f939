//! Finds the exemptions and alternatives of RoutePolicies that admit more or less than they seem to on a route, for
//! `meshctl analyze`.

use std::collections::HashSet;

use super::backend_paths::Placement;
use super::unprotected::{Bypass, BypassKind, object_of};
use crate::admission::ExemptionQuery;
use crate::snapshot::{AccessMethod, Filter, HostPattern, Key, covers_host};
use crate::table::applied::Source;

/// The hostnames that routes name, each with its Gateway.
pub(super) type NamedHosts<'p> = HashSet<(&'p Key, &'p HostPattern)>;

/// An example of a match's requests that an exemption lists.
pub(super) struct ListedRequest<'t> {
    /// The index of the exemption.
    index: usize,
    pub host: String,
    pub method: &'t str,
    pub path: String,
}

impl ListedRequest<'_> {
    fn query(&self) -> ExemptionQuery<'_> {
        ExemptionQuery { host: &self.host, method: self.method, overrides: &[], route: None }
    }
}

impl<'t> Placement<'t> {
    /// Its Gateway and its hostname, unless its route has a wider hostname.
    pub(super) fn named_host(&self) -> Option<(&Key, &HostPattern)> {
        (self.specificity == Some(self.host.specificity())).then_some((self.gateway, &self.host))
    }

    /// Examples of its requests that a policy's exemptions list. `further_paths` are tried besides the exemptions' own.
    pub(super) fn listed_requests(&self, policy: &'t Source, further_paths: &[&str]) -> Vec<ListedRequest<'t>> {
        let access = &policy.details.access;
        let mut all = Vec::new();
        for (index, exemption) in access.exemptions.iter().enumerate() {
            let method = exemption.methods.iter().min_by_key(|it| *it == "OPTIONS").map_or("GET", String::as_str);
            let any_host = exemption.hosts.is_empty().then(|| self.sample_host());
            for host in self.hosts_among(&exemption.hosts).chain(any_host) {
                let on_host = Placement { host: HostPattern::Exact(host.clone()), ..self.clone() };
                let paths = on_host.paths_among(exemption.paths().chain(further_paths.iter().copied()));
                let requests = paths.into_iter().map(|path| ListedRequest { index, host: host.clone(), method, path });
                all.extend(requests.filter(|it| exemption.covers(policy.applied.scope, it.query(), &it.path)));
            }
        }
        all
    }

    fn exempts_path(&self, policy: &Source, request: &ListedRequest<'_>, path: &str) -> bool {
        let query = ExemptionQuery { route: self.specificity, ..request.query() };
        policy.details.access.exempts(policy.applied.scope, query, path)
    }

    /// Whether a request skips a policy on this match.
    pub(super) fn is_exempt(&self, policy: &Source, request: &ListedRequest<'_>) -> bool {
        self.exempts_path(policy, request, &request.path)
            && self.rewritten(&request.path).is_some_and(|path| self.exempts_path(policy, request, &path))
    }

    /// Whether the rule responds to a request before any restriction, because it is a CORS preflight.
    pub(super) fn is_preflight(&self, request: &ListedRequest<'_>) -> bool {
        request.method == "OPTIONS" && self.action().filters.iter().any(|filter| matches!(filter, Filter::Cors(_)))
    }

    /// Reports the exemptions that do not apply to this match, or that open it for another application's host.
    pub(super) fn surprising_exemptions(&self, named: &NamedHosts<'_>) -> Vec<Bypass> {
        let of_policy = |policy| {
            self.listed_requests(policy, &[])
                .into_iter()
                .filter_map(move |it| self.surprising_exemption(policy, &it, named))
        };
        // The default backend of a class serves no application.
        self.action()
            .sources()
            .filter(|_| !self.candidate.rule.route.namespace.is_empty())
            .flat_map(of_policy)
            .collect()
    }

    fn surprising_exemption(
        &self,
        policy: &Source,
        request: &ListedRequest<'_>,
        named: &NamedHosts<'_>,
    ) -> Option<Bypass> {
        let ListedRequest { index, host, path, .. } = request;
        let route = &self.candidate.rule.route;
        let listed = policy.details.access.exemptions[*index].hosts.iter().find(|it| covers_host(it, host));
        let listed = listed.map_or(HostPattern::Any, |it| HostPattern::of_gateway(it));
        let is_named = || {
            named.contains(&(self.gateway, &listed))
                || !matches!(listed, HostPattern::Exact(_))
                    && named.iter().any(|(gateway, host)| *gateway == self.gateway && listed.covers(host))
        };
        if self.is_exempt(policy, request) {
            let message = format!(
                "{} exempts {host}{path}. Another route names that host, but this rule gets the request, and serves it \
                 without the restriction; give this route exact hostnames, or exempt only the other route's paths",
                policy.applied.key
            );
            return self
                .bypass(BypassKind::Path, message)
                .filter(|_| self.specificity > Some(listed.specificity()) && is_named());
        }
        let message = if self.exempts_path(policy, request, path) {
            let new = self.rewritten(path)?;
            format!(
                "{route} rewrites {path} to {new}, which is not exempt, so the exemption does not apply; exempt {new} too"
            )
        } else if is_named() {
            return None;
        } else {
            format!(
                "an exemption for a whole host applies only to routes that name the host, and {route} serves {listed} by a \
                 wildcard; add the host to the route's hostnames, or add paths to the exemption"
            )
        };
        Bypass::at(&policy.applied.key, BypassKind::LockedOut, format!("spec.exemptions[{index}]"), message)
    }

    /// Reports each `require` that some admitted requests reach without verified claims.
    pub(super) fn unverified_claims(&self) -> Vec<Bypass> {
        let requiring = self.action().sources().filter(|source| !source.details.access.claims.is_empty());
        requiring.filter_map(|policy| self.unverified_claims_of(policy)).collect()
    }

    fn unverified_claims_of(&self, policy: &Source) -> Option<Bypass> {
        let route = &self.candidate.rule.route;
        let field = "spec.require".to_owned();
        let verifies = |source: &&Source| {
            let is_earlier = source.applied.scope <= policy.applied.scope || !source.runs && policy.runs;
            is_earlier && source.applied.policy.filters.iter().any(|it| matches!(it, Filter::Jwt(_) | Filter::Oidc(_)))
        };
        let verifiers = Vec::from_iter(self.action().sources().filter(verifies));
        let Some(&first) = verifiers.first() else {
            let message =
                format!("nothing verifies a token or a login before it for {route}, so every request gets 403");
            return Some(Bypass {
                kind: BypassKind::NoClaims,
                object: object_of(&policy.applied.key)?,
                field,
                message,
            });
        };
        let verifier = &first.applied.key;
        let is_refused = |request: &ListedRequest<'_>| {
            verifiers.iter().all(|it| self.is_exempt(it, request))
                && !self.is_exempt(policy, request)
                && !self.is_preflight(request)
        };
        if let Some(ListedRequest { method, path, .. }) = self.listed_requests(first, &[]).into_iter().find(is_refused)
        {
            let message = format!(
                "{verifier} exempts {method} {path} of {route} and verifies no claims there, so even a valid user gets 403; \
                 add that exemption to this policy"
            );
            return Bypass::at(&policy.applied.key, BypassKind::LockedOut, field, message);
        }
        let method =
            verifiers.iter().map(|it| method_without_claims(it, policy)).collect::<Option<Vec<_>>>()?[0].field();
        let message = format!(
            "a client that passes {verifier} by {method} has no claims, and gets 403; to apply the rules only to tokens or \
             logins, move them to jwt.require or oidc.require"
        );
        Bypass::at(&policy.applied.key, BypassKind::LockedOut, field, message)
    }
}

/// An alternative of `verifier` whose clients can never meet the rules of `requiring`. It is normal that a route wants a
/// token where its Gateway accepts a key too. But a client with an allowed address is never asked for its login.
fn method_without_claims(verifier: &Source, requiring: &Source) -> Option<AccessMethod> {
    let listed = &verifier.details.access.any_of;
    let has_claims = |method: &AccessMethod| matches!(method, AccessMethod::Token | AccessMethod::Login);
    let locks_out = |method: &AccessMethod| {
        verifier.applied.key == requiring.applied.key
            || *method == AccessMethod::Addresses && listed.contains(&AccessMethod::Login)
    };
    listed
        .iter()
        .copied()
        .find(|method| !has_claims(method) && locks_out(method))
        .filter(|_| listed.iter().any(has_claims))
}
