//! Sends requests to a provider. It is reached as any backend is, within the same limits on addresses.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode, Uri, header, request};
use http_body_util::Full;
use meshgate_core::header_value;
use meshgate_core::snapshot::{BackendTarget, BackendTls};
use meshgate_http::replay::Replay;
use serde_json::Value;

use super::site::Site;
use crate::proxy::upstream::retry::Purpose;
use crate::proxy::upstream::subrequest::{SendOptions, Subrequest, send};

/// How long a call to the provider may take.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(5);

/// The largest response of the provider.
const MAX_RESPONSE_BYTES: usize = 128 * 1024;

/// The longest error code that is logged.
const MAX_ERROR_CODE: usize = 64;

/// The status of a response, and its body; `null` if that is not JSON. The error says why there is none.
pub(super) type Received = Result<(StatusCode, Value), &'static str>;

/// An OAuth error code for the log (RFC 6749 4.1.2.1 and 5.2). Any other text may hold a token, and is left out.
pub(super) fn error_code(error: Option<&str>) -> &str {
    let is_code = |code: &&str| {
        code.len() <= MAX_ERROR_CODE && code.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
    };
    error.filter(is_code).unwrap_or("(none)")
}

/// Posts a form with the client's credentials (RFC 6749 2.3.1).
pub(super) async fn post(site: &Site, url: &str, secret_in_body: bool, fields: &[(&str, &str)]) -> Received {
    let mut request =
        Request::builder().method("POST").header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let mut fields = fields.to_vec();
    let client_id = site.oidc.client_id.as_str();
    match site.secrets.client_secret.as_deref() {
        Some(secret) if !secret_in_body => {
            let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            let credentials = STANDARD.encode(format!("{}:{}", encoded(client_id), encoded(secret)));
            request = request.header(header::AUTHORIZATION, format!("Basic {credentials}"));
        }
        secret => {
            fields.extend([("client_id", client_id)].into_iter().chain(secret.map(|secret| ("client_secret", secret))))
        }
    }
    let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    call(site, url, request.header(header::CONTENT_LENGTH, body.len()), body).await
}

/// Gets a document with an access token.
pub(super) async fn get(site: &Site, url: &str, access_token: &str) -> Received {
    let bearer =
        header_value::from_text(format!("Bearer {access_token}")).ok_or("the access token has a control character")?;
    call(site, url, Request::builder().header(header::AUTHORIZATION, bearer), String::new()).await
}

async fn call(site: &Site, url: &str, request: request::Builder, body: String) -> Received {
    let url: Uri = url.parse().map_err(|_| "its URL is invalid")?;
    let source = &site.oidc.provider;
    let view = site.local.view();
    let secrets = view.authentication.login(&view.table, site.local.context().keys.as_deref(), &site.oidc);
    // The key may have changed since the request began.
    let secrets = secrets.unwrap_or_else(|| Arc::clone(&site.secrets));
    let target = source.target(&url).ok_or("its URL is not allowed")?;
    let request = request
        .uri(url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path())))
        .header(header::HOST, url.authority().ok_or("its URL is invalid")?.as_str())
        .header(header::ACCEPT, "application/json")
        .header(header::USER_AGENT, "meshgate");
    let (mut parts, ()) = request.body(()).map_err(|_| "its URL or a token is invalid")?.into_parts();
    // A host outside the cluster has its TLS settings in its target.
    let is_https_backend = url.scheme_str() == Some("https") && source.backend.as_ref() == Some(&target);
    let is_plain = matches!(target, BackendTarget::Service { .. })
        && secrets.access.plain_providers.iter().any(|name| **name == *source.key.name);
    if is_https_backend && is_plain {
        parts.headers.insert("x-forwarded-proto", HeaderValue::from_static("https"));
    }
    let default_tls = (is_https_backend && !is_plain).then(|| {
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
    let subrequest = Subrequest {
        local: Arc::clone(&site.local),
        connection: Arc::clone(&site.connection),
        view,
        target,
        rpc: false,
        parts,
        body: Replay::new(Full::new(Bytes::from(body)), &site.local.context().retained),
    };
    // A code or refresh token is valid once. As a POST, it is not sent again if a pod may have received it.
    let options = SendOptions { default_tls, ..SendOptions::new(Purpose::Request, PROVIDER_TIMEOUT) };
    let response = send(&subrequest, options).await.map_err(|error| error.reason())?;
    let response = response.collect(MAX_RESPONSE_BYTES).await.map_err(|error| error.reason())?;
    let body = response.body.ok_or("its response is too large")?;
    Ok((response.head.status, serde_json::from_slice(&body).unwrap_or_default()))
}
