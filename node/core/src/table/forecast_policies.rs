//! Predicts what listener filters and RoutePolicies do to a request, for `meshctl explain`.
//!
//! Credentials are never verified here: a request that has one may be admitted or refused.

use http::header::{ACCEPT, COOKIE};
use http::{HeaderMap, Method};

use super::forecast::{Forecast, RULE_BROKEN, Reply, RoutedRequest};
use super::{Action, query};
use crate::snapshot::{ApiKeys, ClaimRules, CredentialSource, Filter, Jwt, JwtKeys, Oidc, RateLimit};

const KEYS_UNAVAILABLE: Reply = (500, "keys_unavailable");
const LOGIN_REQUIRED: Reply = (401, "login_required");
const LOGIN_REDIRECT: Reply = (302, "login_started");

/// The start of the names of a login session's cookies.
const SESSION_COOKIE: &str = "meshgate-session-";

impl RoutedRequest<'_> {
    /// Runs the listener's filters, which come before routing.
    pub(super) fn listener_filters(&self, forecast: &mut Forecast) -> Result<(), Reply> {
        self.before_routing.iter().try_for_each(|rule| {
            self.policies(rule.action, forecast)?;
            self.access_filters(&rule.action.filters, forecast)
        })
    }

    /// Runs the restrictions of each policy of a rule.
    pub(super) fn policies(&self, action: &Action, forecast: &mut Forecast) -> Result<(), Reply> {
        let Some(policies) = &action.policies else { return Ok(()) };
        if action.broken {
            return Err(RULE_BROKEN);
        }
        for filter in action.filters.iter().filter(|_| !self.secure) {
            if let Filter::Redirect(to) = filter
                && (to.unless_tls || to.scheme.as_deref() == Some("https"))
            {
                return Err((to.status, "redirect"));
            }
        }
        policies.layers.iter().try_for_each(|layer| self.access_filters(&layer.policy.filters, forecast))
    }

    /// The direct response of the outermost policy that has one.
    pub(super) fn direct_response(&self) -> Result<(), Reply> {
        let rules = self.before_routing.iter().chain([&self.matched]);
        rules.flat_map(|rule| rule.action.all_filters()).try_for_each(|filter| match filter {
            Filter::DirectResponse(response) => Err((response.status, "direct_response")),
            _ => Ok(()),
        })
    }

    pub(super) fn api_key(&self, keys: &ApiKeys, forecast: &mut Forecast) -> Result<(), Reply> {
        if !self.has_credential(&keys.from) {
            return Err((401, "api_key_missing"));
        }
        forecast.may_get((401, "api_key_invalid"), "if the API key is unknown");
        Ok(())
    }

    pub(super) fn jwt(&self, jwt: &Jwt, forecast: &mut Forecast) -> Result<(), Reply> {
        if !self.has_credential(&jwt.from) {
            return if jwt.optional { Ok(()) } else { Err((401, "jwt_missing")) };
        }
        forecast.may_get((401, "jwt_*"), "if the token is not valid; the reason names the defect");
        for provider in &jwt.providers {
            if matches!(&provider.keys, JwtKeys::Remote(source) if self.table.key_set(&source.key).is_none()) {
                forecast.may_get(KEYS_UNAVAILABLE, format!("if the keys of {} are not fetched yet", provider.issuer));
            }
        }
        claims(&jwt.claims, forecast);
        Ok(())
    }

    pub(super) fn login(&self, login: &Oidc, forecast: &mut Forecast) -> Result<(), Reply> {
        if let Some(bearer) = login.bearer.as_ref().filter(|bearer| self.has_credential(&bearer.from)) {
            return self.jwt(bearer, forecast);
        }
        if self.path == login.callback_path {
            forecast.may_get((302, "login_completed"), "if it completes a login that this browser began");
            return Err((400, "login_state_invalid"));
        }
        if self.path == login.logout_path {
            return Err((302, "logout"));
        }
        let is_navigation = self.is_navigation();
        let anonymous = if is_navigation { LOGIN_REDIRECT } else { LOGIN_REQUIRED };
        if cookies(&self.parts.headers).any(|(name, _)| name.starts_with(SESSION_COOKIE)) {
            forecast.may_get(anonymous, "if the session is not valid");
            claims(&login.claims, forecast);
            return Ok(());
        }
        if !is_navigation {
            forecast.may_get(LOGIN_REDIRECT, "if a browser loads it as a page (GET, with Accept: text/html)");
        } else if self.table.key_set(&login.provider.key).is_none() {
            forecast.may_get(KEYS_UNAVAILABLE, format!("if the keys of {} are not fetched yet", login.provider.url));
        }
        Err(anonymous)
    }

    /// Whether a browser is loading a page.
    fn is_navigation(&self) -> bool {
        let headers = &self.parts.headers;
        let is_page = match headers.get("sec-fetch-mode") {
            Some(mode) => mode == "navigate",
            None => headers.get_all(ACCEPT).iter().any(|it| it.to_str().is_ok_and(|it| it.contains("text/html"))),
        };
        let is_script = headers.get("x-requested-with").is_some_and(|with| with == "XMLHttpRequest");
        is_page && !is_script && matches!(self.parts.method, Method::GET | Method::HEAD)
    }

    fn has_credential(&self, sources: &[CredentialSource]) -> bool {
        let headers = &self.parts.headers;
        sources.iter().any(|source| match source {
            CredentialSource::Header { name, prefix } => headers.get_all(name).iter().any(|value| {
                let split = value.as_bytes().split_at_checked(prefix.len());
                split.is_some_and(|(start, rest)| start.eq_ignore_ascii_case(prefix.as_bytes()) && !rest.is_empty())
            }),
            CredentialSource::Cookie(wanted) => {
                cookies(headers).any(|(name, value)| name == wanted && !value.is_empty())
            }
            CredentialSource::Query(name) => {
                self.parts.uri.query().and_then(|all| query::first(all, name)).is_some_and(|value| !value.is_empty())
            }
        })
    }
}

pub(super) fn rate_limit(limit: &RateLimit, forecast: &mut Forecast) {
    if !limit.count_only {
        forecast.may_get((429, "rate_limited"), format!("if the rate limit {} is exceeded", limit.id));
    }
}

fn claims(rules: &ClaimRules, forecast: &mut Forecast) {
    let names: Vec<&str> = rules.require.iter().map(|required| required.claim.as_str()).collect();
    if !names.is_empty() {
        forecast.may_get((403, "claims_denied"), format!("if a required claim does not match: {}", names.join(", ")));
    }
}

fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='))
}
