//! NTLM and Negotiate: a connection to a pod that carried a login serves only the client connection that logged in.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use meshgate_core::snapshot::{AppProtocol, HostPattern, PathMatch};
use meshgate_identity::NodeName;
use meshgate_tunnel::InboundConnector;

use crate::client::{Client, until};
use crate::identity::header;
use crate::mesh::Options;
use crate::resources::rule;
use crate::scripted::{Path, response, scripted};
use crate::serving::serving;
use crate::tunnel::host_of;

/// Authenticates its connections: by NTLM in two steps, or by Negotiate in one.
fn windows(head: &str, _: usize, state: &mut String) -> String {
    match head.lines().find_map(|line| line.strip_prefix("authorization: ")?.split_once(' ')) {
        Some(("ntlm", "hello")) => {
            *state = "?".to_owned();
            return response(401, "WWW-Authenticate: NTLM nonce\r\n", "");
        }
        Some(("ntlm", user)) if state == "?" => *state = user.to_owned(),
        Some(("negotiate", user)) => *state = user.to_owned(),
        _ => {}
    }
    match state.as_str() {
        "" | "?" => response(401, "WWW-Authenticate: Basic realm=\"x\", NTLM\r\n", ""),
        user => response(200, "", user),
    }
}

async fn ask(client: &mut Client, credentials: &str) -> (u16, String) {
    let headers = [("authorization", credentials)];
    let headers = if credentials.is_empty() { &[][..] } else { &headers[..] };
    let answer = client.send(Method::GET, "http://s/", headers, Bytes::new()).await.unwrap();
    (answer.status.as_u16(), answer.text())
}

#[tokio::test]
async fn a_login_stays_with_its_client_and_reaches_no_other() {
    for tunnel in [false, true] {
        let pods = [scripted(windows).await.0, scripted(windows).await.0, scripted(windows).await.0];
        let mut path = Path::plain(tunnel, &pods.each_ref().map(|pod| pod.address)).await;
        let other = scripted(windows).await.0;
        path.mesh.resources.service("b", AppProtocol::Http1, &[(other.address, None)]);
        let split = rule(PathMatch::Prefix("/".into()), &[("a", 3), ("b", 1)]);
        path.mesh.resources.route("shop", &[("http", HostPattern::Any)], vec![split]);
        path.mesh.apply().await;
        let (mut ann, mut bob) = (Client::h1(path.address).await, Client::h2(path.address).await);
        let mut eve = Client::h1(path.address).await;
        assert_eq!(ask(&mut ann, "NTLM hello").await.0, 401);
        assert_eq!(ask(&mut bob, "NTLM hello").await.0, 401);
        assert_eq!(ask(&mut ann, "NTLM ann").await, (200, "ann".into()));
        assert_eq!(ask(&mut bob, "NTLM bob").await, (200, "bob".into()));
        assert_eq!(ask(&mut eve, "nEGOTIATE eve").await, (200, "eve".into()));
        for _ in 0..20 {
            assert_eq!(ask(&mut Client::h1(path.address).await, "").await.0, 401);
            for (client, user) in [(&mut ann, "ann"), (&mut bob, "bob"), (&mut eve, "eve")] {
                assert_eq!(ask(client, "").await, (200, user.into()), "tunnel: {tunnel}");
            }
        }
        drop((ann, bob, eve));
        for _ in 0..20 {
            assert_eq!(ask(&mut Client::h2(path.address).await, "").await.0, 401);
        }
        path.stop().await;
    }
}

#[tokio::test]
async fn a_private_connection_closes_with_its_client() {
    let (pod, open) = scripted(windows).await;
    let path = Path::plain(false, &[pod.address]).await;
    let mut client = Client::h1(path.address).await;
    assert_eq!(ask(&mut client, "Negotiate ann").await.0, 200);
    assert_eq!(open.load(Ordering::SeqCst), 1);
    drop(client);
    until("the pod's connection is closed", || open.load(Ordering::SeqCst) == 0).await;
    path.stop().await;
}

#[tokio::test]
async fn a_login_at_an_http2_pod_gets_its_own_connection() {
    let pod = serving(|stream| {
        let known = Arc::new(AtomicBool::new(false));
        let answer = move |request: Request<hyper::body::Incoming>| {
            known.fetch_or(request.headers().contains_key("authorization"), Ordering::SeqCst);
            let body = Full::new(Bytes::from(known.load(Ordering::SeqCst).to_string()));
            std::future::ready(Ok::<_, Infallible>(Response::new(body)))
        };
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), service_fn(answer))
    })
    .await;
    for tunnel in [false, true] {
        let path = Path::start(tunnel, Options::default(), (&[pod.address], AppProtocol::H2c), |_| {}).await;
        let mut ann = Client::h2(path.address).await;
        assert_eq!(ask(&mut ann, "").await.1, "false");
        assert_eq!(ask(&mut ann, "Negotiate ann").await.1, "true");
        for _ in 0..8 {
            assert_eq!(ask(&mut Client::h1(path.address).await, "").await.1, "false");
            assert_eq!(ask(&mut ann, "").await.1, "true");
        }
        path.stop().await;
    }
}

#[tokio::test]
async fn a_client_of_an_older_peer_logs_in_for_one_request() {
    let (pod, _) = scripted(windows).await;
    let host = host_of(pod.address, AppProtocol::Http1);
    let steps = [
        ("192.0.2.1:1", "NTLM hello", ""),
        ("192.0.2.1:2", "NTLM eve", ""),
        ("192.0.2.1:1", "NTLM ann", "ann"),
        // This may be another client that has got the same port.
        ("192.0.2.1:1", "", ""),
    ];
    for (client, credentials, user) in steps {
        let connected = host.connect(&NodeName::from("n1"), header(pod.address, client)).await.unwrap();
        let request = Request::get("/").header("authorization", credentials).body(meshgate_http::replay::empty());
        let body = connected.pod.send(request.unwrap()).await.unwrap().into_body();
        assert_eq!(body.collect().await.unwrap().to_bytes(), user, "{client} {credentials}");
    }
}
