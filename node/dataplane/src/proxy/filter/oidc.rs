//! The OIDC filter: requires a login with the authorization code flow, and keeps the session in encrypted cookies.
//!
//! [`apply`] admits a session or starts a login. [`intercept`] handles the callback and the logout before routing.

mod cookies;
mod flow;
mod owner;
mod provider;
mod refresh;
mod replies;
mod site;

use std::sync::Arc;

use http::{HeaderValue, Method, header, request};
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::Oidc;

pub(crate) use self::owner::serve_call;
use self::site::{Session, Site};
use super::jwt::{self, credential};
use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::LocalReply;
use crate::proxy::state::authentication::{VerifiedToken, unix_time};
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::view::View;

pub(super) async fn apply(oidc: &Arc<Oidc>, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    // Boxed, to keep the future of every other request small.
    Box::pin(require_login(oidc, request)).await
}

/// Removes the client's claim headers and the login cookies from a request that was not checked.
pub(super) fn remove_unverified(oidc: &Oidc, request: &mut FilteredRequest<'_>) {
    jwt::remove_forged(&oidc.claims, request);
    credential::remove_cookies(request.parts, cookies::is_ours);
    if let Some(bearer) = &oidc.bearer {
        jwt::remove_unverified(bearer, request);
    }
}

async fn require_login(oidc: &Arc<Oidc>, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    jwt::remove_forged(&oidc.claims, request);
    credential::remove_cookies(request.parts, cookies::is_ours);
    if let Some(bearer) = &oidc.bearer {
        if !matches!(credential::find(&bearer.from, request), Ok(None)) {
            return jwt::apply(bearer, request).await;
        }
        jwt::remove_forged(&bearer.claims, request);
    }
    let Routed { local, connection, view, canonical, .. } = request.routed;
    let site = Site::new(oidc, (local, connection, view), canonical, request.parts)?;
    if canonical.path == oidc.callback_path {
        // `intercept` has taken every callback whose state is this policy's.
        return Err(replies::STATE_INVALID);
    }
    let session = cookies::read_session(&site, request.parts);
    if canonical.path == oidc.logout_path {
        return Err(flow::log_out(&site, session.as_ref(), request.parts));
    }
    let session = match session.filter(|session| site.accepts(session)) {
        Some(session) if unix_time() < session.expires => Some(session),
        Some(session) => renew(&site, session, request).await?,
        None => None,
    };
    match session {
        Some(session) => admit(oidc, session, request),
        None if is_navigation(canonical, request.parts) => Err(flow::start(&site, request).await),
        None => Err(replies::REQUIRED),
    }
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

fn admit(oidc: &Oidc, session: Session, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    jwt::admit(&VerifiedToken::new(session.claims, &oidc.claims), request)?;
    if let Some(token) = session.access_token.filter(|_| oidc.forward_access_token) {
        let mut value = HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| replies::TOKEN_INVALID)?;
        value.set_sensitive(true);
        request.parts.headers.insert(header::AUTHORIZATION, value);
    }
    Ok(())
}

/// Whether a browser is loading a page. Scripts, images and API clients cannot follow a redirect to a login form.
fn is_navigation(canonical: &Canonical, parts: &request::Parts) -> bool {
    let headers = &parts.headers;
    let is_html = |accept: &HeaderValue| accept.to_str().is_ok_and(|accept| accept.contains("text/html"));
    // Browsers send `Sec-Fetch-Mode` only to secure origins.
    let is_page = match headers.get("sec-fetch-mode") {
        Some(mode) => mode == "navigate",
        None => headers.get_all(header::ACCEPT).iter().any(is_html),
    };
    let is_script = headers.get("x-requested-with").is_some_and(|with| with == "XMLHttpRequest");
    is_page && !is_script && matches!(parts.method, Method::GET | Method::HEAD) && canonical.upgrade.is_none()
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
    for site in logins.iter().filter(|oidc| oidc.logout_path == canonical.path).filter_map(|oidc| site(oidc).ok()) {
        // A session that subdomains share does not show that the policy covers this host.
        let Some(session) = cookies::read_session(&site, parts).filter(|session| session.host == site.host) else {
            continue;
        };
        logout = Some(match logout {
            None => flow::log_out(&site, Some(&session), parts),
            Some(first) => replies::with_cookies(first, cookies::clear_session(&site, parts)),
        });
    }
    logout
}
