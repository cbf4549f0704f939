//! The check of each filter: all that the table and the request head decide.

use std::net::IpAddr;
use std::sync::Arc;

use http::header::{ACCEPT, AUTHORIZATION, UPGRADE_INSECURE_REQUESTS};
use http::{HeaderMap, HeaderValue, Method, StatusCode};

use super::need::{Need, Outcome, Request};
use super::plan::GatewayPlan;
use super::replies::{missing_certificate, rule_reply};
use crate::credential::{self, Credential, Repeated};
use crate::filter::{RedirectContext, nginx_preflight, preflight, redirect_location};
use crate::local_reply::{self, LocalReply};
use crate::sanitize::Cidr;
use crate::sanitize::path::decoded;
use crate::snapshot::{
    AccessRules, BasicAuth, Blocklist, ClientCertificateCheck, CredentialSource, ExternalAuth, Filter, Jwt, Oidc,
    PathMatch, PathRewrite, Redirect, TrafficSettings,
};
use crate::table::{Matched, Table};

/// What checks read besides the request.
#[derive(Clone, Copy)]
pub(super) struct Context<'t> {
    pub(super) table: &'t Table,
    pub(super) gateway: Option<&'t GatewayPlan>,
    pub(super) matched: &'t Matched<'t>,
}

impl<'t> Context<'t> {
    /// `access` are the rules of the filter's policy.
    pub(super) fn check(self, filter: &'t Filter, access: &'t AccessRules, request: &dyn Request) -> Outcome<'t> {
        let parts = request.parts();
        let apply = || Ok(Some(Need::Apply(filter)));
        match filter {
            Filter::Block(list) => blocklist(list, request.client(), &parts.headers),
            Filter::Cors(cors) => {
                let is_nginx = self.matched.action.has_nginx_cors(self.gateway);
                let preflight = if is_nginx { nginx_preflight } else { preflight };
                preflight(cors, &parts.method, &parts.headers).map_or_else(apply, |it| Err(LocalReply::preflight(it)))
            }
            Filter::Rules(_) if self.matched.action.broken => Err(local_reply::RULE_BROKEN),
            Filter::Rules(_) => reply_of_rules(request).and_then(|()| apply()),
            Filter::Redirect(redirect) => self.redirect(redirect, request),
            Filter::ClientCertificate(check) => self.client_certificate(check, request),
            Filter::Limits(limits) => {
                let status = self.gateway.and_then(|gateway| gateway.settings.limit_status(limits));
                let status = status.and_then(|status| StatusCode::from_u16(status).ok());
                Ok(Some(Need::ClientBudget(limits, status.unwrap_or(local_reply::CLIENT_LIMITED.status))))
            }
            Filter::Clients(ranges) => match request.client() {
                Some(client) if ranges.admits(client) => Ok(None),
                Some(_) => Err(local_reply::CLIENT_DENIED),
                None => needs_address(local_reply::CLIENT_DENIED, "if the route does not allow the source address"),
            },
            Filter::RateLimit(limit) => Ok(Some(Need::RateBudget(limit))),
            Filter::BodySize(limit) if request.declared_length() > *limit => Err(local_reply::BODY_TOO_LARGE),
            Filter::BasicAuth(auth) => self.password(auth, access, request),
            Filter::ApiKeys(keys) => match find(&keys.from, request) {
                Ok(Some(key)) => Ok(Some(Need::ApiKey(keys, key))),
                Ok(None) => Err(local_reply::API_KEY_MISSING.for_api_key()),
                Err(Repeated) => Err(local_reply::API_KEY_INVALID.for_api_key()),
            },
            Filter::Jwt(jwt) => match token(jwt, access, request)? {
                None if !jwt.optional => Err(local_reply::JWT_MISSING.for_missing_token()),
                need => Ok(need),
            },
            Filter::Oidc(oidc) => login(oidc, access, request),
            Filter::ExternalAuth(auth) => external_auth(auth, request),
            // The run has recorded them for later.
            Filter::DirectResponse(_) | Filter::ErrorPages(_) => Ok(None),
            Filter::BodySize(_) | Filter::Compress(_) | Filter::Mirror(_) | Filter::Rewrite(_) => apply(),
            Filter::RequestDefaults(_) | Filter::RequestHeaders(_) => apply(),
            Filter::ResponseDefaults(_) | Filter::ResponseHeaders(_) | Filter::ResponseRewrite(_) => apply(),
            Filter::Balancing(_) | Filter::Failover(_) | Filter::Fallback(_) => apply(),
        }
    }

    pub(super) fn last_slash(self, request: &dyn Request) -> Outcome<'t> {
        let path = &request.canonical().path;
        let is_requested = |directory: &str| directory == path || decoded(path).is_some_and(|path| directory == path);
        match self.matched.declared_path() {
            PathMatch::Prefix(prefix) if prefix.strip_suffix('/').is_some_and(is_requested) => {
                let path = Some(PathRewrite::Full(prefix.clone()));
                // With a scheme, the redirect has no port.
                let scheme = Some(if request.is_secure() { "https" } else { "http" }.to_owned());
                self.redirect(&Redirect { scheme, path, status: 301, ..Redirect::default() }, request)
            }
            _ => Ok(None),
        }
    }

    fn redirect(self, redirect: &Redirect, request: &dyn Request) -> Outcome<'t> {
        let is_secure = request.is_secure();
        let stays_plain = || self.matched.action.redirects_only_tls_hosts() && !request.has_https_listener();
        if redirect.unless_tls && (is_secure || stays_plain()) {
            return Ok(None);
        }
        if self.matched.action.broken {
            return Err(local_reply::RULE_BROKEN);
        }
        let canonical = request.canonical();
        let context = RedirectContext {
            scheme: if is_secure { "https" } else { "http" },
            host: &canonical.host,
            listener_port: request.public_port(),
            path: &canonical.path,
            query: canonical.query.as_deref(),
            matched: self.matched.path(),
        };
        Err(LocalReply::redirect(redirect.status, &redirect_location(redirect, &context)))
    }

    fn client_certificate(self, check: &'t ClientCertificateCheck, request: &dyn Request) -> Outcome<'t> {
        let refusal = if request.has_tls() {
            self.table.trust_bundle(&check.trust).is_none().then_some(local_reply::RULE_BROKEN)
        } else {
            missing_certificate(check, false)
        };
        refusal.map_or(Ok(Some(Need::ClientCertificate(check))), Err)
    }

    fn password(self, auth: &'t BasicAuth, access: &'t AccessRules, request: &dyn Request) -> Outcome<'t> {
        let ranges = auth.any_of.as_deref().unwrap_or_default();
        let is_alternative = |it: &Filter| matches!(it, Filter::ExternalAuth(other) if other.options.any_of.is_some());
        if is_among(ranges, request) {
            Ok(None)
        } else if auth.any_of.is_some() && self.matched.action.filters.iter().any(is_alternative) {
            Ok(Some(Need::OptionalPassword(auth)))
        } else if request.parts().headers.contains_key(AUTHORIZATION) {
            Ok(Some(Need::Password(auth, access.user_header.as_deref())))
        } else if !ranges.is_empty() && request.client().is_none() {
            let condition = "if neither its address nor a password admits the client";
            needs_address(LocalReply::unauthorized(&auth.realm), condition)
        } else {
            Err(LocalReply::unauthorized(&auth.realm))
        }
    }
}

/// Checks a request that has no rule at all. Of the Gateway's steps, only its blocklists can refuse it.
///
/// # Errors
/// The client is blocked.
pub fn check_unrouted(traffic: &TrafficSettings, client: Option<IpAddr>, headers: &HeaderMap) -> Outcome<'static> {
    traffic.filters.iter().try_fold(None, |need, filter| match filter {
        Filter::Block(list) => Ok(blocklist(list, client, headers)?.or(need)),
        _ => Ok(need),
    })
}

fn blocklist(list: &Blocklist, client: Option<IpAddr>, headers: &HeaderMap) -> Outcome<'static> {
    if client.is_some_and(|client| list.blocks_client(client)) || list.blocks_headers(headers) {
        Err(local_reply::CLIENT_BLOCKED)
    } else if client.is_none() && !list.clients.is_empty() {
        needs_address(local_reply::CLIENT_BLOCKED, "if the source address is blocked")
    } else {
        Ok(None)
    }
}

fn needs_address(refusal: LocalReply, condition: &'static str) -> Outcome<'static> {
    Ok(Some(Need::Address { refusal: Box::new(refusal), condition }))
}

fn is_among(ranges: &[Cidr], request: &dyn Request) -> bool {
    !ranges.is_empty() && request.client().is_some_and(|client| ranges.iter().any(|range| range.contains(client)))
}

fn reply_of_rules(request: &dyn Request) -> Result<(), LocalReply> {
    request.evaluated_rules().and_then(|rules| rules.reply.as_ref()).map_or(Ok(()), |reply| Err(rule_reply(reply)))
}

/// The reply of request rules, and their `allow` and `deny`.
pub(super) fn rule_result(request: &dyn Request) -> Outcome<'static> {
    let Some(rules) = request.evaluated_rules() else { return Ok(None) };
    reply_of_rules(request)?;
    if request.client().is_none() && rules.depends_on_client() {
        return needs_address(local_reply::CLIENT_DENIED, "if a rule of the route denies the source address");
    }
    if rules.is_denied { Err(local_reply::CLIENT_DENIED) } else { Ok(None) }
}

pub(super) fn find(sources: &[CredentialSource], request: &dyn Request) -> Result<Option<Credential>, Repeated> {
    credential::find(sources, request.parts(), request.canonical())
}

/// Returns `None` if the request has no token.
fn token<'t>(jwt: &'t Arc<Jwt>, access: &'t AccessRules, request: &dyn Request) -> Outcome<'t> {
    let found = find(&jwt.from, request).map_err(|Repeated| local_reply::JWT_MALFORMED.for_invalid_token())?;
    Ok(found.map(|token| Need::Token(jwt, token, &access.token_claims)))
}

fn login<'t>(login: &'t Arc<Oidc>, access: &'t AccessRules, request: &dyn Request) -> Outcome<'t> {
    if let Some(bearer) = &login.bearer
        && let Some(need) = token(bearer, access, request)?
    {
        return Ok(Some(need));
    }
    let path = &request.canonical().path;
    if *path == login.callback_path {
        // A callback whose state is this policy's was handled before routing.
        Err(local_reply::LOGIN_STATE_INVALID)
    } else if *path == login.logout_path {
        Ok(Some(Need::Logout(login)))
    } else if credential::has_session(request.parts()) {
        Ok(Some(Need::Session { login, starts_login: is_navigation(request) }))
    } else if is_navigation(request) {
        Ok(Some(Need::Login(login)))
    } else {
        Err(local_reply::LOGIN_REQUIRED.for_missing_token())
    }
}

/// Whether a browser is loading a page. Scripts, images and API clients cannot follow a redirect to a login form.
fn is_navigation(request: &dyn Request) -> bool {
    let parts = request.parts();
    let is_html = |accept: &HeaderValue| accept.to_str().is_ok_and(|accept| accept.contains("text/html"));
    // Browsers send `Sec-Fetch-Mode` only to secure origins.
    let is_page = match parts.headers.get("sec-fetch-mode") {
        // A service worker that passes a page load on with options of its own changes the mode.
        Some(mode) if mode == "same-origin" => {
            parts.headers.contains_key(UPGRADE_INSECURE_REQUESTS) && parts.headers.get_all(ACCEPT).iter().any(is_html)
        }
        Some(mode) => mode == "navigate",
        None => parts.headers.get_all(ACCEPT).iter().any(is_html),
    };
    let is_script = parts.headers.get("x-requested-with").is_some_and(|with| with == "XMLHttpRequest");
    is_page && !is_script && matches!(parts.method, Method::GET | Method::HEAD) && request.canonical().upgrade.is_none()
}

fn external_auth<'t>(auth: &'t ExternalAuth, request: &dyn Request) -> Outcome<'t> {
    match (&auth.options.standard, &auth.options.any_of) {
        (Some(standard), _) if standard.max_body > 0 && request.declared_length() > u64::from(standard.max_body) => {
            Err(local_reply::AUTH_BODY_TOO_LARGE)
        }
        (None, Some(ranges)) if request.has_valid_password() || is_among(ranges, request) => {
            Ok(Some(Need::SkipSubrequest(auth)))
        }
        _ => Ok(Some(Need::Subrequest(auth))),
    }
}
