//! Reads a provider's discovery document (OpenID Connect Discovery 1.0) and its key set (RFC 7517).

use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use meshgate_core::resource::{self, Resource};
use meshgate_core::snapshot::{KeySet, KeySource, LoginEndpoints, ProviderEndpoints};
use meshgate_core::text;
use meshgate_identity::jwks::public_keys;
use serde::Deserialize;

use super::client::{FailureKind, FetchError, ProviderResolver, get, parse_url};

/// The time for one fetch, with discovery, DNS and redirects.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The most characters of a provider's issuer that an error quotes.
const MAX_QUOTED: usize = 200;

/// The fields of a discovery document that are used.
#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    end_session_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    revocation_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// What a discovery document says.
#[derive(Debug)]
struct Discovered {
    keys: Uri,
    /// `None` if the provider has no usable endpoints for logins.
    login: Option<LoginEndpoints>,
    more: ProviderEndpoints,
}

/// Fetches the keys of a source, and its login endpoints if it uses discovery.
pub(super) async fn fetch(resolver: &dyn ProviderResolver, source: &KeySource) -> Result<Resource, FetchError> {
    let fetched = tokio::time::timeout(FETCH_TIMEOUT, fetch_documents(resolver, source)).await;
    let timed_out = |_| FailureKind::Connection.at(&source.url, format_args!("no response within {FETCH_TIMEOUT:?}"));
    fetched.map_err(timed_out)?
}

async fn fetch_documents(resolver: &dyn ProviderResolver, source: &KeySource) -> Result<Resource, FetchError> {
    let parse = |url: &str| parse_url(url).ok_or_else(|| FailureKind::Address.at(&url, "not an http or https URL"));
    let Discovered { keys: url, login, more } = if source.discovery {
        let url = parse(&if KeySource::is_discovery_url(&source.url) {
            source.url.clone()
        } else {
            format!("{}{}", source.url.trim_end_matches('/'), KeySource::DISCOVERY_PATH)
        })?;
        let document = get(resolver, source, &url).await?;
        read_metadata(&source.url, &document).map_err(|problem| FailureKind::Response.at(&url, problem))?
    } else {
        Discovered { keys: parse(&source.url)?, login: None, more: ProviderEndpoints::default() }
    };
    let document = get(resolver, source, &url).await?;
    let jwks =
        text::decode(&document).map_err(|problem| format!("the key set {problem}")).and_then(|text| public_keys(&text));
    let keys = KeySet { jwks: jwks.map_err(|problem| FailureKind::Response.at(&url, problem))?, login };
    let mut fetched = resource::KeySet::default();
    fetched.keys = Arc::new(keys);
    fetched.endpoints = more;
    Ok(Resource::KeySet(Arc::new(fetched)))
}

fn read_metadata(issuer: &str, document: &[u8]) -> Result<Discovered, String> {
    let document = document.strip_prefix("\u{feff}".as_bytes()).unwrap_or(document);
    let metadata: Metadata = serde_json::from_slice(document)
        .map_err(|_| "the body is not a discovery document with `issuer` and `jwks_uri`")?;
    if metadata.issuer != issuer && !KeySource::is_discovery_url(issuer) {
        let found: String = metadata.issuer.chars().take(MAX_QUOTED).collect();
        return Err(format!("the provider's issuer is {found:?}; the policy's issuer must be exactly the same"));
    }
    let is_secure = parse_url(issuer).is_none_or(|issuer| issuer.scheme_str() == Some("https"));
    let parse = |url: &str| parse_url(url).filter(|url| !is_secure || url.scheme_str() == Some("https"));
    let keys = parse(&metadata.jwks_uri).ok_or("`jwks_uri` must be a URL, and use https if the issuer does")?;
    let usable = |url: Option<String>| url.filter(|url| parse(url).is_some());
    let methods = metadata.token_endpoint_auth_methods_supported.unwrap_or_default();
    let supports = |method: &str| methods.iter().any(|supported| supported == method);
    let endpoints = usable(metadata.authorization_endpoint).zip(usable(metadata.token_endpoint));
    let login = endpoints.map(|(authorization, token)| LoginEndpoints {
        authorization,
        token,
        end_session: usable(metadata.end_session_endpoint),
        secret_in_body: supports("client_secret_post") && !supports("client_secret_basic"),
    });
    let mut more = ProviderEndpoints::default();
    more.user_info = usable(metadata.userinfo_endpoint);
    more.revocation = usable(metadata.revocation_endpoint);
    Ok(Discovered { keys, login, more })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(field: &str, value: Value) -> Result<(Uri, Option<LoginEndpoints>), String> {
        let mut document = json!({
            "issuer": "https://id.example", "jwks_uri": "https://cdn.example/keys",
            "authorization_endpoint": "https://id.example/login", "token_endpoint": "https://id.example/token",
        });
        document[field] = value;
        read_metadata("https://id.example", document.to_string().as_bytes()).map(|found| (found.keys, found.login))
    }

    #[test]
    fn the_issuer_must_match_exactly() {
        assert_eq!(read("other", json!(1)).unwrap().0, "https://cdn.example/keys");
        assert!(read("issuer", json!("https://id.example/")).unwrap_err().contains("exactly the same"));
        assert!(read("issuer", json!(null)).unwrap_err().contains("not a discovery document"));
    }

    #[test]
    fn an_https_issuer_has_only_https_endpoints() {
        assert!(read("jwks_uri", json!("http://id.example/keys")).is_err());
        assert_eq!(read("token_endpoint", json!("http://id.example/token")).unwrap().1, None);
        assert_eq!(read("authorization_endpoint", json!("javascript:alert(1)")).unwrap().1, None);
        assert_eq!(read("end_session_endpoint", json!("/logout")).unwrap().1.unwrap().end_session, None);
    }

    #[test]
    fn the_client_secret_goes_in_the_body_only_if_it_must() {
        let in_body =
            |methods| read("token_endpoint_auth_methods_supported", methods).unwrap().1.unwrap().secret_in_body;
        assert!(in_body(json!(["client_secret_post"])));
        assert!(!in_body(json!(["client_secret_post", "client_secret_basic"])) && !in_body(json!(null)));
    }
}
