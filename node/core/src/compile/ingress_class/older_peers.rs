//! Ingress TLS for peers that do not understand [`TlsHost`] resources.
//!
//! Each TLS host becomes a listener of the class's Gateway, and a route attaches to every listener that it overlaps.
//! The leader publishes this form while such a peer is in the mesh, so that neither an upgrade nor a rollback drops
//! requests. During that time, any change to a TLS host recompiles all Ingresses of its class.

use std::collections::BTreeMap;

use super::tls_hosts::TlsHosts;
use crate::resource::{Gateway, Route};
use crate::snapshot::{Attachment, HostPattern, Key, Listener, TlsHost};

/// The name prefix of the per-host listeners. The catch-all listener does not have it.
const PREFIX: &str = "https-";

/// The bytes that these listeners may use of a resource's 1.5 MiB limit.
const MAX_LISTENER_BYTES: usize = 1532 * 1024;

fn name(host: &HostPattern) -> String {
    match host {
        HostPattern::Any => TlsHost::LISTENER.to_owned(),
        host => format!("{PREFIX}{host}"),
    }
}

/// Returns whether the listeners fit in one Gateway resource. If not, older peers cannot serve the class, and it keeps
/// its TLS host resources so that the other peers can.
pub(crate) fn fit(tls: &TlsHosts) -> bool {
    // The names, plus an upper bound for tags, lengths and numbers.
    let of_host = |(host, certificates): (&HostPattern, &[Key])| {
        let of_certificates = certificates.iter().map(|key| key.namespace.len() + key.name.len() + 10);
        2 * host.to_string().len() + 23 + of_certificates.sum::<usize>()
    };
    tls.overlapping(&HostPattern::Any).into_iter().map(of_host).sum::<usize>() <= MAX_LISTENER_BYTES
}

/// Gives a class's Gateway a listener for each host.
pub(crate) fn expand_listeners(gateway: &mut Gateway, tls: &TlsHosts) {
    if !std::mem::take(&mut gateway.tls_hosts) {
        return;
    }
    gateway.listeners.retain(|listener| listener.name != TlsHost::LISTENER);
    for (host, certificates) in tls.overlapping(&HostPattern::Any) {
        let (name, hostname, certificates) = (name(host), host.clone(), certificates.to_vec());
        gateway.listeners.push(Listener { name, hostname, certificates, ..TlsHost::listener() });
    }
}

/// Attaches a route to the per-host listeners in place of the shared one.
pub(crate) fn expand_attachments(attachments: &mut Vec<Attachment>, tls: &TlsHosts) {
    let Some(shared) = attachments.extract_if(.., |one| one.listener == TlsHost::LISTENER).next() else { return };
    let mut by_listener = BTreeMap::<_, Vec<_>>::new();
    for host in &shared.hosts {
        tls.overlapping(&host.served)
            .into_keys()
            .for_each(|met| by_listener.entry(met).or_default().push(host.clone()));
    }
    for (host, hosts) in by_listener {
        attachments.push(Attachment { gateway: shared.gateway.clone(), listener: name(host), hosts });
    }
}

impl Route {
    /// Returns whether an Ingress's route was compiled for peers that do not understand [`TlsHost`] resources.
    pub fn is_for_older_peers(&self) -> bool {
        self.attachments.iter().any(|attachment| attachment.listener.starts_with(PREFIX))
    }
}
