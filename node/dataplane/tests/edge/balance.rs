//! Load balancing: ejection, limits, affinity and topology.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response};
use meshgate_core::snapshot::{AppProtocol, Resource, Service, SessionAffinity, TrafficDistribution};

use crate::backend::{Backend, Speaks};
use crate::client::{Client, get, until};
use crate::flaky_backend::{Act, Shaky, refusing};
use crate::http::{one, one_with};
use crate::mesh::{Mesh, Options};
use crate::resources::{prefix, service_key};
use crate::serving::{Serving, serving};

/// Changes what is declared of Service `a`.
fn declare(mesh: &mut Mesh, change: impl FnOnce(&mut Service)) {
    let Some(Resource::Service(service)) = mesh.resources.all.get(&service_key("a")).map(|found| (**found).clone())
    else {
        panic!("no Service");
    };
    let mut service = service;
    change(&mut service);
    mesh.resources.all.insert(service_key("a"), Arc::new(Resource::Service(service)));
}

async fn of_three() -> (Mesh, SocketAddr, [Backend; 3]) {
    let backends = [Backend::start("a").await, Backend::start("b").await, Backend::start("c").await];
    let (mut mesh, address) = one(&[("a", &backends[0])], vec![prefix("/", "a")]).await;
    let endpoints: Vec<_> = backends.iter().map(|backend| (backend.address, None)).collect();
    mesh.resources.service("a", AppProtocol::Http1, &endpoints);
    mesh.apply().await;
    (mesh, address, backends)
}

#[tokio::test]
async fn an_endpoint_that_fails_again_and_again_is_left_out_across_tables() {
    let (mut mesh, address, [a, b, _]) = of_three().await;
    let shaky = Shaky::start(&[Act::Status(503)]).await;
    let endpoints = [(shaky.address, None), (a.address, None), (b.address, None)];
    mesh.resources.endpoints("a", &endpoints);
    mesh.apply().await;
    let mut client = Client::h1(address).await;
    let mut seen = 0;
    for _ in 0..200 {
        seen += usize::from(client.get("http://s/slow?50").await.status == 503);
        if seen == 5 {
            break;
        }
    }
    assert_eq!((seen, shaky.requests()), (5, 5), "five in a row eject");
    mesh.apply().await;
    for _ in 0..100 {
        assert_eq!(client.get("http://s/x").await.status, 200);
    }
    assert_eq!(shaky.requests(), 5);
    let metrics = mesh.metrics();
    assert!(metrics.contains("meshgate_endpoint_ejections_total{backend=\"default/a:80\"} 1"), "{metrics}");
    mesh.stop().await;
}

#[tokio::test]
async fn the_last_endpoint_is_not_left_out() {
    let (mut mesh, address, _) = of_three().await;
    let shaky = Shaky::start(&[Act::Status(503)]).await;
    mesh.resources.endpoints("a", &[(shaky.address, None)]);
    mesh.apply().await;
    for _ in 0..12 {
        assert_eq!(get(address, "http://s/x").await.status, 503);
    }
    assert_eq!(shaky.requests(), 12);
    shaky.act(&[Act::Status(200)]);
    assert_eq!(get(address, "http://s/x").await.status, 200);
    mesh.stop().await;
}

#[tokio::test]
async fn above_the_limit_others_are_picked_and_then_none() {
    let (a, b) = (Backend::start("a").await, Backend::start("b").await);
    let options = Options { max_requests_per_endpoint: 2, ..Options::default() };
    let (mut mesh, address) = one_with(options, &[("a", &a)], vec![prefix("/", "a")]).await;
    mesh.resources.endpoints("a", &[(a.address, None), (b.address, None)]);
    mesh.apply().await;
    let mut hanging = tokio::task::JoinSet::new();
    for asked in 1..=4 {
        let mut client = Client::h1(address).await;
        hanging.spawn(async move { client.send(Method::GET, "http://s/hang", &[], Bytes::new()).await.is_ok() });
        until("it is asked", || a.requests() + b.requests() == asked).await;
    }
    assert_eq!((a.requests(), b.requests()), (2, 2));
    let answer = get(address, "http://s/x").await;
    assert_eq!((answer.status.as_u16(), answer.header("retry-after")), (503, "1"));
    assert!(answer.text().starts_with("overloaded"), "{}", answer.text());
    until("it is counted", || mesh.metrics().contains("reason=\"overloaded\"")).await;
    hanging.shutdown().await;
    until("they are given up", || mesh.context.metrics.totals().requests == 5).await;
    assert_eq!(get(address, "http://s/x").await.status, 200);
    mesh.stop().await;
}

#[tokio::test]
async fn a_client_stays_with_its_endpoint_until_that_goes() {
    let (mut mesh, address, backends) = of_three().await;
    declare(&mut mesh, |service| {
        service.affinity = SessionAffinity::ClientIp { timeout: Duration::from_secs(10_800) };
    });
    mesh.apply().await;
    let mut asked = BTreeSet::new();
    for _ in 0..20 {
        asked.insert(get(address, "http://s/x").await.header("x-backend").to_owned());
    }
    assert_eq!(asked.len(), 1, "{asked:?}");
    let left: Vec<_> = backends
        .iter()
        .zip(["a", "b", "c"])
        .filter(|(_, name)| !asked.contains(*name))
        .map(|(backend, _)| (backend.address, None))
        .collect();
    mesh.resources.endpoints("a", &left);
    mesh.apply().await;
    let mut others = BTreeSet::new();
    for _ in 0..20 {
        others.insert(get(address, "http://s/x").await.header("x-backend").to_owned());
    }
    assert!(others.len() == 1 && others.is_disjoint(&asked), "{others:?}");
    mesh.stop().await;
}

#[tokio::test]
async fn the_own_node_is_preferred_and_others_stand_in() {
    let (mut mesh, address, [a, b, _]) = of_three().await;
    declare(&mut mesh, |service| service.distribution = TrafficDistribution::PreferSameNode);
    mesh.resources.endpoints("a", &[(a.address, Some("n1")), (b.address, Some("n9"))]);
    mesh.apply().await;
    let mut client = Client::h1(address).await;
    for _ in 0..20 {
        assert_eq!(client.get("http://s/x").await.header("x-backend"), "a");
    }
    let refusing = refusing();
    mesh.resources.endpoints("a", &[(refusing, Some("n1")), (b.address, Some("n9"))]);
    mesh.apply().await;
    for _ in 0..10 {
        assert_eq!(client.get("http://s/x").await.header("x-backend"), "b");
    }
    mesh.stop().await;
}

/// A gRPC pod that ends each call with a status and, if the status is 0, a body. Both depend on the request's body.
pub async fn grpc_pod(reply: impl Fn(&[u8]) -> (u16, &'static [u8]) + Copy + Send + Sync + 'static) -> Serving {
    serving(move |stream| async move {
        let mut connection = h2::server::handshake(stream).await.ok()?;
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            tokio::spawn(async move {
                let sent = request.into_body().data().await.and_then(Result::ok).unwrap_or_default();
                let (code, body) = reply(&sent);
                let mut status = HeaderMap::new();
                status.insert("grpc-status", HeaderValue::from(code));
                let mut head = Response::new(());
                if code != 0 {
                    *head.headers_mut() = status;
                    return respond.send_response(head, true).map(drop);
                }
                let mut stream = respond.send_response(head, false)?;
                stream.send_data(Bytes::from_static(body), false)?;
                stream.send_trailers(status)
            });
        }
        Some(())
    })
    .await
}

/// Sends 200 requests to a healthy and a failing pod. Returns the number of errors, and whether a pod was ejected.
async fn errors_beside(good: &Backend, bad: SocketAddr, app: AppProtocol) -> (usize, bool) {
    let (mut mesh, address) = one(&[], vec![prefix("/", "a")]).await;
    mesh.resources.service("a", app, &[(good.address, None), (bad, None)]);
    mesh.apply().await;
    let mut client = Client::h2(address).await;
    let mut errors = 0;
    for _ in 0..200 {
        errors += usize::from(client.get("http://s/slow?5").await.header("x-backend").is_empty());
    }
    let was_ejected = mesh.metrics().contains("meshgate_endpoint_ejections_total{");
    mesh.stop().await;
    (errors, was_ejected)
}

#[tokio::test]
async fn fast_application_errors_neither_attract_requests_nor_eject() {
    let good = Backend::start("good").await;
    for status in [404, 429, 500] {
        let bad = Shaky::start(&[Act::Status(status)]).await;
        let (errors, was_ejected) = errors_beside(&good, bad.address, AppProtocol::Http1).await;
        assert!((6..70).contains(&errors) && !was_ejected, "{errors} times {status}");
    }
}

#[tokio::test]
async fn grpc_errors_attract_no_calls_and_only_unavailable_ejects() {
    let good = Backend::speaking("good", Speaks::H2c).await;
    for code in [8, 14] {
        let bad = grpc_pod(move |_| (code, b"")).await;
        let (errors, was_ejected) = errors_beside(&good, bad.address, AppProtocol::H2c).await;
        assert!((5..70).contains(&errors), "{errors} times {code}");
        assert_eq!(was_ejected, code == 14);
    }
}

#[tokio::test]
async fn a_pod_that_hangs_until_clients_give_up_gets_fewer_requests() {
    let good = Backend::start("good").await;
    let bad = Shaky::start(&[Act::Hang]).await;
    let (mut mesh, address) = one(&[("a", &good)], vec![prefix("/", "a")]).await;
    mesh.resources.endpoints("a", &[(good.address, None), (bad.address, None)]);
    mesh.apply().await;
    let mut client = Client::h2(address).await;
    for sent in 1..=200 {
        let before = bad.requests();
        tokio::select! {
            _ = client.get("http://s/x") => {}
            () = until("the request hangs", || bad.requests() > before) => {}
        }
        until("the request has ended", || mesh.context.metrics.totals().requests == sent).await;
    }
    assert!((6..70).contains(&bad.requests()), "{}", bad.requests());
    mesh.stop().await;
}
