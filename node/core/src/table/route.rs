//! Routes compiled for matching: header names parsed, regexes compiled and precedence computed.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, Method};
use smallvec::SmallVec;

use super::applied::AppliedPolicies;
use super::ingress_rule::IngressRule;
use super::mismatch::Mismatch;
use super::policy_filters::is_challenge;
use super::rpc::RpcNames;
use super::{Action, FEATURES, RequestHead, RuleExtension, query};
use crate::filter::MatchedPath;
use crate::precedence::{Precedence, precedence};
use crate::resource::Route;
use crate::route_regex::{RegexCache, RegexContext, RouteRegex};
use crate::sanitize::path;
use crate::snapshot::{
    Attachment, Backend, BackendTarget, Filter, HostPattern, HttpMatch, Key, PathMatch, PolicyBinding, PolicyScope,
    RouteHost, Rule, Specificity, StringMatch, Timeouts, ValueMatch,
};

/// A compiled route, shared by successive tables until it changes.
#[derive(Debug)]
pub(super) struct CompiledRoute {
    pub(super) attachments: Vec<Attachment>,
    /// The rules, with the policies that they have on the first attachment.
    pub(super) rules: Vec<Arc<CompiledRule>>,
    /// The rules for each further attachment; empty if all attachments have the same policies.
    other_rules: Box<[Vec<Arc<CompiledRule>>]>,
    /// The policies of the route and of its rules.
    pub(super) policies: Box<[PolicyBinding]>,
    /// The endpoint pickers of its InferencePools.
    pickers: Box<[BackendTarget]>,
}

/// A compiled rule. The common case fits in one allocation, which limits cache misses when there are many routes.
#[derive(Debug)]
pub(super) struct CompiledRule {
    pub(super) action: Action,
    /// The route.
    pub(super) route: Key,
    /// Index of the rule in the route.
    pub(super) number: usize,
    /// The route's generation.
    pub(super) generation: u64,
    pub(super) name: Option<Box<str>>,
    pub(super) host: Option<Box<HostPattern>>,
    pub(super) matches: SmallVec<[CompiledMatch; 1]>,
}

/// A match of a rule. The path is in the form of [`path::pattern`].
#[derive(Clone, Debug)]
pub(super) struct CompiledMatch {
    pub(super) path: PathMatch,
    pub(super) precedence: Precedence,
    /// Conditions other than the path. Boxed, because few matches have any.
    pub(super) conditions: Option<Box<Conditions>>,
    regex: Option<Box<RouteRegex>>,
    rpc: Option<Box<RpcNames>>,
}

/// The method, header and query conditions of a match.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Conditions {
    pub(super) method: Option<Method>,
    pub(super) headers: Vec<(HeaderName, Value)>,
    pub(super) query: Vec<(String, Value)>,
}

/// A condition on a header or query value.
#[derive(Clone, Debug)]
pub(super) enum Value {
    /// Equal.
    Exact(String),
    /// An unanchored regex.
    Regex(RouteRegex),
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        match (self, other) {
            (Value::Exact(ours), Value::Exact(theirs)) => ours == theirs,
            (Value::Regex(ours), Value::Regex(theirs)) => ours.to_string() == theirs.to_string(),
            _ => false,
        }
    }
}

impl Value {
    fn compile(value: &StringMatch, all: &RegexCache) -> Result<Self, String> {
        Ok(match value {
            StringMatch::Exact(text) => Value::Exact(text.clone()),
            StringMatch::Regex(expression) => Value::Regex(compiled(all, expression, RegexContext::Value)?),
        })
    }

    fn matches_bytes(&self, bytes: &[u8]) -> bool {
        match self {
            Value::Exact(text) => text.as_bytes() == bytes,
            Value::Regex(regex) => regex.is_match(&String::from_utf8_lossy(bytes)),
        }
    }

    fn matches_query(&self, raw: &str) -> bool {
        match self {
            Value::Exact(text) => query::equals(raw, text),
            Value::Regex(regex) => regex.is_match(&query::decoded(raw)),
        }
    }
}

/// Values in an existing table that a route can share when it is compiled.
#[derive(Clone, Copy)]
pub(super) struct CompileContext<'t> {
    /// Gives the table's own copy of a Service's or Gateway's key, so that all routes share one.
    pub(super) key: &'t dyn Fn(&Key) -> Option<Key>,
    pub(super) expressions: &'t RegexCache,
}

impl<'t> CompileContext<'t> {
    /// A context without shared keys, for a route that is not part of a table.
    pub(super) fn standalone(expressions: &'t RegexCache) -> Self {
        CompileContext { key: &|_| None, expressions }
    }
}

impl CompiledMatch {
    /// Whether another match has the same path and method, and conditions on the same headers and parameters.
    pub(super) fn is_like(&self, other: &CompiledMatch) -> bool {
        self.path == other.path
            && match (self.conditions.as_deref(), other.conditions.as_deref()) {
                (Some(ours), Some(theirs)) => {
                    ours.method == theirs.method
                        && ours.headers.iter().map(|(name, _)| name).eq(theirs.headers.iter().map(|(name, _)| name))
                        && ours.query.iter().map(|(name, _)| name).eq(theirs.query.iter().map(|(name, _)| name))
                }
                (ours, theirs) => ours.is_none() && theirs.is_none(),
            }
    }

    /// Whether another match is equal in everything that selects a request.
    pub(super) fn selects_equally(&self, other: &CompiledMatch) -> bool {
        self.path == other.path && self.conditions == other.conditions
    }

    fn compile(
        m: &HttpMatch,
        created: Option<i64>,
        route: &Key,
        (rule, index): (usize, usize),
        expressions: &RegexCache,
    ) -> Result<Self, String> {
        let canonical = HttpMatch {
            path: match &m.path {
                PathMatch::Exact(text) => PathMatch::Exact(path::pattern(text)),
                PathMatch::Prefix(text) => PathMatch::Prefix(path::pattern(text)),
                PathMatch::TextPrefix(text) => PathMatch::TextPrefix(path::pattern(text)),
                PathMatch::Regex(_) | PathMatch::RegexPrefix(_) | PathMatch::Rpc(_) => m.path.clone(),
            },
            ..m.clone()
        };
        let method = m.method.as_ref().map(|name| Method::from_bytes(name.as_bytes()));
        let rest = Conditions {
            method: method.transpose().map_err(|_| format!("method {:?} is not a valid HTTP token", m.method))?,
            headers: m.headers.iter().map(|one| header(one, expressions)).collect::<Result<_, _>>()?,
            query: m.query.iter().map(|one| parameter(one, expressions)).collect::<Result<_, _>>()?,
        };
        let path_only = rest.method.is_none() && rest.headers.is_empty() && rest.query.is_empty();
        Ok(CompiledMatch {
            precedence: precedence(&canonical, created, route, rule, index),
            conditions: (!path_only).then_some(rest).map(Box::new),
            regex: match &m.path {
                PathMatch::Regex(expression) => Some(compiled(expressions, expression, RegexContext::Path)?.into()),
                PathMatch::RegexPrefix(expression) => {
                    Some(compiled(expressions, expression, RegexContext::PathPrefix)?.into())
                }
                PathMatch::Exact(_) | PathMatch::Prefix(_) | PathMatch::TextPrefix(_) | PathMatch::Rpc(_) => None,
            },
            rpc: match &m.path {
                PathMatch::Rpc(rpc) => Some(Box::new(RpcNames::compile(rpc, expressions)?)),
                _ => None,
            },
            path: canonical.path,
        })
    }

    /// Whether the path is the only condition.
    pub(super) fn is_path_only(&self) -> bool {
        self.conditions.is_none()
    }

    /// Whether it has a condition on headers.
    pub(super) fn reads_headers(&self) -> bool {
        self.conditions.as_ref().is_some_and(|rest| !rest.headers.is_empty())
    }

    /// The first method, header or query condition that the request fails.
    pub(super) fn failed_condition(&self, head: &RequestHead<'_>) -> Option<Mismatch<'_>> {
        let rest = self.conditions.as_deref()?;
        if let Some(method) = rest.method.as_ref().filter(|method| *method != head.method) {
            return Some(Mismatch::Method(method));
        }
        if let Some((name, _)) = rest.headers.iter().find(|(name, value)| !header_matches(head.headers, name, value))
            && !head.has_unknown_headers()
        {
            return Some(Mismatch::Header(name));
        }
        let missing = rest.query.iter().find(|(name, value)| {
            !head.query.and_then(|query| query::first(query, name)).is_some_and(|raw| value.matches_query(raw))
        });
        missing.map(|(name, _)| Mismatch::Query(name))
    }

    /// How the path is matched, for rewrites.
    pub(super) fn matched(&self) -> MatchedPath<'_> {
        match (&self.path, &self.regex) {
            (PathMatch::Prefix(prefix), _) => MatchedPath::Prefix(prefix),
            (_, Some(regex)) => MatchedPath::Regex(regex),
            (_, None) => MatchedPath::Exact,
        }
    }

    /// Whether the path regex matches; false for other kinds of match.
    pub(super) fn regex_matches(&self, path: &str) -> bool {
        self.regex.as_ref().is_some_and(|regex| regex.is_match(path))
    }

    /// Whether the gRPC service and method match; false for other kinds of match.
    pub(super) fn rpc_matches(&self, service: &str, method: &str) -> bool {
        self.rpc.as_ref().is_some_and(|names| names.matches(service, method))
    }
}

/// A repeated header matches if any one value does, or if all values joined by commas do (RFC 9110 5.3).
pub(super) fn header_matches(headers: &HeaderMap, name: &HeaderName, value: &Value) -> bool {
    let mut lines = headers.get_all(name).iter();
    let Some(first) = lines.next() else { return false };
    if value.matches_bytes(first.as_bytes()) {
        return true;
    }
    let mut joined: Vec<u8> = Vec::new();
    for line in lines {
        if value.matches_bytes(line.as_bytes()) {
            return true;
        }
        if joined.is_empty() {
            joined.extend_from_slice(first.as_bytes());
        }
        joined.push(b',');
        joined.extend_from_slice(line.as_bytes());
    }
    !joined.is_empty() && value.matches_bytes(&joined)
}

fn header(m: &ValueMatch, all: &RegexCache) -> Result<(HeaderName, Value), String> {
    let name = HeaderName::from_bytes(m.name.as_bytes()).map_err(|_| format!("header name {:?} is invalid", m.name))?;
    Ok((name, Value::compile(&m.value, all)?))
}

fn parameter(m: &ValueMatch, all: &RegexCache) -> Result<(String, Value), String> {
    Ok((m.name.clone(), Value::compile(&m.value, all)?))
}

/// Compiles a regex with the same rules and limits as the leader, so that what the leader accepts compiles here.
pub(super) fn compiled(all: &RegexCache, expression: &str, place: RegexContext) -> Result<RouteRegex, String> {
    all.compile(expression, place).map_err(|problem| format!("regular expression {expression:?}: {problem}"))
}

impl CompiledRule {
    fn compile(
        rule: &Rule,
        route: &Route,
        key: &Key,
        number: usize,
        supported: bool,
        known: CompileContext<'_>,
    ) -> Result<Self, String> {
        let matches = rule.matches.iter().enumerate();
        let backend = |backend: &Backend| {
            let mut backend = backend.clone();
            if let BackendTarget::Service { service, .. } = &mut backend.target
                && let Some(known) = (known.key)(service)
            {
                *service = known;
            }
            backend
        };
        let filter = |filter: &Filter| match filter {
            Filter::Rules(rules) => rules.compiled(known.expressions).map(|rules| Filter::Rules(Arc::new(rules))),
            Filter::ExternalAuth(auth) => {
                let mut auth = auth.clone();
                let compiled = auth.options.rules.iter_mut().try_for_each(|rule| rule.compile(known.expressions));
                compiled.map(|()| Filter::ExternalAuth(auth))
            }
            _ => Ok(filter.clone()),
        };
        Ok(CompiledRule {
            route: key.clone(),
            generation: route.generation,
            number,
            name: rule.name.as_deref().map(Box::from),
            host: rule.host.clone().map(Box::new),
            matches: matches
                .map(|(index, m)| CompiledMatch::compile(m, route.created, key, (number, index), known.expressions))
                .collect::<Result<_, _>>()?,
            action: Action {
                filters: rule.filters.iter().map(filter).collect::<Result<_, _>>()?,
                backends: rule.backends.iter().map(backend).collect(),
                timeouts: (rule.timeouts != Timeouts::default()).then(|| Box::new(rule.timeouts)),
                retry: rule.retry.clone().map(Box::new),
                session: rule.session.clone().map(Box::new),
                broken: rule.broken || !supported,
                guarded: rule.filters.iter().any(Filter::is_guard),
                beside: RuleExtension::default(),
                policies: None,
                declared: None,
                plan: None,
                is_plain: false,
                ingress: IngressRule::new(key.kind, rule, number, &route.ingress),
            }
            .planned(key.kind),
        })
    }

    /// A rule of a Gateway itself, which matches everything and has no backends.
    pub(super) fn synthetic(gateway: &Key, number: usize, filters: Vec<Filter>) -> Self {
        let (path, headers, query) = (PathMatch::Prefix("/".to_owned()), Vec::new(), Vec::new());
        let all = HttpMatch { path, method: None, headers, query };
        let precedence = precedence(&all, None, gateway, number, 0);
        let all = CompiledMatch { path: all.path, precedence, conditions: None, regex: None, rpc: None };
        let action = Action {
            guarded: filters.iter().any(Filter::is_guard),
            filters: filters.into(),
            beside: RuleExtension::default(),
            timeouts: None,
            retry: None,
            broken: false,
            session: None,
            backends: SmallVec::new(),
            policies: None,
            declared: None,
            plan: None,
            is_plain: false,
            ingress: IngressRule::default(),
        }
        .planned(gateway.kind);
        let matches = SmallVec::from_buf([all]);
        CompiledRule { action, route: gateway.clone(), number, generation: 0, name: None, host: None, matches }
    }

    /// A copy that has `policies` in place of those that it had.
    pub(super) fn with_policies(&self, policies: Option<Arc<AppliedPolicies>>) -> Self {
        let is_challenge = self.matches.iter().all(|it| is_challenge(&it.path));
        CompiledRule {
            action: self.action.with_policies(policies, self.route.kind, is_challenge),
            route: self.route.clone(),
            number: self.number,
            generation: self.generation,
            name: self.name.clone(),
            host: self.host.clone(),
            matches: self.matches.clone(),
        }
    }
}

impl CompiledRoute {
    /// Compiles a route.
    ///
    /// # Errors
    /// A regex, method or header name is invalid on this peer.
    pub(super) fn compile(key: &Key, route: &Route, known: CompileContext<'_>) -> Result<Arc<Self>, String> {
        let supported = route.needs.iter().all(|feature| FEATURES.contains(feature));
        let mut rules = Vec::with_capacity(route.rules.len());
        for (number, rule) in route.rules.iter().enumerate() {
            rules.push(Arc::new(CompiledRule::compile(rule, route, key, number, supported, known)?));
        }
        let attachment = |attachment: &Attachment| {
            let gateway = (known.key)(&attachment.gateway).unwrap_or_else(|| attachment.gateway.clone());
            Attachment { gateway, ..attachment.clone() }
        };
        Ok(Arc::new(CompiledRoute {
            attachments: route.attachments.iter().map(attachment).collect(),
            rules,
            other_rules: Box::default(),
            policies: route.policies.as_slice().into(),
            pickers: route.pickers.as_slice().into(),
        }))
    }

    /// A copy with these rules for each attachment. Returns `None` if it already has them.
    pub(super) fn with_rules(&self, mut bound: Vec<Vec<Arc<CompiledRule>>>) -> Option<Self> {
        let is_same =
            |a: &[Arc<CompiledRule>], b: &[Arc<CompiledRule>]| a.iter().zip(b).all(|(a, b)| Arc::ptr_eq(a, b));
        if bound.iter().enumerate().all(|(index, rules)| is_same(rules, self.rules_of_attachment(index))) {
            return None;
        }
        let rules = bound.remove(0);
        if bound.iter().all(|other| is_same(other, &rules)) {
            bound.clear();
        }
        let (attachments, policies) = (self.attachments.clone(), self.policies.clone());
        Some(CompiledRoute { attachments, rules, other_rules: bound.into(), policies, pickers: self.pickers.clone() })
    }

    fn rules_of_attachment(&self, index: usize) -> &[Arc<CompiledRule>] {
        index.checked_sub(1).and_then(|index| self.other_rules.get(index)).unwrap_or(&self.rules)
    }

    /// The rules with the policies that they have on a listener.
    pub(super) fn rules_on(&self, gateway: &Key, listener: &str) -> &[Arc<CompiledRule>] {
        let index = self.attachments.iter().position(|to| to.listener == listener && to.gateway == *gateway);
        self.rules_of_attachment(index.unwrap_or(0))
    }

    /// The lists of rules that the attachments have.
    pub(super) fn versions(&self) -> impl Iterator<Item = &Vec<Arc<CompiledRule>>> {
        std::iter::once(&self.rules).chain(&self.other_rules)
    }

    /// The rules of all attachments. A rule may be repeated.
    pub(super) fn all_rules(&self) -> impl Iterator<Item = &Arc<CompiledRule>> {
        self.versions().flatten().filter(|_| !self.attachments.is_empty())
    }

    /// The filters of all rules and of their backends.
    pub(super) fn filters(&self) -> impl Iterator<Item = &Filter> {
        self.rules.iter().flat_map(|rule| {
            rule.action.filters.iter().chain(rule.action.backends.iter().flat_map(|backend| &backend.filters))
        })
    }

    /// The targets of all backends and their pickers, of filters such as mirrors and external authorization, and of the
    /// policies of the route and its rules.
    pub(super) fn targets(&self) -> impl Iterator<Item = &BackendTarget> {
        let backends = self.rules.iter().flat_map(|rule| &rule.action.backends);
        let applied = self.all_rules().filter_map(|rule| rule.action.policies.as_ref());
        let policies = applied.flat_map(|applied| &applied.sources.policies);
        let policies =
            policies.filter(|it| it.applied.scope >= PolicyScope::Route).flat_map(|it| it.applied.policy.targets());
        let backends = backends.map(|backend| &backend.target).chain(&self.pickers);
        backends.chain(self.filters().filter_map(Filter::target)).chain(policies)
    }

    /// Calls `place` for each host and rule that this route serves on a listener, with the specificity of the route
    /// hostname that attached it. The same combination may be reported twice.
    pub(super) fn placements<'r>(
        &'r self,
        gateway: &Key,
        listener: &str,
        mut place: impl FnMut(&'r HostPattern, Specificity, usize),
    ) {
        let here = |attachment: &&Attachment| attachment.listener == listener && attachment.gateway == *gateway;
        for attachment in self.attachments.iter().filter(here) {
            for (number, rule) in self.rules.iter().enumerate() {
                match rule.host.as_deref() {
                    Some(only) if attachment.hosts.iter().any(|host| host.served.covers(only)) => {
                        place(only, only.specificity(), number);
                    }
                    only => {
                        let within = |host: &RouteHost| only.as_ref().is_none_or(|only| only.covers(&host.served));
                        for host in attachment.hosts.iter().filter(|host| within(host)) {
                            place(&host.served, host.declared.specificity(), number);
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With many routes, rules account for most of a table's memory.
    #[test]
    fn a_rule_takes_472_bytes() {
        let size = size_of::<CompiledRule>();
        assert!(size <= 472, "{size}; a match takes {}", size_of::<CompiledMatch>());
    }
}
