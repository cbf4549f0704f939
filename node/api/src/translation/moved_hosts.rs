//! `spec.ingress.movedHosts` of a GatewayParameters.

use meshgate_core::snapshot::MovedHosts;

use super::check::Checker;
use super::{pattern, strict};
use crate::types::Deferred;
use crate::types::parameters::{self as types, MAX_MOVED_HOSTS};

const AT: &str = "spec.ingress.movedHosts";

/// `None` if no host is moved.
pub(super) fn read(field: &Deferred<types::MovedHosts>, check: &mut Checker) -> Option<MovedHosts> {
    let message = "must have gateway, which is a name, and hosts, which is a list of names";
    let types::MovedHosts { gateway, hosts } = strict::decode_nullable(AT, field, message, check)?;
    let hosts = hosts.unwrap_or_default();
    check.text(&format!("{AT}.gateway"), &gateway, &pattern::SUBDOMAIN);
    check.count(&format!("{AT}.hosts"), hosts.len(), 0, MAX_MOVED_HOSTS);
    for (index, host) in hosts.iter().enumerate().take(MAX_MOVED_HOSTS).filter(|(_, host)| *host != "*") {
        check.text(&format!("{AT}.hosts[{index}]"), host, &pattern::HOSTNAME);
    }
    let mut moved = MovedHosts::default();
    moved.namespace = check.object.as_ref().map(|object| object.namespace.to_string()).unwrap_or_default();
    moved.gateway = gateway;
    moved.hosts = hosts.into_iter().collect();
    Some(moved).filter(|moved| !moved.hosts.is_empty())
}
