//! A strict OpenID provider: its codes and refresh tokens work once, and it checks PKCE and the client's secret.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;

use crate::jwt::{Signer, merged, now};
use crate::serving::{Serving, serving};

pub const CLIENT_SECRET: &str = "s3cret +/";

type Parameters = HashMap<String, String>;

pub struct Provider {
    pub issuer: &'static str,
    pub serving: Serving,
    state: Arc<Mutex<State>>,
}

pub struct State {
    pub signer: Signer,
    /// Changes to the claims of ID tokens.
    pub claims: Value,
    /// Changes to the responses of the token endpoint.
    pub tokens: Value,
    /// The status of all responses, in an outage.
    pub outage: Option<StatusCode>,
    pub delay: Duration,
    pub refresh_tokens: HashSet<String>,
    /// The calls to the token endpoint.
    pub calls: usize,
    issuer: &'static str,
    codes: HashMap<String, Parameters>,
}

pub fn query(url: &str) -> Parameters {
    form_urlencoded::parse(url.split_once('?').unwrap().1.as_bytes()).into_owned().collect()
}

impl Provider {
    pub async fn start(tls: Option<TlsAcceptor>) -> Provider {
        let issuer = if tls.is_some() { "https://pods.test" } else { "http://pods.test" };
        let state = Arc::new(Mutex::new(State {
            signer: Signer::new("first"),
            claims: json!({}),
            tokens: json!({}),
            outage: None,
            delay: Duration::ZERO,
            refresh_tokens: HashSet::new(),
            calls: 0,
            issuer,
            codes: HashMap::new(),
        }));
        let shared = Arc::clone(&state);
        let serving = serving(move |stream| {
            let (state, tls) = (Arc::clone(&shared), tls.clone());
            async move {
                let (builder, service) =
                    (http1::Builder::new(), service_fn(move |request| respond(Arc::clone(&state), request)));
                let Some(tls) = tls else { return builder.serve_connection(TokioIo::new(stream), service).await.ok() };
                builder.serve_connection(TokioIo::new(tls.accept(stream).await.ok()?), service).await.ok()
            }
        });
        Provider { issuer, serving: serving.await, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Logs the user in. Returns the URL of the callback.
    pub fn authorize(&self, url: &str) -> String {
        assert!(url.starts_with(&format!("{}/authorize?tenant=1&", self.issuer)), "{url}");
        let (asked, code) = (query(url), rand::random::<u64>().to_string());
        let fixed = ["response_type", "client_id", "scope", "code_challenge_method"].map(|name| asked[name].as_str());
        assert_eq!(fixed, ["code", "cart", "openid email", "S256"]);
        let callback = format!("{}?code={code}&state={}", asked["redirect_uri"], asked["state"]);
        self.state().codes.insert(code, asked);
        callback
    }
}

async fn respond(state: Arc<Mutex<State>>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (parts, body) = request.into_parts();
    assert_eq!((parts.method.as_str(), parts.uri.path()), ("POST", "/token"));
    assert!(parts.headers["host"] == "pods.test" && !parts.headers.contains_key("cookie"));
    let mut form: Parameters = form_urlencoded::parse(&body.collect().await.unwrap().to_bytes()).into_owned().collect();
    if let Some(basic) = parts.headers.get("authorization") {
        let decoded = STANDARD.decode(basic.to_str().unwrap().strip_prefix("Basic ").unwrap()).unwrap();
        let credentials = String::from_utf8(decoded).unwrap().replace(':', "&client_secret=");
        form.extend(query(&format!("?client_id={credentials}")));
    }
    let ((status, json), delay) = {
        let mut state = state.lock().unwrap();
        (state.grant(&form), state.delay)
    };
    tokio::time::sleep(delay).await;
    Ok(Response::builder().status(status).body(json.to_string().into()).unwrap())
}

impl State {
    fn grant(&mut self, form: &Parameters) -> (StatusCode, Value) {
        self.calls += 1;
        if let Some(status) = self.outage {
            return (status, json!({}));
        }
        if form["client_id"] != "cart" || form.get("client_secret").is_none_or(|secret| secret != CLIENT_SECRET) {
            return (StatusCode::UNAUTHORIZED, json!({"error": "invalid_client"}));
        }
        let nonce = match form["grant_type"].as_str() {
            "refresh_token" => self.refresh_tokens.remove(&form["refresh_token"]).then_some(Value::Null),
            _ => self.redeem(form),
        };
        let Some(nonce) = nonce else { return (StatusCode::BAD_REQUEST, json!({"error": "invalid_grant"})) };
        let claims = json!({
            "iss": self.issuer, "aud": "cart", "sub": "ann", "email": "ann@shop.test", "exp": now() + 600, "nonce": nonce,
        });
        let refresh_token = format!("refresh-{}", self.calls);
        self.refresh_tokens.insert(refresh_token.clone());
        let tokens = json!({
            "id_token": self.signer.sign(&merged(claims, &self.claims)),
            "access_token": format!("access-{}", self.calls),
            "refresh_token": refresh_token,
            "expires_in": 600,
        });
        (StatusCode::OK, merged(tokens, &self.tokens))
    }

    /// The nonce of a code's login.
    fn redeem(&mut self, form: &Parameters) -> Option<Value> {
        let asked = self.codes.remove(&form["code"])?;
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, form["code_verifier"].as_bytes()));
        let is_right = challenge == asked["code_challenge"] && form["redirect_uri"] == asked["redirect_uri"];
        is_right.then(|| json!(asked["nonce"]))
    }
}
