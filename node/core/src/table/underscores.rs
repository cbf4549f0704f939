//! Lets headers with `_` in their name through on a rule with `underscoresInHeaders`.
//!
//! A request is sanitized before its rule is known, so those headers are set aside, and the rule's first step restores them.
//! Names with other punctuation, and gRPC's with `_`, are not set aside, so they are checked before routing.
//! AuthorizationPolicies need no protection here, because their conditions read every spelling of a name.

use std::cell::LazyCell;

use http::{HeaderMap, HeaderName, HeaderValue, request};

use super::{Action, Matched, RequestHead, Table};
use crate::header_name::{hyphenated, is_covered, is_read_alike, is_respelled, remove_respelled};
use crate::sanitize::path::readings;
use crate::sanitize::{Canonical, RespelledHeaders};
use crate::snapshot::rules::{HeaderAction, Statement};
use crate::snapshot::{Balancing, CredentialSource, ExternalAuth, Filter, Key, RateLimitKey};
use crate::template::{Template, Variable};

impl Table {
    /// Restores the headers that sanitizing has set aside, unless a backend could mistake them for a header that the
    /// request has, that selects another rule, or that a filter sets, removes or reads.
    pub fn restore_underscore_headers(
        &self,
        gateway: &Key,
        port: u16,
        matched: &Matched<'_>,
        canonical: &Canonical,
        parts: &mut request::Parts,
    ) {
        if let Some(removed) = parts.extensions.remove::<RespelledHeaders>() {
            let listener = self.route_policies.listener(gateway, matched.listener);
            let earlier = || listener.iter().flat_map(|it| &it.filters).flat_map(|it| filters_of(&it.rule.action));
            // A listener's authorization service has not seen these headers, and may refuse or remove any name.
            let is_unchecked = earlier().any(|filter| matches!(filter, Filter::ExternalAuth(_)));
            let checked = Vec::from_iter(earlier().flat_map(headers_of));
            let is_taken = |name: &str| {
                matched.sets_header(name)
                    || checked.iter().any(|known| is_covered(known, name))
                    || parts.headers.keys().any(|present| is_read_alike(present.as_str(), name))
            };
            let restored =
                Vec::from_iter(removed.restorable().filter(|(name, _)| !is_unchecked && !is_taken(name.as_str())));
            if !self.select_another_rule(gateway, port, &RequestHead::new(canonical, parts, None, None), &restored) {
                parts.headers.extend(restored);
            }
        }
        self.remove_lookalike_headers(gateway, matched, &mut parts.headers);
    }

    /// Whether the request would take another match if it also had these headers, spelled with hyphens.
    fn select_another_rule(
        &self,
        gateway: &Key,
        port: u16,
        head: &RequestHead<'_>,
        added: &[(HeaderName, HeaderValue)],
    ) -> bool {
        let Some((listener, _)) = self.select_listener(gateway, port, head.host) else { return true };
        let find = |head: &RequestHead<'_>| listener.find(head).map(std::ptr::from_ref);
        any_reading(head, added.iter().map(|(name, value)| (name, value)), |reading| {
            find(reading) != find(&RequestHead { headers: head.headers, ..*reading })
        })
    }

    /// Removes the headers with other punctuation than `-`, if their spelling with hyphens would select a stricter rule.
    #[cold]
    pub(super) fn remove_guarded_spellings(
        &self,
        (gateway, port): (&Key, u16),
        canonical: &Canonical,
        parts: &mut request::Parts,
    ) {
        let mut respelled = parts.headers.iter().filter(|(name, _)| is_respelled(name.as_str())).peekable();
        if respelled.peek().is_none() {
            return;
        }
        let head = RequestHead::new(canonical, parts, None, None);
        let Some((listener, _)) = self.select_listener(gateway, port, head.host) else { return };
        let Some(taken) = listener.find(&head) else { return };
        if any_reading(&head, respelled, |reading| listener.guards(reading, taken)) {
            remove_respelled(&mut parts.headers, |_| true);
        }
    }

    /// Removes the other spellings of the headers that a rule's filters set, remove or read.
    pub fn remove_lookalike_headers(&self, gateway: &Key, matched: &Matched<'_>, headers: &mut HeaderMap) {
        let known = LazyCell::new(|| {
            let of_class = self.traffic(gateway, matched.route).into_iter().flat_map(|traffic| &traffic.filters);
            Vec::from_iter(filters_of(matched.action).chain(of_class).flat_map(headers_of))
        });
        remove_respelled(headers, |name| known.iter().any(|it| is_covered(it, name) && !it.eq_ignore_ascii_case(name)));
    }
}

/// Whether `test` holds for any way in which a backend may read the request: with the `added` headers spelled with
/// hyphens, and with each reading of its path.
fn any_reading<'a>(
    head: &RequestHead<'_>,
    added: impl Iterator<Item = (&'a HeaderName, &'a HeaderValue)>,
    test: impl Fn(&RequestHead<'_>) -> bool,
) -> bool {
    let mut as_read = head.headers.clone();
    for (name, value) in added {
        if let Ok(name) = HeaderName::try_from(hyphenated(name.as_str())) {
            as_read.append(name, value.clone());
        }
    }
    let other_paths = readings(head.path);
    let mut paths = other_paths.iter().map(String::as_str).chain([head.path]);
    paths.any(|path| test(&RequestHead { path, headers: &as_read, ..*head }))
}

/// The filters of a rule, of its policies and of its backends.
pub(super) fn filters_of(action: &Action) -> impl Iterator<Item = &Filter> {
    let of_policies = action.policies.iter().flat_map(|policies| policies.filters().chain(policies.settings.iter()));
    let of_backends = action.backends.iter().flat_map(|backend| backend.filters.iter());
    of_policies.chain(action.filters.iter()).chain(of_backends)
}

/// The request headers that a filter sets, removes or decides by. Identity headers are left out, because their filter
/// removes every spelling itself. A name may end with `*`.
pub(super) fn headers_of(filter: &Filter) -> Vec<&str> {
    match filter {
        Filter::RequestHeaders(modifier) => {
            let written = modifier.set.iter().chain(&modifier.add).map(|(name, _)| name);
            written.chain(&modifier.remove).map(String::as_str).collect()
        }
        Filter::RequestDefaults(headers) => headers.iter().map(|(name, _)| name.as_str()).collect(),
        Filter::Rules(rules) => rules.host.iter().chain(&rules.path).flat_map(of_statement).collect(),
        Filter::Block(_) => vec!["user-agent"],
        Filter::Jwt(jwt) => of_credentials(&jwt.from).collect(),
        Filter::Oidc(login) => login.bearer.iter().flat_map(|jwt| of_credentials(&jwt.from)).collect(),
        Filter::ApiKeys(keys) => of_credentials(&keys.from).collect(),
        Filter::ExternalAuth(auth) => of_authorization_service(auth),
        Filter::RateLimit(limit) => {
            if let RateLimitKey::Header(name) = &limit.key {
                vec![name.as_str()]
            } else {
                Vec::new()
            }
        }
        Filter::Balancing(Balancing::Hash { key, .. }) => of_template(key).collect(),
        Filter::ErrorPages(_) => {
            vec![
                "x-code",
                "x-format",
                "x-original-uri",
                "x-namespace",
                "x-ingress-name",
                "x-service-name",
                "x-service-port",
            ]
        }
        Filter::Compress(_)
        | Filter::ResponseDefaults(_)
        | Filter::ResponseHeaders(_)
        | Filter::ResponseRewrite(_)
        | Filter::Redirect(_)
        | Filter::Rewrite(_)
        | Filter::Mirror(_)
        | Filter::Fallback(_)
        | Filter::Balancing(_)
        | Filter::Failover(_)
        | Filter::Cors(_)
        | Filter::ClientCertificate(_)
        | Filter::Clients(_)
        | Filter::Limits(_)
        | Filter::BasicAuth(_)
        | Filter::BodySize(_)
        | Filter::DirectResponse(_) => Vec::new(),
    }
}

fn of_authorization_service(auth: &ExternalAuth) -> Vec<&str> {
    let options = &auth.options;
    let listed = options.standard.iter().flat_map(|standard| &standard.request_headers).map(String::as_str);
    let values = options.set_headers.iter().map(|(_, value)| value);
    let templates = values.chain(&options.path).chain(options.cache.iter().map(|cache| &cache.key));
    listed.chain(templates.flat_map(of_template)).chain(options.rules.iter().flat_map(of_statement)).collect()
}

fn of_statement(statement: &Statement) -> Vec<&str> {
    let mut names = Vec::from_iter(statement.templates().into_iter().flat_map(of_template));
    if let Statement::Header(rule) = statement
        && matches!(rule.action, HeaderAction::SetRequest | HeaderAction::SetUpstream)
    {
        names.push(rule.name.as_str());
    }
    names.extend(statement.block().iter().flat_map(of_statement));
    names
}

fn of_template(template: &Template) -> impl Iterator<Item = &str> {
    template.variables().filter_map(|it| if let Variable::Header(name) = it { Some(name.as_str()) } else { None })
}

fn of_credentials(sources: &[CredentialSource]) -> impl Iterator<Item = &str> {
    sources
        .iter()
        .filter_map(|it| if let CredentialSource::Header { name, .. } = it { Some(name.as_str()) } else { None })
}
