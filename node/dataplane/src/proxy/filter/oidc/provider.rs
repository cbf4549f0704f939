//! Calls the provider's token endpoint, verifies its ID tokens, and makes sessions from them.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, StatusCode, Uri, header};
use http_body_util::Full;
use meshgate_core::snapshot::{BackendTls, LoginEndpoints};
use meshgate_core::table::Table;
use meshgate_http::replay::Replay;
use meshgate_identity::jwks::PublicKeys;
use meshgate_identity::jwt::{Claims, Token, TokenError};
use serde::Deserialize;
use serde_json::Value;

use super::cookies;
use super::site::{LoginState, Session, Site};
use crate::proxy::local_reply::{self, KEYS_BUSY, KEYS_UNAVAILABLE, LocalReply};
use crate::proxy::state::authentication::{RefreshOutcome, unix_time};
use crate::proxy::upstream::retry::Purpose;
use crate::proxy::upstream::subrequest::{SendOptions, Subrequest, send};

/// How long a call to the token endpoint may take.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(5);

/// The largest response of the token endpoint.
const MAX_RESPONSE_BYTES: usize = 128 * 1024;

/// The longest ID token that a session keeps as a hint for the logout.
const MAX_HINT_BYTES: usize = 2_048;

/// The seconds until the next refresh, if the provider does not say when its tokens expire.
const DEFAULT_TOKEN_SECONDS: u64 = 300;

/// The most seconds by which a refresh comes early, so that a forwarded access token is still valid at the backend.
const EARLY_REFRESH_SECONDS: u64 = 10;

/// A successful response of the token endpoint.
#[derive(Deserialize)]
struct Tokens {
    access_token: Option<String>,
    id_token: Option<String>,
    refresh_token: Option<String>,
    /// Some providers send this number as a string.
    expires_in: Option<Value>,
}

/// Returns what `attempt` makes of the table. While that is nothing, waits for the leader to fetch the key set again.
async fn with_new_keys<T>(site: &Site, attempt: impl Fn(&Table) -> Option<T>) -> Result<Option<T>, LocalReply> {
    let table = site.local.table();
    let mut result = attempt(&table);
    if result.is_none() {
        let mut wait = site.state().wait_for_keys(&table, vec![site.oidc.provider.key.clone()]).ok_or(KEYS_BUSY)?;
        while result.is_none() && wait.changed(&site.local.context().table).await {
            result = attempt(&site.local.table());
        }
    }
    Ok(result)
}

/// The provider's endpoints.
pub(super) async fn endpoints(site: &Site) -> Result<LoginEndpoints, LocalReply> {
    with_new_keys(site, |table| table.key_set(&site.oidc.provider.key)?.login.clone()).await?.ok_or(KEYS_UNAVAILABLE)
}

/// Exchanges a code for a session. Also returns its encrypted form.
pub(super) async fn redeem(site: &Site, code: &str, state: &LoginState) -> Result<(Session, String), LocalReply> {
    let redirect_uri = site.url(&site.oidc.callback_path);
    let grant = [
        ("grant_type", "authorization_code"),
        ("code", code),
        ("redirect_uri", redirect_uri.as_str()),
        ("code_verifier", state.verifier.as_str()),
    ];
    let endpoints = endpoints(site).await?;
    let tokens = request_tokens(site, &endpoints, &grant).await?;
    let claims = verify(site, tokens.id_token.as_deref().ok_or_else(|| invalid(site, "it is missing"))?).await?;
    if claims.string("nonce") != Some(state.nonce.as_str()) {
        return Err(invalid(site, "its nonce is not that of the login"));
    }
    if site.oidc.forward_access_token && tokens.access_token.is_none() {
        return Err(invalid(site, "no access token came with it"));
    }
    let session = Session {
        id: rand::random(),
        host: site.host.clone(),
        began: unix_time(),
        expires: refresh_time(&tokens, claims.expires()),
        claims: claims.select(site.claim_names().chain(state.claims.iter().map(String::as_str))),
        refresh_token: tokens.refresh_token,
        access_token: tokens.access_token,
        id_token: tokens.id_token,
    };
    seal(site, &endpoints, session)
}

/// Uses a session's refresh token.
pub(super) async fn renew(site: &Site, session: &Session) -> RefreshOutcome {
    let Some(refresh_token) = &session.refresh_token else { return RefreshOutcome::Rejected };
    let Ok(endpoints) = endpoints(site).await else { return RefreshOutcome::Failed };
    let grant = [("grant_type", "refresh_token"), ("refresh_token", refresh_token.as_str())];
    let tokens = match request_tokens(site, &endpoints, &grant).await {
        Ok(tokens) => tokens,
        Err(reply) if reply == local_reply::LOGIN_PROVIDER_FAILED => return RefreshOutcome::Failed,
        Err(_) => return RefreshOutcome::Rejected,
    };
    let claims = match &tokens.id_token {
        Some(id_token) => match verify(site, id_token).await {
            Ok(claims) if claims.string("sub") == session.claims.string("sub") => Some(claims),
            _ => return RefreshOutcome::Rejected,
        },
        None => None,
    };
    let renewed = Session {
        id: rand::random(),
        host: session.host.clone(),
        began: session.began,
        expires: refresh_time(&tokens, claims.as_ref().and_then(Claims::expires)),
        claims: claims.map_or_else(|| session.claims.clone(), |claims| claims.select(session.claims.names())),
        refresh_token: tokens.refresh_token.or_else(|| session.refresh_token.clone()),
        access_token: tokens.access_token,
        id_token: tokens.id_token.or_else(|| session.id_token.clone()),
    };
    seal(site, &endpoints, renewed).map_or(RefreshOutcome::Rejected, |(_, sealed)| RefreshOutcome::Renewed(sealed))
}

/// Shortly before the access token or the ID token expires.
fn refresh_time(tokens: &Tokens, id_token_expires: Option<u64>) -> u64 {
    let now = unix_time();
    let of_access_token =
        tokens.expires_in.as_ref().and_then(|life| life.as_u64().or(life.as_str().and_then(|text| text.parse().ok())));
    let lives =
        of_access_token.filter(|life| *life > 0).into_iter().chain(id_token_expires.map(|at| at.saturating_sub(now)));
    let life = lives.min().unwrap_or(DEFAULT_TOKEN_SECONDS).max(1);
    now.saturating_add(life - (life / 10).min(EARLY_REFRESH_SECONDS))
}

/// Drops the tokens that a session does not need, and encrypts it.
fn seal(site: &Site, endpoints: &LoginEndpoints, mut session: Session) -> Result<(Session, String), LocalReply> {
    session.access_token.take_if(|_| !site.oidc.forward_access_token);
    session.id_token.take_if(|token| endpoints.end_session.is_none() || token.len() > MAX_HINT_BYTES);
    let sealed = site.seal_session(&session).ok_or(local_reply::RULE_BROKEN)?;
    if sealed.len() > cookies::max_session_bytes(site) {
        return Err(local_reply::LOGIN_TOO_LARGE);
    }
    Ok((session, sealed))
}

/// Verifies an ID token, except for its nonce (OpenID Connect Core 3.1.3.7).
async fn verify(site: &Site, id_token: &str) -> Result<Claims, LocalReply> {
    let refuse = |error: TokenError| invalid(site, &error.to_string());
    let token = Token::parse(id_token.as_bytes()).map_err(refuse)?;
    if token.issuer() != Some(site.oidc.provider.url.as_str()) {
        return Err(refuse(TokenError::Issuer));
    }
    let attempt = |table: &Table| {
        let keys = table.key_set(&site.oidc.provider.key).and_then(|set| PublicKeys::parse(&set.jwks).ok());
        let verified = token.verify(keys.as_ref(), std::slice::from_ref(&site.oidc.client_id), unix_time());
        (!matches!(verified, Err(TokenError::UnknownKey))).then_some(verified)
    };
    let claims = with_new_keys(site, attempt).await?.unwrap_or(Err(TokenError::UnknownKey)).map_err(refuse)?;
    if claims.string("azp").is_some_and(|party| party != site.oidc.client_id) {
        return Err(refuse(TokenError::Audience));
    }
    if claims.string("sub").is_none() || claims.expires().is_none() {
        return Err(invalid(site, "it lacks sub or exp"));
    }
    Ok(claims)
}

fn invalid(site: &Site, problem: &str) -> LocalReply {
    report(site, &format!("the ID token is refused: {problem}"));
    local_reply::LOGIN_TOKEN_INVALID
}

fn report(site: &Site, problem: &str) {
    if site.state().may_log(&site.oidc.policy) {
        tracing::warn!(policy = %site.oidc.policy, problem, "an OIDC login or refresh failed");
    }
}

async fn request_tokens(site: &Site, endpoints: &LoginEndpoints, grant: &[(&str, &str)]) -> Result<Tokens, LocalReply> {
    let failed = |problem: &str| {
        report(site, &format!("the call to the token endpoint failed: {problem}"));
        local_reply::LOGIN_PROVIDER_FAILED
    };
    let (status, body) = post(site, endpoints, grant).await.map_err(failed)?;
    // Errors never quote the body, which may contain tokens.
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    match (status, json.get("error").and_then(Value::as_str)) {
        (StatusCode::OK, None) => Tokens::deserialize(json).map_err(|_| failed("its response is malformed")),
        _ if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => Err(failed(status.as_str())),
        (_, Some("invalid_client" | "unauthorized_client")) | (StatusCode::UNAUTHORIZED, None) => {
            Err(local_reply::LOGIN_CLIENT_REJECTED)
        }
        (_, Some(_)) | (StatusCode::BAD_REQUEST, None) => Err(local_reply::LOGIN_DENIED),
        (_, None) => Err(failed(status.as_str())),
    }
}

/// Sends a grant to the token endpoint, which is reached as any backend is, within the same limits on addresses.
async fn post(
    site: &Site,
    endpoints: &LoginEndpoints,
    grant: &[(&str, &str)],
) -> Result<(StatusCode, Bytes), &'static str> {
    let url: Uri = endpoints.token.parse().map_err(|_| "its URL is invalid")?;
    let (source, view) = (&site.oidc.provider, site.local.view());
    let secrets = view.authentication.login(&view.table, site.local.context().keys.as_deref(), &site.oidc);
    let secrets = secrets.ok_or("the client's secret is unavailable")?;
    let tls = (url.scheme_str() == Some("https")).then(|| {
        secrets.tls.get_or_init(|| {
            let hostname = url.host().unwrap_or_default().trim_matches(['[', ']']).to_ascii_lowercase();
            let authorities = source.authorities.clone();
            Arc::new(BackendTls {
                hostname,
                names: Vec::new(),
                authorities,
                client_certificate: None,
                any_gateway: false,
            })
        })
    });
    let (parts, body) = token_request(site, endpoints, &url, grant).ok_or("its URL is invalid")?.into_parts();
    let subrequest = Subrequest {
        local: Arc::clone(&site.local),
        connection: Arc::clone(&site.connection),
        view,
        target: source.target(&url).ok_or("its URL is not allowed")?,
        rpc: false,
        parts,
        body: Replay::new(Full::new(Bytes::from(body)), &site.local.context().retained),
    };
    // A code or refresh token is valid once. As a POST, it is not sent again if a pod may have received it.
    let options = SendOptions { default_tls: tls, ..SendOptions::new(Purpose::Request, PROVIDER_TIMEOUT) };
    let response = send(&subrequest, options).await.map_err(|error| error.reason())?;
    let response = response.collect(MAX_RESPONSE_BYTES).await.map_err(|error| error.reason())?;
    Ok((response.head.status, response.body.ok_or("its response is too large")?))
}

/// The request with the client's credentials (RFC 6749 2.3.1).
fn token_request(
    site: &Site,
    endpoints: &LoginEndpoints,
    url: &Uri,
    grant: &[(&str, &str)],
) -> Option<Request<String>> {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.extend_pairs(grant);
    let target = url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));
    let mut request = Request::post(target)
        .header(header::HOST, url.authority()?.as_str())
        .header(header::ACCEPT, "application/json")
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(header::USER_AGENT, "meshgate");
    let client_id = site.oidc.client_id.as_str();
    match site.secrets.client_secret.as_deref() {
        Some(secret) if !endpoints.secret_in_body => {
            let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            let credentials = STANDARD.encode(format!("{}:{}", encoded(client_id), encoded(secret)));
            request = request.header(header::AUTHORIZATION, format!("Basic {credentials}"));
        }
        secret => {
            form.append_pair("client_id", client_id).extend_pairs(secret.map(|secret| ("client_secret", secret)));
        }
    }
    let body = form.finish();
    request.header(header::CONTENT_LENGTH, body.len()).body(body).ok()
}
