//! Auth and mirror subrequests: their Host header, and logins by NTLM or Negotiate.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Response, request};
use meshgate_core::snapshot::{AppProtocol, BackendTarget, ExternalAuth, Filter, Mirror};
use meshgate_dataplane::proxy::{Remote, RemoteError};
use meshgate_http::Body;
use meshgate_http::replay::AttemptBody;
use meshgate_identity::NodeName;
use meshgate_tunnel::StreamHeader;

use crate::backend::Backend;
use crate::client::{Client, raw, until};
use crate::http::{one, one_with};
use crate::mesh::Options;
use crate::resources::{filtered, service_key};
use crate::scripted::{response, scripted};

fn other_service() -> BackendTarget {
    BackendTarget::Service { service: service_key("b"), port: 80 }
}

/// Asks the Service `b`, and copies `X-Seen` from its response.
fn auth(host: &str) -> Filter {
    Filter::ExternalAuth(ExternalAuth {
        target: Some(other_service()),
        host: host.into(),
        path: "/auth".into(),
        method: None,
        headers: vec!["x-seen".into()],
        sign_in: None,
        options: Box::default(),
    })
}

/// Reports the request's headers that name a host.
fn report_hosts(head: &str, _: usize, _: &mut String) -> String {
    let value = |name| head.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("none");
    let seen = ["host: ", "x-forwarded-host: ", "x-original-url: "].map(value).join(" ");
    response(200, &format!("X-Seen: {seen}\r\n"), "")
}

#[tokio::test]
async fn an_auth_service_gets_the_host_as_it_was_matched() {
    let (pod, (service, _)) = (Backend::start("a").await, scripted(report_hosts).await);
    let rules = vec![filtered("/own", "a", auth("")), filtered("/named", "a", auth("auth.test"))];
    let (mut mesh, address) = one(&[("a", &pod)], rules).await;
    mesh.resources.service("b", AppProtocol::Http1, &[(service.address, None)]);
    mesh.apply().await;
    for (path, host) in [("/own", "app.test:8080"), ("/named", "auth.test")] {
        let request = format!("GET {path} HTTP/1.1\r\nHost: App.Test.:08080\r\nConnection: close\r\n\r\n");
        let answer = raw(address, request.as_bytes()).await;
        assert!(answer.contains(&format!("x-seen: {host} app.test:8080 http://app.test:8080{path}")), "{answer}");
        assert!(answer.contains("\nhost: App.Test.:08080\n"), "the pod gets the client's spelling: {answer}");
    }
    mesh.stop().await;
}

/// The tunnel to a peer of the first release, which rejects every stream that carries a login.
struct OldPeer;

impl Remote for OldPeer {
    fn send<'a>(
        &'a self,
        _: &'a NodeName,
        header: StreamHeader,
        _: &'a request::Parts,
        _: AttemptBody,
    ) -> BoxFuture<'a, Result<Response<Body>, RemoteError>> {
        assert!(header.connection.unwrap().login);
        Box::pin(async { Err(RemoteError::Unreachable("its version cannot keep a login private".into())) })
    }
}

#[tokio::test]
async fn the_subrequests_of_a_login_keep_to_one_pod_also_beside_an_old_peer() {
    let mirror = Filter::Mirror(Mirror { target: other_service(), numerator: 1, denominator: 1, request: None });
    for (filter, node) in [(auth(""), None), (auth(""), Some("n2")), (mirror.clone(), None), (mirror, Some("n2"))] {
        let (case, is_mirror) = (format!("{filter:?} on {node:?}"), matches!(filter, Filter::Mirror(_)));
        let pod = Backend::start("a").await;
        let others = [Backend::start("b").await, Backend::start("b").await, Backend::start("b").await];
        let options = Options { remote: Arc::new(OldPeer), expected: vec!["n2"], ..Options::default() };
        let (mut mesh, address) = one_with(options, &[("a", &pod)], vec![filtered("/", "a", filter)]).await;
        mesh.resources.service("b", AppProtocol::Http1, &others.each_ref().map(|other| (other.address, node)));
        mesh.apply().await;
        let mut client = Client::h1(address).await;
        for sent in 1..=20 {
            let headers = if sent <= 2 { &[("authorization", "NTLM ann")][..] } else { &[] };
            let answer = client.send(Method::GET, "http://s/", headers, Bytes::new()).await.unwrap();
            assert_eq!(answer.status, 200, "{case}");
            let counted = format!("meshgate_http_mirrors_total{{outcome=\"sent\"}} {sent}\n");
            until("the copy is sent", || !is_mirror || mesh.metrics().contains(&counted)).await;
        }
        let mut requests = others.each_ref().map(Backend::requests);
        requests.sort_unstable();
        assert_eq!(requests, [0, 0, 20], "{case}");
        mesh.stop().await;
    }
}
