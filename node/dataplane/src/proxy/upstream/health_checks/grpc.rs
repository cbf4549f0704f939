//! A probe with gRPC's health checking protocol, `grpc.health.v1`.

use std::io;
use std::net::IpAddr;

use http::{Method, StatusCode, header, request};
use http_body_util::{BodyExt, Full, Limited};
use meshgate_core::snapshot::HealthCheck;
use prost::Message;

use crate::proxy::exchange::grpc::messages;
use crate::proxy::transport::pool::{RequestBody, Target};

/// The longest response body that is read, in bytes.
const MAX_RESPONSE: usize = 1024;

/// The only healthy value of [`HealthCheckResponse::status`].
const SERVING: i32 = 1;

#[derive(Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Succeeds if the pod reports `service` as serving. `request` has the headers that all probes send.
pub(super) async fn check(
    target: &Target,
    source: Option<IpAddr>,
    request: request::Builder,
    service: &str,
) -> io::Result<()> {
    let request = request.method(Method::POST).uri(HealthCheck::GRPC_PATH);
    let request = request.header(header::CONTENT_TYPE, "application/grpc").header(header::TE, "trailers");
    let (head, ()) = request.body(()).map_err(io::Error::other)?.into_parts();
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let body = messages::frame(&message).ok_or(io::ErrorKind::InvalidInput)?;
    let body = Full::new(body).map_err(meshgate_http::BodyError::from).boxed_unsync();
    let (head, body) = target.send_once_http2(source, &head, RequestBody::Other(body)).await?.into_parts();
    if head.status != StatusCode::OK {
        return Err(io::Error::other(format!("status {}", head.status.as_u16())));
    }
    let body = Limited::new(body, MAX_RESPONSE).collect().await.map_err(io::Error::other)?;
    let code = body.trailers().unwrap_or(&head.headers).get("grpc-status");
    match code.and_then(|code| code.to_str().ok()?.parse::<u8>().ok()) {
        Some(0) => {}
        Some(code) => return Err(io::Error::other(format!("gRPC status {code}"))),
        None => return Err(io::Error::other("no gRPC status")),
    }
    match decode(&body.to_bytes()) {
        Some(SERVING) => Ok(()),
        Some(status) => Err(io::Error::other(format!("not serving (health status {status})"))),
        None => Err(io::Error::other("malformed gRPC health response")),
    }
}

/// The health status in a body of exactly one uncompressed message.
fn decode(body: &[u8]) -> Option<i32> {
    Some(HealthCheckResponse::decode(messages::message(body)?).ok()?.status)
}
