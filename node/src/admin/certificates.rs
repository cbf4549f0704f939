//! The inventory of the certificates that this peer serves, presents or trusts, for metrics and `ListCertificates`.
//!
//! Each certificate is parsed once. The list of those in the configuration is rebuilt only after that has changed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Digest, Key, Kind};
use meshgate_core::table::CertificateUse;
use meshgate_identity::{CertificateSummary, NodeIdentity, Workloads};
use meshgate_proto::admin as pb;
use meshgate_replica::replicate::Applied;
use parking_lot::Mutex;

use super::{AdminContext, names};

/// A certificate's description, without `nodes`.
pub(super) type Certificate = Arc<pb::CertificateInfo>;

/// Lists this peer's certificates.
pub(super) struct CertificateInventory {
    identity: NodeIdentity,
    workloads: Workloads,
    /// The mesh's own certificates by their DER.
    mesh: Mutex<HashMap<Vec<u8>, Certificate>>,
    configured: Mutex<Configured>,
}

/// The certificates of one version of the configuration.
#[derive(Default)]
struct Configured {
    routes_root: Option<Digest>,
    sorted: Arc<[Certificate]>,
    /// Each with the resource that it was parsed from.
    parsed: BTreeMap<(CertificateUse, Key), (Arc<Resource>, Certificate)>,
}

impl CertificateInventory {
    pub(super) fn new(identity: NodeIdentity, workloads: Workloads) -> Self {
        CertificateInventory { identity, workloads, mesh: Mutex::default(), configured: Mutex::default() }
    }

    /// The mesh's CAs and the certificates that they issued. The one that expires first comes first.
    pub(super) fn of_mesh(&self, context: &AdminContext) -> Vec<Certificate> {
        let mut cache = self.mesh.lock();
        let mut before = std::mem::take(&mut *cache);
        let mut add = |kind: &str, der: &[u8], name: &dyn Fn() -> Option<String>| {
            let parse = || Some((der.to_vec(), describe(kind, name()?, CertificateSummary::of_chain(&[der])?)));
            cache.extend(before.remove_entry(der).or_else(parse));
        };
        add("node", &self.identity.certificate_der(), &|| Some(context.node.to_string()));
        for (fingerprint, root) in self.identity.trust().root_certificates() {
            add("mesh_ca", &root, &|| Some(fingerprint.clone()));
        }
        for workload in self.workloads.all() {
            let account = workload.account();
            if let Some(leaf) = workload.chain().first() {
                add("workload", leaf, &|| Some(format!("{}/{}", account.namespace(), account.name())));
            }
        }
        if let Some(applied) = context.current() {
            let signer = || Some(meshgate_wire::verify(&applied.head, context.verifier.as_ref()).ok()?.node);
            add("leader", applied.head.leader_certificate(), &signer);
        }
        sorted(cache.values().cloned().collect())
    }

    /// The certificates and trust bundles that a gateway uses with this configuration. The one that expires first comes
    /// first.
    pub(super) fn of_configuration(&self, applied: &Applied) -> Arc<[Certificate]> {
        let mut cache = self.configured.lock();
        let routes_root = Some(applied.head.roots().0);
        if cache.routes_root != routes_root {
            let mut before = std::mem::take(&mut cache.parsed);
            for ((purpose, key), resource) in applied.table.certificates_in_use() {
                let id = (purpose, key.clone());
                let known = before.remove(&id).filter(|(parsed, _)| Arc::ptr_eq(parsed, resource));
                let entry = known.or_else(|| Some((Arc::clone(resource), parse(purpose, key, resource)?)));
                cache.parsed.extend(entry.map(|entry| (id, entry)));
            }
            cache.sorted = sorted(cache.parsed.values().map(|(_, parsed)| Arc::clone(parsed)).collect()).into();
            cache.routes_root = routes_root;
        }
        Arc::clone(&cache.sorted)
    }
}

fn parse(purpose: CertificateUse, key: &Key, resource: &Resource) -> Option<Certificate> {
    let summary = match resource {
        Resource::Certificate(certificate) => CertificateSummary::of_chain(&certificate.chain),
        Resource::TrustBundle(bundle) => CertificateSummary::of_bundle(&bundle.certificates),
        _ => None,
    };
    let kind = match purpose {
        CertificateUse::Listener => "listener",
        CertificateUse::ClientCa => "client_ca",
        CertificateUse::BackendCa => "backend_ca",
        CertificateUse::BackendClient => "backend_client",
    };
    // A bundle comes from a ConfigMap or a Secret, and the two may have the same name.
    let name = if key.kind == Kind::TrustBundle { names::with_kind(key) } else { names::namespaced(key) };
    Some(describe(kind, name, summary?))
}

fn describe(kind: &str, name: String, summary: CertificateSummary) -> Certificate {
    let CertificateSummary { subject, names, issuer, serial, not_before, not_after } = summary;
    let (kind, nodes) = (kind.to_owned(), Vec::new());
    Arc::new(pb::CertificateInfo { kind, name, subject, names, issuer, serial, not_before, not_after, nodes })
}

/// Sorts by expiry, and then by kind and name.
pub(super) fn sorted(mut all: Vec<Certificate>) -> Vec<Certificate> {
    all.sort_unstable_by(|a, b| (a.not_after, &a.kind, &a.name).cmp(&(b.not_after, &b.kind, &b.name)));
    all
}
