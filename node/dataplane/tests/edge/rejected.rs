//! What a tap shows of requests that are rejected before routing.

use bytes::Bytes;
use http::Method;
use meshgate_dataplane::proxy::watch::{TapFilter, TapSession};
use meshgate_proto::admin::TrafficFilter;

use crate::backend::Backend;
use crate::client::{Client, raw, until};
use crate::http::one;
use crate::mesh::Mesh;
use crate::resources::prefix;

pub fn tap(mesh: &Mesh, host: &str) -> TapSession {
    let filter = TapFilter::parse(&TrafficFilter { host: host.into(), ..TrafficFilter::default() }).unwrap();
    mesh.context.watch.tap(filter, 1_000).unwrap()
}

/// The status, method, host and path of the next event.
pub async fn next_event(tap: &mut TapSession) -> String {
    let mut event = None;
    until("the tap has an event", || {
        event = event.take().or_else(|| tap.take().0.into_iter().next());
        event.is_some()
    })
    .await;
    let event = event.unwrap();
    format!("{} {} {}{}", event.status, event.method, event.host, event.path)
}

#[tokio::test]
async fn a_rejected_request_keeps_its_method_host_and_path_and_no_secret() {
    let a = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    let mut of_host = tap(&mesh, "s");
    let cookie = format!("a={}", "b".repeat(66_000));
    let large = format!("POST /a?secret HTTP/1.1\r\nHost: S.:80\r\ncookie: {cookie}\r\n\r\n");
    for (request, expected) in [
        (large.as_str(), "431 POST s/a"),
        ("PUT /100%?secret HTTP/1.1\r\nhost: s\r\nconnection: close\r\n\r\n", "400 PUT s/100%"),
        ("PUT /a HTTP/1.1\r\nbad name: secret\r\nhost: s\r\n\r\n", "400 PUT s/a"),
        ("PUT /\x1b#secret HTTP/1.1\nhost: s\n\n", "400 PUT s/\\x1b"),
        ("PUT http://user:secret@s/a#secret HTTP/1.1\r\n\r\n", "400 PUT s/a"),
    ] {
        raw(address, request.as_bytes()).await;
        assert_eq!(next_event(&mut of_host).await, expected);
    }
    Client::h2(address).await.send(Method::PUT, "http://s/100%?secret", &[], Bytes::new()).await.unwrap();
    assert_eq!(next_event(&mut of_host).await, "400 PUT s/100%");
    let headers = [("cookie", cookie.as_str())];
    Client::h2(address).await.send(Method::POST, "http://s/a", &headers, Bytes::new()).await.unwrap();
    assert_eq!(next_event(&mut of_host).await, "431 POST s/a");

    let mut all = tap(&mesh, "");
    for (request, expected) in [
        ("PUT http://user:pa?ss@h/ HTTP/1.1\r\nbad name: x\r\n\r\n", "400 PUT "),
        ("PUT http://user:pa/ss@h HTTP/1.1\r\nbad name: x\r\n\r\n", "400 PUT "),
        ("AUTH secret\r\n\r\n", "400  "),
        ("PUT /a HTTP/1.1\n\nhost: body\n", "400 PUT /a"),
    ] {
        raw(address, request.as_bytes()).await;
        assert_eq!(next_event(&mut all).await, expected);
    }
    mesh.stop().await;
}
