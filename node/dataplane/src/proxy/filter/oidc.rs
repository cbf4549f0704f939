//! The OIDC filter: requires a login with the authorization code flow, and keeps the session in encrypted cookies.
//!
//! [`resume`] admits a session, and [`log_in`] starts one. [`intercept`] handles the callback and the logout before routing.

mod calls;
mod cookies;
mod flow;
mod owner;
mod provider;
mod refresh;
mod replies;
mod site;

use std::sync::Arc;

use http::{HeaderName, header, request};
use meshgate_core::header_value;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::{Filter, Oidc, RateLimitKey};

pub(crate) use self::owner::serve_call;
use self::site::{Session, Site};
use super::jwt;
use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::authentication::{VerifiedToken, unix_time};
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::view::View;

fn site_of(oidc: &Arc<Oidc>, request: &FilteredRequest<'_>) -> Result<Site, LocalReply> {
    let Routed { local, connection, view, canonical, .. } = request.routed;
    let mut site = Site::new(oidc, (local, connection, view), canonical, request.parts)?;
    let layers = request.serving_rule().policies.iter().flat_map(|policies| policies.layers_with_access());
    for (layer, access) in layers {
        site.required_claims.extend(access.claims.iter().map(|rule| rule.claim.clone()));
        for filter in &layer.policy.filters {
            if let Filter::RateLimit(limit) = filter
                && let RateLimitKey::Claim(name) = &limit.key
            {
                site.counted_claims.push(name.clone());
            }
        }
    }
    Ok(site)
}

/// Ends the request with the redirect to the identity provider.
pub(super) async fn log_in(oidc: &Arc<Oidc>, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let site = site_of(oidc, request)?;
    Err(flow::start(&site, Vec::new(), request).await)
}

/// Ends the request with the redirect that deletes its session.
pub(super) async fn log_out(oidc: &Arc<Oidc>, request: &FilteredRequest<'_>) -> Result<(), LocalReply> {
    let site = site_of(oidc, request)?;
    Err(flow::log_out(&site, cookies::read_session(&site, request.parts).as_ref(), request.parts).await)
}

/// Admits the request if its session is valid or can be refreshed.
pub(super) async fn resume(
    oidc: &Arc<Oidc>,
    starts_login: bool,
    request: &mut FilteredRequest<'_>,
) -> Result<(), LocalReply> {
    let site = site_of(oidc, request)?;
    let session = cookies::read_session(&site, request.parts);
    // A new login keeps the claims that other routes need.
    let mut known_claims = Vec::new();
    if let Some(session) = session.filter(|session| site.accepts(session)) {
        if unix_time() < session.expires && site.has_required_claims(&session) {
            return admit(&site, session, request);
        }
        known_claims.extend(session.claims.names().map(str::to_owned));
        if let Some(session) = renew(&site, session, request).await? {
            return admit(&site, session, request);
        }
    }
    Err(if starts_login {
        flow::start(&site, known_claims, request).await
    } else {
        local_reply::LOGIN_REQUIRED.for_missing_token()
    })
}

/// Refreshes a session, and adds its new cookies to the response. Returns `None` if the session has ended.
async fn renew(
    site: &Site,
    session: Session,
    request: &mut FilteredRequest<'_>,
) -> Result<Option<Session>, LocalReply> {
    let Some((session, sealed)) = refresh::refresh(site, session).await? else { return Ok(None) };
    let cookies = cookies::write_session(site, &session, &sealed, request.parts);
    request.hooks.on_response(move |response| {
        let headers = response.headers_mut();
        for cookie in cookies {
            headers.append(header::SET_COOKIE, cookie);
        }
        // A shared cache must not give the session to others.
        headers.insert(header::CACHE_CONTROL, replies::NO_STORE);
    });
    Ok(Some(session))
}

fn admit(site: &Site, session: Session, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    jwt::admit(&VerifiedToken::new(session.claims, &site.oidc.claims), &site.options().claims, request)?;
    let access_token =
        session.access_token.filter(|_| site.oidc.forward_access_token).map(|token| ("authorization", token));
    let id_token = site.options().id_token_header.as_deref().zip(session.id_token);
    for (name, token) in access_token.into_iter().chain(id_token) {
        let name = HeaderName::try_from(name).map_err(|_| local_reply::RULE_BROKEN)?;
        let text = if name == header::AUTHORIZATION { format!("Bearer {token}") } else { token };
        let mut value = header_value::from_text(text).ok_or(local_reply::LOGIN_TOKEN_INVALID)?;
        value.set_sensitive(true);
        request.parts.headers.insert(name, value);
    }
    Ok(())
}

/// Handles a callback or a logout, so that these paths need no route.
///
/// The policies of other teams on the Gateway may use the same paths. So a request is taken only if its state or its
/// session shows that it belongs to a policy, and any other is routed as usual.
pub(crate) async fn intercept(
    local: &Arc<LocalState>,
    connection: &Arc<ConnectionInfo>,
    view: &Arc<View>,
    canonical: &Canonical,
    parts: &request::Parts,
) -> Option<LocalReply> {
    let logins: Vec<&Arc<Oidc>> = view.table.logins_at(&connection.gateway, &canonical.path).collect();
    let site = |oidc: &Arc<Oidc>| Site::new(oidc, (local, connection, view), canonical, parts);
    let callback = flow::Callback::parse(canonical);
    if let Some(oidc) = logins.iter().find(|oidc| oidc.callback_path == canonical.path && callback.is_for(oidc)) {
        let finished = match site(oidc) {
            Ok(site) => flow::finish(&site, &callback, parts).await,
            Err(reply) => Err(reply),
        };
        return Some(finished.unwrap_or_else(|refusal| refusal));
    }
    let mut logout: Option<LocalReply> = None;
    let sites: Vec<Site> =
        logins.iter().filter(|oidc| oidc.logout_path == canonical.path).filter_map(|oidc| site(oidc).ok()).collect();
    for site in sites {
        // A session that subdomains share does not show that the policy covers this host.
        let is_covered = || view.table.has_login_on(&connection.gateway, connection.port, &canonical.host, &site.oidc);
        let Some(session) =
            cookies::read_session(&site, parts).filter(|session| session.host == site.host || is_covered())
        else {
            continue;
        };
        logout = Some(match logout {
            None => flow::log_out(&site, Some(&session), parts).await,
            Some(first) => {
                provider::revoke(&site, &session).await;
                replies::with_cookies(first, cookies::clear_session(&site, parts))
            }
        });
    }
    logout
}
