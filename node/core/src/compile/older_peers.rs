//! TLS of Ingresses for peers that know no [`TlsHost`]s: each host is a listener of the class's Gateway, and a route is
//! attached to all that it has a name in common with. A leader publishes this while such a peer is in the mesh, so that
//! neither an upgrade nor the way back costs a request. Meanwhile a change of a TLS host compiles everything.

use std::collections::BTreeMap;

use super::ingress_tls::TlsHosts;
use crate::snapshot::{Attachment, Gateway, HostPattern, Key, Listener, Route, TlsHost};

/// What the names of these listeners begin with, but for that of every host.
const PREFIX: &str = "https-";

/// Bytes that they may take of the 1.5 MiB of one resource.
const ROOM: usize = 1532 * 1024;

fn name(host: &HostPattern) -> String {
    match host {
        HostPattern::Any => TlsHost::LISTENER.to_owned(),
        host => format!("{PREFIX}{host}"),
    }
}

/// Have the hosts room in a Gateway? If not, no older peer can serve the class, and the others must go on doing so.
pub(crate) fn fit(tls: &TlsHosts) -> bool {
    // Names, and at most so many bytes of tags, lengths and numbers.
    let of_host = |(host, certificates): (&HostPattern, &[Key])| {
        let of_certificates = certificates.iter().map(|key| key.namespace.len() + key.name.len() + 10);
        2 * host.to_string().len() + 23 + of_certificates.sum::<usize>()
    };
    tls.meeting(&HostPattern::Any).into_iter().map(of_host).sum::<usize>() <= ROOM
}

/// Was the route of an Ingress made for such peers?
pub fn is_for_older_peers(route: &Route) -> bool {
    route.attachments.iter().any(|attachment| attachment.listener.starts_with(PREFIX))
}

/// Gives a class's Gateway a listener for each host.
pub(crate) fn spell_out_gateway(gateway: &mut Gateway, tls: &TlsHosts) {
    if !std::mem::take(&mut gateway.tls_hosts) {
        return;
    }
    gateway.listeners.retain(|listener| listener.name != TlsHost::LISTENER);
    for (host, certificates) in tls.meeting(&HostPattern::Any) {
        let (name, hostname, certificates) = (name(host), host.clone(), certificates.to_vec());
        gateway.listeners.push(Listener { name, hostname, certificates, ..TlsHost::listener() });
    }
}

/// Attaches a route to those listeners.
pub(crate) fn spell_out_attachments(attachments: &mut Vec<Attachment>, tls: &TlsHosts) {
    let Some(shared) = attachments.extract_if(.., |one| one.listener == TlsHost::LISTENER).next() else { return };
    let mut by_listener = BTreeMap::<_, Vec<_>>::new();
    for host in &shared.hosts {
        tls.meeting(&host.served).into_keys().for_each(|met| by_listener.entry(met).or_default().push(host.clone()));
    }
    for (host, hosts) in by_listener {
        attachments.push(Attachment { gateway: shared.gateway.clone(), listener: name(host), hosts });
    }
}
