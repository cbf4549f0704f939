//! How RoutePolicies and listener filters combine, and helpers for the tests of each capability.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::{Filter, PolicySettings, RoutePolicy};

use crate::backend::Backend;
use crate::client::{Answer, Client};
use crate::http::one;
use crate::mesh::Mesh;
use crate::resources::prefix;

/// A policy that has only filters.
pub fn restricting(filters: Vec<Filter>) -> RoutePolicy {
    RoutePolicy { filters, ..RoutePolicy::default() }
}

/// A policy that has only settings.
pub fn with_settings(settings: PolicySettings) -> RoutePolicy {
    RoutePolicy { settings, ..RoutePolicy::default() }
}

/// A mesh whose route `shop` leads to the Service `a`, under the policy `policy`.
pub async fn with_policy(services: &[(&str, &Backend)], policy: RoutePolicy) -> (Mesh, SocketAddr) {
    let (mut mesh, address) = one(services, vec![prefix("/", "a")]).await;
    mesh.resources.route_policy("shop", "policy", policy);
    mesh.apply().await;
    (mesh, address)
}

/// A GET request for `shop.test`, on a connection of its own.
pub async fn send(address: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Answer {
    let url = format!("http://shop.test{path}");
    Client::h1(address).await.send(Method::GET, &url, headers, Bytes::new()).await.unwrap()
}
