//! A minimal OpenID Connect provider for the demo's login. It has one user and asks for no password.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, anyhow, bail, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use http::{Response, StatusCode, Uri, header};
use serde_json::{Value, json};

/// The Service of the examples whose endpoint is this provider.
pub(crate) const SERVICE: &str = "team-b/identity-provider";
/// The only user.
pub(crate) const USER: &str = "alice@shop.example";
/// The most authorization codes that are kept. The oldest is dropped first.
const MAX_CODES: usize = 64;
/// The lifetime of a token in seconds.
const TOKEN_LIFETIME: u64 = 3600;

/// The parameters of a query or a form.
type Parameters = BTreeMap<String, String>;

/// The signing key, and the authorization codes that have not been redeemed.
#[derive(Debug)]
pub(crate) struct Provider {
    issuer: String,
    key: Ed25519KeyPair,
    codes: Mutex<VecDeque<(String, Parameters)>>,
}

impl Provider {
    /// A provider with a new key, whose endpoints are below the URL `issuer`.
    ///
    /// # Errors
    /// No key can be generated.
    pub(crate) fn new(issuer: String) -> anyhow::Result<Self> {
        let key = Ed25519KeyPair::generate().map_err(|_| anyhow!("cannot generate a signing key"))?;
        Ok(Provider { issuer, key, codes: Mutex::default() })
    }

    /// The response to a request. An invalid request gets 400 with the reason.
    pub(crate) fn respond(&self, uri: &Uri, body: &[u8]) -> Response<Bytes> {
        self.route(uri, body).unwrap_or_else(|error| {
            let mut response = Response::new(format!("{error:#}\n").into());
            *response.status_mut() = StatusCode::BAD_REQUEST;
            response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("text/plain"));
            response
        })
    }

    fn route(&self, uri: &Uri, body: &[u8]) -> anyhow::Result<Response<Bytes>> {
        let parse = |text| form_urlencoded::parse(text).into_owned().collect::<Parameters>();
        let query = parse(uri.query().unwrap_or_default().as_bytes());
        let document = match uri.path() {
            "/authorize" => return sign_in_page(&query),
            "/approve" => return self.approve(query),
            "/token" => self.redeem(&parse(body))?,
            "/keys" => {
                let public = BASE64.encode(self.key.public_key());
                json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "kid": "demo", "x": public}]})
            }
            "/.well-known/openid-configuration" => json!({
                "issuer": self.issuer,
                "authorization_endpoint": format!("{}/authorize", self.issuer),
                "token_endpoint": format!("{}/token", self.issuer),
                "jwks_uri": format!("{}/keys", self.issuer),
            }),
            _ => bail!("unknown path"),
        };
        Ok(Response::builder().header(header::CONTENT_TYPE, "application/json").body(document.to_string().into())?)
    }

    /// Sends the browser back to the client with a new code.
    fn approve(&self, request: Parameters) -> anyhow::Result<Response<Bytes>> {
        let code = random()?;
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("code", &code)
            .append_pair("state", get(&request, "state")?)
            .finish();
        let location = format!("{}?{query}", get(&request, "redirect_uri")?);
        let mut codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
        codes.truncate(MAX_CODES - 1);
        codes.push_front((code, request));
        Ok(Response::builder().status(StatusCode::FOUND).header(header::LOCATION, location).body(Bytes::new())?)
    }

    /// Exchanges a code for tokens, once.
    fn redeem(&self, form: &Parameters) -> anyhow::Result<Value> {
        let code = get(form, "code")?;
        let mut codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
        let index = codes.iter().position(|(known, _)| known == code);
        let (_, request) = index.and_then(|index| codes.remove(index)).context("unknown code")?;
        let challenge = BASE64.encode(digest(&SHA256, get(form, "code_verifier")?.as_bytes()));
        ensure!(challenge == get(&request, "code_challenge")?, "code_verifier does not match code_challenge");
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let claims = json!({
            "iss": self.issuer, "aud": get(&request, "client_id")?, "nonce": get(&request, "nonce")?,
            "sub": "alice", "email": USER, "iat": now, "exp": now + TOKEN_LIFETIME,
        });
        let signed =
            [json!({"alg": "EdDSA", "kid": "demo"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let token = format!("{signed}.{}", BASE64.encode(self.key.sign(signed.as_bytes())));
        Ok(json!({"token_type": "Bearer", "access_token": random()?, "id_token": token, "expires_in": TOKEN_LIFETIME}))
    }
}

/// A page with one link, which repeats the request's parameters.
fn sign_in_page(request: &Parameters) -> anyhow::Result<Response<Bytes>> {
    // Encoding the parameters again leaves no quote or angle bracket in them.
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(request).finish().replace('&', "&amp;");
    let page = format!(
        "<!doctype html><html lang=\"en\"><title>Sign in</title><h1>The demo's identity provider</h1>\
         <p>meshgate sent you here because the route requires a login.\
         <p><a href=\"/approve?{query}\">Sign in as {USER}</a>\n"
    );
    Ok(Response::builder().header(header::CONTENT_TYPE, "text/html; charset=utf-8").body(page.into())?)
}

fn get<'a>(parameters: &'a Parameters, name: &str) -> anyhow::Result<&'a str> {
    parameters.get(name).map(String::as_str).with_context(|| format!("the parameter {name} is missing"))
}

fn random() -> anyhow::Result<String> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| anyhow!("cannot generate random bytes"))?;
    Ok(BASE64.encode(bytes))
}
