//! One probe of a health check. It uses a new connection, with the protocol, TLS and PROXY settings of the port.

use std::io;
use std::net::SocketAddr;

use http::{Request, header};
use meshgate_core::snapshot::HealthCheck;
use meshgate_core::table::PortCheck;

use super::grpc;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::transport::inside::Inside;
use crate::proxy::transport::pool::{self, Target};
use crate::proxy::transport::proxy_protocol::ProxiedAddresses;
use crate::proxy::transport::socket::{is_overload, source_address};
use crate::proxy::upstream::destination::{ANONYMOUS, UNVERIFIED};

/// The result of a probe.
pub(super) enum Outcome {
    Passed,
    /// It failed, with the cause.
    Failed(String),
    /// This peer lacks a socket or the port's TLS material, which says nothing about the endpoint.
    NotMade,
}

impl Outcome {
    /// The `result` label.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Outcome::Passed => "passed",
            Outcome::Failed(_) => "failed",
            Outcome::NotMade => "not_made",
        }
    }
}

/// Probes an endpoint within the check's timeout.
pub(super) async fn run(context: &ProxyContext, of_port: &PortCheck, address: SocketAddr) -> Outcome {
    let Some(target) = target(context, of_port, address) else { return Outcome::NotMade };
    let check = &of_port.check;
    match tokio::time::timeout(check.timeout, send(context, check, &target)).await {
        Ok(Ok(())) => Outcome::Passed,
        Ok(Err(error)) if is_overload(&error) => Outcome::NotMade,
        Ok(Err(error)) => Outcome::Failed(error.to_string()),
        Err(_) => Outcome::Failed("timed out".to_owned()),
    }
}

fn target(context: &ProxyContext, of_port: &PortCheck, address: SocketAddr) -> Option<Target> {
    let PortCheck { service, port, check, .. } = of_port;
    let table = context.table.load();
    let of_policy = of_port.uses_unverified_tls.then(|| &*UNVERIFIED);
    let port = table.service(service, *port)?;
    let tls = match port.tls.as_ref().or(of_policy).filter(|_| check.path.is_some()) {
        // Routes of several Gateways share the probe, so it presents no Gateway's client certificate.
        Some(tls) => Some(context.upstream_tls.get(&table, tls, &ANONYMOUS)?),
        None => None,
    };
    let proxied = match port.proxy_protocol {
        true => Some(ProxiedAddresses { client: (source_address(address.ip()).ok()?, 0).into(), dialled: address }),
        false => None,
    };
    let inside = Inside::destination((&context.pods, &table, &context.node.0), None, address.ip());
    let app = port.spoken(of_port.is_grpc_route || check.grpc_service().is_some());
    Some(Target { address, app, tls, proxied, owner: None, max_head: context.max_header_bytes, inside })
}

async fn send(context: &ProxyContext, check: &HealthCheck, target: &Target) -> io::Result<()> {
    let Some(path) = &check.path else {
        // Without this, the pod would see a reset.
        return pool::connect(target, context.source).await.map(|mut stream| stream.ended());
    };
    let host = check.host.clone().unwrap_or_else(|| target.address.to_string());
    let request = Request::get(path).header(header::HOST, host).header(header::USER_AGENT, "meshgate-health-check");
    if let Some(service) = check.grpc_service() {
        return grpc::check(target, context.source, request, service).await;
    }
    let (head, ()) = request.body(()).map_err(io::Error::other)?.into_parts();
    let status = pool::send_once(target, context.source, &head).await?.as_u16();
    match check.statuses.iter().any(|range| range.contains(&status)) {
        true => Ok(()),
        false => Err(io::Error::other(format!("status {status}"))),
    }
}
