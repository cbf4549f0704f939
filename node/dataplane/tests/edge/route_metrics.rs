//! Responses, errors, bytes and time to first byte of each route.

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::HostPattern;

use crate::backend::Backend;
use crate::client::{Client, get, raw, until};
use crate::http::one;
use crate::mesh::Mesh;
use crate::resources::{gateway_key, prefix, route_key};
use crate::scripted::scripted;

/// The value of `meshgate_http_{name}` for a route, with `more` labels.
fn value(mesh: &Mesh, name: &str, route: &str, more: &str) -> Option<u64> {
    let gateway = gateway_key();
    let gateway = format!("{}/{}", gateway.namespace, gateway.name);
    let series = format!(r#"meshgate_http_{name}{{gateway="{gateway}",route="{route}"{more}}} "#);
    mesh.metrics().lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

fn responses(mesh: &Mesh, route: &str, code: u16) -> Option<u64> {
    value(mesh, "responses_total", route, &format!(r#",code="{code}""#))
}

#[tokio::test]
async fn errors_start_at_zero_survive_an_edit_and_go_with_their_route() {
    let a = Backend::start("a").await;
    let (mut mesh, address) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    let errors = |mesh: &Mesh| value(mesh, "errors_total", "default/shop", "");
    assert_eq!((errors(&mesh), responses(&mesh, "default/shop", 500)), (Some(0), None));

    for status in [500, 418, 200] {
        assert_eq!(get(address, &format!("http://s/status?{status}")).await.status, status);
    }
    let counted = [Some(1), Some(1), Some(1), Some(0), None];
    until("all count", || [500, 418, 200, 502, 404].map(|code| responses(&mesh, "default/shop", code)) == counted)
        .await;
    assert_eq!(errors(&mesh), Some(1));

    mesh.resources.route("shop", &[("http", HostPattern::Any)], vec![prefix("/new", "a"), prefix("/", "a")]);
    mesh.apply().await;
    assert_eq!(errors(&mesh), Some(1));
    get(address, "http://s/status?500").await;
    until("the count goes on", || errors(&mesh) == Some(2)).await;

    mesh.change(route_key("shop"), None);
    assert_eq!((errors(&mesh), responses(&mesh, "default/shop", 500)), (None, None));
    assert_eq!(get(address, "http://s/").await.status, 404);
    until("a request without a route counts", || responses(&mesh, "", 404) == Some(1)).await;
    mesh.stop().await;
}

#[tokio::test]
async fn bytes_and_time_to_first_byte_are_counted() {
    let a = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    let mut client = Client::h1(address).await;
    client.send(Method::POST, "http://s/echo", &[], Bytes::from(vec![b'x'; 10_000])).await.unwrap();
    let received = 10_000 + client.get("http://s/x").await.body.len() as u64;
    let names = ["request_bytes_total", "response_bytes_total", "first_byte_seconds_count"];
    let counted = [Some(10_000), Some(received), Some(2)];
    until("both count", || names.map(|name| value(&mesh, name, "default/shop", "")) == counted).await;
    drop(client);
    mesh.stop().await;
}

#[tokio::test]
async fn an_aborted_response_is_an_error_whatever_its_status() {
    let (pod, _) = scripted(|_, _, _| "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n".into()).await;
    let a = Backend::start("a").await;
    let (mut mesh, address) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    mesh.resources.endpoints("a", &[(pod.address, None)]);
    mesh.apply().await;
    raw(address, b"GET / HTTP/1.1\r\nHost: s\r\n\r\n").await;
    until("it counts", || value(&mesh, "errors_total", "default/shop", "") == Some(1)).await;
    assert_eq!(responses(&mesh, "default/shop", 200), Some(1));
    mesh.stop().await;
}
