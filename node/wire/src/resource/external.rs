//! Hosts outside the cluster to messages and back.

use std::sync::Arc;

use meshgate_core::snapshot::{AppProtocol, BackendTarget, ExternalAccess, ExternalTarget};
use meshgate_proto::snapshot as pb;

use super::value::{Decoded, all, backend_tls, backend_tls_to_proto, key, malformed, port};
use crate::commit::key_to_proto;

pub(super) fn encode(target: &ExternalTarget) -> pb::ExternalTarget {
    let app = match target.app {
        AppProtocol::Http1 => pb::AppProtocol::Http1,
        AppProtocol::H2c => pb::AppProtocol::H2c,
    };
    pb::ExternalTarget {
        host: target.host.clone(),
        port: target.port.into(),
        app: app.into(),
        tls: target.tls.as_ref().map(backend_tls_to_proto),
        proxy_protocol: target.proxy_protocol,
        enabled: target.access.enabled,
        allowed_ranges: target.access.allowed_ranges.iter().map(ToString::to_string).collect(),
        service: target.service.as_ref().map(key_to_proto),
    }
}

pub(super) fn decode(message: pb::ExternalTarget) -> Decoded<BackendTarget> {
    let app = match message.app() {
        pb::AppProtocol::Http1 => AppProtocol::Http1,
        pb::AppProtocol::H2c => AppProtocol::H2c,
    };
    let range = |text: String| text.parse().map_err(|_| malformed("a CIDR range is invalid"));
    Ok(BackendTarget::External(Arc::new(ExternalTarget {
        host: message.host,
        port: port(message.port)?,
        app,
        tls: message.tls.map(backend_tls).transpose()?,
        proxy_protocol: message.proxy_protocol,
        access: ExternalAccess { enabled: message.enabled, allowed_ranges: all(message.allowed_ranges, range)? },
        service: message.service.map(|service| key(Some(service))).transpose()?,
    })))
}
