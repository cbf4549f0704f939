//! API keys, and Basic authentication in a RoutePolicy.

use std::net::SocketAddr;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use meshgate_core::snapshot::{ApiKeys, BasicAuth, CredentialSource, Filter, SecretValue};
use meshgate_identity::Seal;

use crate::backend::Backend;
use crate::http::one;
use crate::jwt::{header, received, refusal};
use crate::mesh::Mesh;
use crate::resources::prefix;
use crate::route_policies::{restricting, send};

fn sealed(seal: &Seal, text: &str) -> SecretValue {
    SecretValue::Sealed(seal.seal("", text.into()).unwrap())
}

fn api_keys(seal: &Seal, clients: &[(&str, &str)]) -> Filter {
    let line = |(name, key): &(&str, &str)| {
        let hex: Vec<_> = digest(&SHA256, key.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{name}:{}\n", hex.concat())
    };
    Filter::ApiKeys(Arc::new(ApiKeys {
        from: vec![header("x-api-key", ""), CredentialSource::Cookie("k".into()), CredentialSource::Query("k".into())],
        digests: sealed(seal, &clients.iter().map(line).collect::<String>()),
        client_header: "x-api-client".parse().unwrap(),
    }))
}

async fn start(backend: &Backend) -> (Mesh, SocketAddr, Seal) {
    let (mut mesh, address) = one(&[("a", backend)], vec![prefix("/", "a")]).await;
    let seal = mesh.install_sealing_key();
    (mesh, address, seal)
}

async fn enforce(mesh: &mut Mesh, filter: Filter) {
    mesh.resources.route_policy("shop", "policy", restricting(vec![filter]));
    mesh.apply().await;
}

#[tokio::test]
async fn the_backend_gets_the_name_of_the_client_and_never_its_key() {
    let backend = Backend::start("a").await;
    let (mut mesh, address, seal) = start(&backend).await;
    enforce(&mut mesh, api_keys(&seal, &[("mobile", "secret-1"), ("partner", "secret/2")])).await;
    let cases = [
        (send(address, "/x?a=1", &[("x-api-key", "secret-1"), ("x-api-client", "partner")]).await, "mobile"),
        (send(address, "/x?a=1", &[("cookie", "k=secret-1")]).await, "mobile"),
        (send(address, "/x?%6b=secret%2F2&a=1", &[]).await, "partner"),
        (send(address, "/x?a=1&k=secret%2F2", &[("x-api-key", "secret-1")]).await, "mobile"),
    ];
    for (response, client) in cases {
        assert_eq!(received(&response, "x-api-client"), [client]);
        let text = response.text();
        assert!(text.starts_with("a GET /x?a=1\n") && !text.contains("secret") && !text.contains("cookie"), "{text}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn missing_unknown_repeated_and_revoked_keys_are_refused() {
    let backend = Backend::start("a").await;
    let (mut mesh, address, seal) = start(&backend).await;
    enforce(&mut mesh, api_keys(&seal, &[("mobile", "secret")])).await;
    assert_eq!(refusal(&send(address, "/x", &[("x-api-client", "mobile")]).await), "401 api_key_missing");
    assert_eq!(refusal(&send(address, "/x?k=", &[]).await), "401 api_key_missing");
    assert_eq!(refusal(&send(address, "/x?k=other", &[]).await), "401 api_key_invalid");
    assert_eq!(refusal(&send(address, "/x?k=secret&k=other", &[]).await), "401 api_key_invalid");
    assert_eq!(send(address, "/x?k=secret", &[]).await.status, 200);
    enforce(&mut mesh, api_keys(&seal, &[("mobile", "newer")])).await;
    assert_eq!(refusal(&send(address, "/x?k=secret", &[]).await), "401 api_key_invalid");
    mesh.resources.all.remove(&meshgate_core::session::sealing_key());
    mesh.apply().await;
    assert_eq!(refusal(&send(address, "/x?k=newer", &[]).await), "500 rule_broken", "the digests cannot be read");
    assert_eq!(backend.requests(), 1);
    mesh.stop().await;
}

#[tokio::test]
async fn a_password_of_the_listener_and_a_key_of_the_route_are_both_required() {
    let backend = Backend::start("a").await;
    let (mut mesh, address, seal) = start(&backend).await;
    // htpasswd -nbs bob password
    let users = sealed(&seal, "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n");
    let basic = Filter::BasicAuth(BasicAuth { realm: "shop".into(), users, any_of: None });
    mesh.resources.listener_policy("passwords", restricting(vec![basic]));
    enforce(&mut mesh, api_keys(&seal, &[("mobile", "secret")])).await;
    let (password, key) = (("authorization", "Basic Ym9iOnBhc3N3b3Jk"), ("x-api-key", "secret"));
    assert_eq!(send(address, "/x", &[key]).await.header("www-authenticate"), "Basic realm=\"shop\"");
    assert_eq!(refusal(&send(address, "/x", &[password]).await), "401 api_key_missing");
    assert!(received(&send(address, "/x", &[password, key]).await, "authorization").is_empty());
    mesh.stop().await;
}
