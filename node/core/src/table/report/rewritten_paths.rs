//! Relates the paths that clients send to a match with those that its backend gets.

use std::borrow::Cow;
use std::collections::BTreeSet;

use http::{HeaderMap, Method};

use super::backend_paths::Placement;
use crate::admission::{CHALLENGES, rewritten};
use crate::evaluate::{self, Site};
use crate::regex_samples;
use crate::route_regex::literal_prefix;
use crate::sanitize::Canonical;
use crate::snapshot::rules::Statement;
use crate::snapshot::{Filter, HostPattern, Kind, PathMatch, PathRewrite, RpcMatch, StringMatch};
use crate::table::{Matched, Mismatch, RequestHead};
use crate::template::RequestVariables;

/// The most samples of a rewrite's regex that are tried.
const MAX_SAMPLES: usize = 4;
/// The most slashes of a path at which it is joined with another.
const MAX_CUTS: usize = 6;

impl Placement<'_> {
    /// The shortest path that it matches, or the literal beginning of its regex.
    pub(super) fn shortest_path(&self) -> Cow<'_, str> {
        match &self.candidate.compiled().path {
            PathMatch::Exact(path) | PathMatch::Prefix(path) | PathMatch::TextPrefix(path) => path.into(),
            PathMatch::Regex(regex) | PathMatch::RegexPrefix(regex) => literal_prefix(regex).into(),
            PathMatch::Rpc(rpc) => call_path(rpc).into(),
        }
    }

    /// That path as the backend gets it.
    pub(super) fn backend_path(&self) -> Option<String> {
        self.rewritten(&self.shortest_path())
    }

    /// The gRPC call with this match's service and another's method, or the reverse.
    pub(super) fn common_call(&self, other: &Placement<'_>) -> Option<String> {
        let (PathMatch::Rpc(own), PathMatch::Rpc(other)) =
            (&self.candidate.compiled().path, &other.candidate.compiled().path)
        else {
            return None;
        };
        let service = own.service.as_ref().or(other.service.as_ref()).cloned();
        let method = own.method.as_ref().or(other.method.as_ref()).cloned();
        Some(call_path(&RpcMatch { service, method }))
    }

    /// A path of this match as the backend gets it.
    pub(super) fn rewritten(&self, path: &str) -> Option<String> {
        let path = self.rewritten_by_policy(path).unwrap_or_else(|| path.to_owned());
        rewritten(&self.action().filters, path, self.candidate.compiled().matched())
    }

    /// The `rewrite` or `redirect` of its RoutePolicies.
    fn policy_statements(&self) -> Option<&[Statement]> {
        let matched = Matched::new("", self.candidate);
        Some(&matched.request_rules().filter(|_| matched.route.kind != Kind::Ingress)?.path)
    }

    /// Paths that a policy's regex may rewrite to `wanted`: a start of one of the regex's samples, and an end of `wanted`.
    fn guesses_from_regex(&self, wanted: &str) -> BTreeSet<String> {
        let cuts =
            |path: &str| Vec::from_iter(path.match_indices('/').map(|(at, _)| at).take(MAX_CUTS).chain([path.len()]));
        let mut guesses = BTreeSet::new();
        for statement in self.policy_statements().into_iter().flatten().filter(|it| it.rewrites()) {
            let Statement::Rewrite(Some(pattern), _) = statement else { continue };
            for sample in regex_samples::of(&pattern.source).iter().take(MAX_SAMPLES) {
                for end in cuts(sample) {
                    guesses.extend(
                        cuts(wanted)
                            .into_iter()
                            .map(|start| [sample[..end].trim_end_matches('/'), &wanted[start..]].concat()),
                    );
                }
            }
        }
        guesses.retain(|path| path.starts_with('/'));
        guesses
    }

    /// Returns `None` if no policy changes the path.
    fn rewritten_by_policy(&self, path: &str) -> Option<String> {
        let (route, compiled) = (&self.candidate.rule.route, self.candidate.compiled());
        let statements = self.policy_statements()?;
        let site = Site { statements, path: Some(&compiled.path), matched: compiled.matched() };
        let (host, path) = (self.sample_host(), path.to_owned());
        let canonical = Canonical { host, port: None, path, query: None, upgrade: None, waits: false };
        let request = RequestVariables {
            secure: false,
            port: self.listener.listener.port,
            client: [0, 0, 0, 0].into(),
            method: &Method::GET,
            canonical: &canonical,
            target: canonical.path.as_bytes(),
            headers: &HeaderMap::new(),
            route,
            response: None,
            set: &[],
        };
        evaluate::run(&[], site, request, &mut |_| Ok(site)).path
    }

    /// The paths that it serves among some examples and its own shortest path.
    pub(super) fn paths_among<'a>(&self, examples: impl Iterator<Item = &'a str>) -> Vec<String> {
        // A gRPC call has a service and a method.
        let is_service = |path: &str| {
            self.candidate.rule.route.kind == Kind::GrpcRoute && path.len() > 1 && path.rfind('/') == Some(0)
        };
        let all = examples
            .map(|path| if is_service(path) { format!("{path}/AnyMethod") } else { path.to_owned() })
            .chain([self.shortest_path().into_owned()]);
        all.filter(|path| self.serves(path)).collect()
    }

    /// One of its hosts for each of some hostnames that overlaps its own.
    pub(super) fn hosts_among<'a>(&'a self, hostnames: &'a [String]) -> impl Iterator<Item = String> {
        hostnames.iter().filter_map(|name| {
            let listed = HostPattern::of_gateway(name);
            if listed.covers(&self.host) {
                Some(self.sample_host())
            } else {
                self.host.covers(&listed).then(|| name.replace('*', "undeclared"))
            }
        })
    }

    /// One of its hosts.
    pub(super) fn sample_host(&self) -> String {
        match &self.host {
            HostPattern::Exact(name) => name.clone(),
            pattern => pattern.to_string().replace('*', "undeclared"),
        }
    }

    /// Whether the backend gets `wanted` for some request of this match.
    pub(super) fn leads_to(&self, wanted: &str) -> bool {
        !self.client_paths(wanted).is_empty()
    }

    /// Paths of this match for which the backend gets `wanted`.
    pub(super) fn client_paths(&self, wanted: &str) -> Vec<String> {
        let shortest = self.shortest_path();
        let start = shortest.trim_end_matches('/');
        let replaced = self.action().filters.iter().find_map(|filter| match filter {
            Filter::Rewrite(rewrite) => rewrite.path.as_ref(),
            _ => None,
        });
        let rest = match replaced {
            Some(PathRewrite::Prefix(prefix)) => wanted.strip_prefix(prefix.trim_end_matches('/')),
            _ => None,
        };
        let guesses = [wanted.to_owned(), format!("{start}{}", rest.unwrap_or(wanted)), start.to_owned()];
        guesses
            .into_iter()
            .chain(self.guesses_from_regex(wanted))
            .filter(|path| self.serves(path) && self.rewritten(path).as_deref() == Some(wanted))
            .collect()
    }

    /// Whether it would get a path, if another route on its host did not take that. An ACME solver is meant to.
    pub(super) fn yields_to(&self, other: &Placement<'_>, path: &str) -> bool {
        std::ptr::eq(self.listener, other.listener)
            && self.host == other.host
            && self.candidate.rule.route != other.candidate.rule.route
            && !path.starts_with(CHALLENGES)
            && self.with_request(path, |head| self.candidate.mismatch(head) != Some(Mismatch::Path))
    }

    /// Whether it gets the requests for a path. A client can meet any condition on the method, headers and query.
    fn serves(&self, path: &str) -> bool {
        self.with_request(path, |head| match self.candidate.mismatch(head) {
            Some(Mismatch::Path) => false,
            Some(_) => true,
            None => self.listener.find(head).is_some_and(|found| {
                let is_avoidable =
                    found.compiled().conditions.is_some() && found.rule.route != self.candidate.rule.route;
                is_avoidable || std::ptr::eq(&found.rule.action, self.action())
            }),
        })
    }

    pub(super) fn with_request(&self, path: &str, test: impl FnOnce(&RequestHead<'_>) -> bool) -> bool {
        let host = self.sample_host();
        let headers = HeaderMap::new();
        let head = RequestHead {
            host: &host,
            path,
            query: None,
            method: &Method::GET,
            headers: &headers,
            sni: None,
            verified: None,
        };
        test(&head)
    }
}

/// The path of a gRPC call that matches.
fn call_path(rpc: &RpcMatch) -> String {
    let name = |name: &Option<StringMatch>, any: &str| match name {
        Some(StringMatch::Exact(name)) => name.clone(),
        Some(StringMatch::Regex(regex)) => literal_prefix(regex).to_owned(),
        None => any.to_owned(),
    };
    format!("/{}/{}", name(&rpc.service, "AnyService"), name(&rpc.method, "AnyMethod"))
}
