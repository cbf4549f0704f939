//! Turns the settings of policies that change requests and responses into the filters that Ingresses have for that.

use std::sync::Arc;

use http::HeaderName;

use super::settings::MergedSettings;
use crate::admission::CHALLENGES;
use crate::intent::HttpsRedirect;
use crate::route_regex::RegexCache;
use crate::snapshot::rules::{
    AfterRewrite, HeaderAction, HeaderRule, Pattern, Replacement, RequestRules, SUCCESSES, Statement, Substitution,
};
use crate::snapshot::{
    BodyChanges, ErrorBackend, ErrorPages, Filter, HeaderTemplate, HiddenErrors, Kind, PathMatch, Redirect, Rewrite,
    UrlChange,
};
use crate::template::Template;

/// What policies add to the filters of each rule that they cover.
#[derive(Debug, Default)]
pub(super) struct PolicyFilters {
    redirect: Option<Statement>,
    rewrite: Option<Statement>,
    /// The statements that hold wherever they stand.
    settings: RequestRules,
    has_nginx_cors: bool,
    hidden_errors: Option<Filter>,
    https_redirect: Option<Filter>,
    /// Whether that redirect also applies to requests without a route.
    redirects_unrouted: bool,
    body_size: Option<Filter>,
    has_balancing: bool,
}

/// What decides whether a rule gets a policy's filter.
#[derive(Clone, Copy)]
pub(super) struct Covered {
    /// The kind of its route. The rules of a listener have the Gateway as their route.
    pub(super) route: Kind,
    /// It only solves HTTP-01 challenges, which must work before there is a certificate.
    pub(super) is_challenge: bool,
    /// A filter of the rule or of a policy asks for credentials.
    pub(super) authenticates: bool,
    /// Its balancing is only the default of its IngressClass.
    pub(super) inherits_balancing: bool,
}

impl PolicyFilters {
    /// Returns `None` if a template or a regex is invalid.
    pub(super) fn of(merged: &MergedSettings) -> Option<Self> {
        let statement = |change: &Option<UrlChange>| change.as_ref().map_or(Some(None), |it| url_change(it).map(Some));
        let head_size = merged.max_head_size.and_then(|bytes| usize::try_from(bytes).ok());
        let on_success = |(name, value): (HeaderName, Template)| {
            let rule = HeaderRule::new(HeaderAction::AddResponse, name.as_str(), value);
            Statement::Header(HeaderRule { statuses: SUCCESSES.into(), ..rule })
        };
        let added = headers(merged.success_headers.as_deref().unwrap_or_default())?.into_iter().map(on_success);
        let replaced = merged.response_body.iter().flat_map(substitutions).map(Statement::Substitute);
        Some(PolicyFilters {
            redirect: statement(&merged.redirect)?,
            rewrite: statement(&merged.rewrite)?,
            settings: RequestRules {
                host: Vec::from_iter(head_size.map(Statement::HeadSize)),
                path: added.chain(replaced).collect(),
                is_optional: false,
            },
            has_nginx_cors: merged.has_nginx_cors == Some(true),
            hidden_errors: merged.hidden_errors.as_ref().map(pages_without_backend),
            https_redirect: https_redirect(merged),
            redirects_unrouted: merged.https_redirect == Some(HttpsRedirect::Always),
            body_size: merged.default_body_size.filter(|bytes| *bytes > 0).map(Filter::BodySize),
            has_balancing: merged.balancing.is_some(),
        })
    }

    /// A rule's filters with those of the policies. Its own redirects, rewrite, body size or error pages take precedence.
    pub(super) fn apply(&self, own: &[Filter], rule: Covered) -> Box<[Filter]> {
        let redirects = own.iter().any(|filter| matches!(filter, Filter::Redirect(to) if !to.unless_tls));
        let rewrites = own.iter().any(|filter| matches!(filter, Filter::Rewrite(Rewrite { path: Some(_), .. })));
        let redirect = self.redirect.iter().filter(|_| !redirects);
        // An Ingress exempts some paths from its authentication, and a rewrite could lead from those to any other.
        let rewrite = self.rewrite.iter().filter(|_| !redirects && !rewrites && rule.route != Kind::Ingress);
        let mut added = self.settings.clone();
        added.path.extend(redirect.chain(rewrite).cloned());
        let mut filters = self.with_defaults(own, rule);
        for filter in &mut filters {
            match filter {
                Filter::Cors(cors) => cors.narrow_wildcards |= self.has_nginx_cors,
                Filter::Rules(rules) if added != RequestRules::default() => {
                    merge(Arc::make_mut(rules), std::mem::take(&mut added));
                }
                _ => {}
            }
        }
        filters.extend((added != RequestRules::default()).then(|| Filter::Rules(Arc::new(added))));
        let has_pages = own.iter().any(|filter| matches!(filter, Filter::ErrorPages(_)));
        filters.extend(self.hidden_errors.clone().filter(|_| !has_pages));
        filters.into()
    }

    /// A rule's filters with the redirect to HTTPS and the default body size, and without a balancing that is overridden.
    fn with_defaults(&self, own: &[Filter], rule: Covered) -> Vec<Filter> {
        let is_routed = rule.route != Kind::Gateway;
        let is_redirected = (is_routed || self.redirects_unrouted || rule.authenticates) && !rule.is_challenge;
        let redirect =
            self.https_redirect.iter().filter(|_| is_redirected && !own.iter().any(Filter::is_https_redirect));
        let has_body_size = own.iter().any(|filter| matches!(filter, Filter::BodySize(_)));
        let body_size = self.body_size.iter().filter(|_| is_routed && !has_body_size);
        let is_overridden =
            |filter: &Filter| rule.inherits_balancing && self.has_balancing && matches!(filter, Filter::Balancing(_));
        redirect.chain(body_size).chain(own.iter().filter(|filter| !is_overridden(filter))).cloned().collect()
    }
}

/// Whether a match is only for HTTP-01 challenges.
pub(super) fn is_challenge(path: &PathMatch) -> bool {
    matches!(path, PathMatch::Exact(text) | PathMatch::Prefix(text) | PathMatch::TextPrefix(text)
        if text.starts_with(CHALLENGES))
}

fn https_redirect(merged: &MergedSettings) -> Option<Filter> {
    merged.https_redirect.filter(|when| *when != HttpsRedirect::Never)?;
    let (scheme, status) = (Some("https".to_owned()), merged.https_redirect_status.unwrap_or(308));
    Some(Filter::Redirect(Redirect { scheme, status, unless_tls: true, ..Redirect::default() }))
}

/// Adds statements to those of snippets. A path inherits the host's added headers and replacements only while it has
/// none, so those are repeated.
fn merge(rules: &mut RequestRules, added: RequestRules) {
    let kinds: [fn(&Statement) -> bool; 2] = [
        |it| matches!(it, Statement::Header(rule) if rule.action == HeaderAction::AddResponse),
        |it| matches!(it, Statement::Substitute(Substitution::Replace(..))),
    ];
    for is_of_kind in kinds {
        if added.path.iter().any(is_of_kind) && !rules.path.iter().any(is_of_kind) {
            rules.path.extend(rules.host.iter().filter(|it| is_of_kind(it)).cloned());
        }
    }
    rules.host.extend(added.host);
    rules.path.extend(added.path);
}

/// An error that lacks its page becomes a 404.
fn pages_without_backend(errors: &HiddenErrors) -> Filter {
    let pages =
        ErrorBackend { target: ErrorBackend::no_target(), service_name: String::new(), service_port: String::new() };
    Filter::ErrorPages(Box::new(ErrorPages { codes: errors.codes.clone(), intercept: errors.intercept, pages }))
}

/// Parses headers. Returns `None` if one is invalid.
pub(super) fn headers(all: &[HeaderTemplate]) -> Option<Vec<(HeaderName, Template)>> {
    all.iter()
        .map(|header| HeaderName::try_from(&header.name).ok().zip(Template::parse(&header.template).ok()))
        .collect()
}

fn url_change(change: &UrlChange) -> Option<Statement> {
    // A location that gets no further query stays whole, so that it can have a fragment.
    let is_whole = change.status.is_some() && change.drops_query;
    let split = change.to.split_once('?').filter(|_| !is_whole);
    let replacement = Replacement {
        path: Template::parse(split.map_or(&change.to, |(path, _)| path)).ok()?,
        query: split.map(|(_, query)| Template::parse(query)).transpose().ok()?,
        keeps_query: !change.drops_query,
        then: change.status.map_or(AfterRewrite::Break, AfterRewrite::Redirect),
    };
    // A decoded path may have a line break, at which `.*` must not end.
    let pattern = change.regex.as_ref().map(|regex| Pattern::new(format!("(?s){regex}")));
    let mut statement = Statement::Rewrite(pattern, replacement);
    statement.compile(&RegexCache::default()).ok()?;
    Some(statement)
}

fn substitutions(changes: &BodyChanges) -> Vec<Substitution> {
    let lines = |text: &str| text.split('\n').map(Template::literal).collect();
    let replacements = changes.replace.iter().map(|it| Substitution::Replace(lines(&it.text), lines(&it.with)));
    replacements.chain([Substitution::Once(changes.only_first), Substitution::Types(changes.types.clone())]).collect()
}
