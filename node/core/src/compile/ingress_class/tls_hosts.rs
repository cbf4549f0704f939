//! The TLS hosts of an IngressClass, which select a certificate by SNI. An entry of `spec.tls` without hosts applies to
//! every name.
//!
//! The oldest Ingress that names a host chooses its certificate. Other Ingresses in its namespace may add theirs.
//! The class's default certificate, if it has one, is the only one for all other names.

use std::collections::{BTreeMap, BTreeSet};

use super::members::{IngressEntry, key};
use super::paths::host;
use crate::collections::{HashMap, HashSet};
use crate::compile::codes;
use crate::compile::matching::candidate::RouteCandidate;
use crate::compile::objects::certificates::{certificate_key, no_certificate};
use crate::compile::objects::store::Objects;
use crate::intent::IngressTls;
use crate::object::{Finding, Ingress, Meta};
use crate::resource::Resource;
use crate::snapshot::{HostPattern, Key, TlsHost};

/// An Ingress's request to serve a certificate for a host.
#[derive(Debug, PartialEq)]
pub(crate) struct TlsClaim {
    host: HostPattern,
    rank: ClaimRank,
    certificate: Key,
}

/// The order of claims to a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ClaimRank {
    /// An alias or an unlisted host counts only if no Ingress names the host directly.
    is_alias: bool,
    by: RouteCandidate,
    /// The index in `spec.tls`, and the index in that entry's `hosts`.
    at: (usize, Option<usize>),
}

impl ClaimRank {
    fn field(&self) -> String {
        match self.at {
            (entry, Some(host)) if !self.is_alias => format!("spec.tls[{entry}].hosts[{host}]"),
            (entry, _) => format!("spec.tls[{entry}]"),
        }
    }
}

/// Returns the claims of those TLS entries of an Ingress that have a certificate.
pub(crate) fn claims(objects: &Objects, (meta, ingress): IngressEntry<'_>) -> Vec<TlsClaim> {
    let (mut claims, mut unlisted) = (Vec::new(), unlisted_hosts(ingress));
    for (entry, tls) in ingress.tls.iter().enumerate() {
        let Ok(certificate) = certificate(objects, meta, tls, entry) else { continue };
        let mut claim = |host, is_alias, index| {
            let rank = ClaimRank { is_alias, by: RouteCandidate::new(&key(meta), meta.created), at: (entry, index) };
            claims.push(TlsClaim { host, rank, certificate: certificate.clone() });
        };
        if tls.hosts.is_empty() {
            claim(HostPattern::Any, false, None);
        }
        for (names, is_alias) in [(&tls.hosts, false), (&tls.aliases, true)] {
            names
                .iter()
                .enumerate()
                .for_each(|(index, name)| claim(HostPattern::of_ingress(name), is_alias, Some(index)));
        }
        // As in ingress-nginx, the first certificate that covers an unlisted host serves it.
        let Some((_, secret)) = objects.certificate(&certificate.namespace, &certificate.name) else { continue };
        for covered in unlisted.extract_if(.., |host| secret.dns_names.iter().any(|name| is_valid_for(name, host))) {
            claim(covered, true, None);
        }
    }
    claims
}

/// Returns the hosts in an Ingress's rules that none of its TLS entries names. Empty if it has no TLS entry.
fn unlisted_hosts(ingress: &Ingress) -> Vec<HostPattern> {
    if ingress.tls.is_empty() {
        return Vec::new();
    }
    let names = ingress.tls.iter().flat_map(|tls| tls.hosts.iter().chain(&tls.aliases));
    let listed: BTreeSet<HostPattern> = names.map(|name| HostPattern::of_ingress(name)).collect();
    let is_listed =
        |host: &HostPattern| listed.contains(host) || wildcard_of(host).is_some_and(|it| listed.contains(&it));
    rule_hosts(ingress).into_iter().filter(|host| *host != HostPattern::Any && !is_listed(host)).collect()
}

/// Returns whether a DNS name in a certificate covers a host.
fn is_valid_for(name: &str, host: &HostPattern) -> bool {
    let name = HostPattern::of_ingress(&name.to_ascii_lowercase());
    name != HostPattern::Any && name.covers(host)
}

fn rule_hosts(ingress: &Ingress) -> BTreeSet<HostPattern> {
    let pathless = ingress.options.pathless_hosts.iter().map(|(_, name)| HostPattern::of_ingress(name));
    ingress.paths.iter().map(host).chain(pathless).collect()
}

/// Returns the hosts that a TLS entry is meant for: those that it lists, or else those in the Ingress's rules.
pub(crate) fn meant_hosts(ingress: &Ingress, tls: &IngressTls) -> BTreeSet<HostPattern> {
    match tls.hosts.is_empty() {
        true => rule_hosts(ingress),
        false => tls.hosts.iter().map(|name| HostPattern::of_ingress(name)).collect(),
    }
}

fn certificate(objects: &Objects, meta: &Meta, tls: &IngressTls, entry: usize) -> Result<Key, Box<Finding>> {
    let field = || format!("spec.tls[{entry}].secretName");
    let Some(name) = &tls.secret else {
        let message = "no Secret is named, and the class has no default certificate, so not all hosts of this entry \
                       have one; name a Secret, or set spec.ingress.defaultCertificate in the class's GatewayParameters";
        return Err(Box::new(codes::TLS_WITHOUT_SECRET.at(&meta.object, field(), message)));
    };
    let namespace = &meta.object.namespace;
    match objects.certificate(namespace, name) {
        Some((secret, _)) => Ok(certificate_key(secret)),
        None => Err(Box::new(codes::CERTIFICATE_NOT_FOUND.at(&meta.object, field(), no_certificate(namespace, name)))),
    }
}

/// The claims of a class's Ingresses, and the resulting TLS hosts.
#[derive(Debug, Default)]
pub(crate) struct TlsHosts {
    /// The class's default certificate.
    default: Option<Key>,
    by_ingress: HashMap<Key, Vec<TlsClaim>>,
    /// The same claims by host and certificate, because thousands of Ingresses may name one wildcard.
    by_host: HashMap<HostPattern, BTreeMap<Key, BTreeSet<ClaimRank>>>,
    /// Hosts whose claims changed since the last [`TlsHosts::resolve`].
    pending: BTreeSet<HostPattern>,
    resolved: HashMap<HostPattern, ResolvedHost>,
    /// The exact hosts of `resolved`, by the wildcard that would cover them.
    below: HashMap<HostPattern, HashSet<HostPattern>>,
}

/// The winning claims for a host.
#[derive(Debug, PartialEq)]
struct ResolvedHost {
    certificates: Vec<Key>,
    /// The first claim for each of its certificates.
    firsts: Vec<ClaimRank>,
}

/// The effects of changed claims.
#[derive(Debug, Default)]
pub(crate) struct TlsHostChanges {
    /// Hosts that were added, removed or moved to another namespace.
    pub(crate) hosts: Vec<HostPattern>,
    /// Ingresses whose findings may have changed.
    pub(crate) claimants: BTreeSet<Key>,
    /// Resource changes, in order: for each host, the removal of the old resource and then the new one.
    pub(crate) resources: Vec<(Key, Option<Resource>)>,
}

impl TlsHosts {
    /// Creates the state of a class without Ingresses. The default certificate takes effect at the first
    /// [`TlsHosts::resolve`].
    pub(crate) fn new(default: Option<Key>) -> Self {
        TlsHosts { pending: default.iter().map(|_| HostPattern::Any).collect(), default, ..TlsHosts::default() }
    }

    /// Returns whether the class has a default certificate.
    pub(crate) fn has_default(&self) -> bool {
        self.default.is_some()
    }

    /// Replaces an Ingress's claims. They take effect at the next [`TlsHosts::resolve`].
    pub(crate) fn set(&mut self, ingress: &Key, claims: Vec<TlsClaim>) {
        if self.of(ingress) == claims {
            return;
        }
        for TlsClaim { host, rank, certificate } in self.by_ingress.remove(ingress).unwrap_or_default() {
            if let Some(ranks) = self.by_host.get_mut(&host).and_then(|all| all.get_mut(&certificate)) {
                ranks.remove(&rank);
            }
            self.pending.insert(host);
        }
        for TlsClaim { host, rank, certificate } in &claims {
            self.by_host.entry(host.clone()).or_default().entry(certificate.clone()).or_default().insert(rank.clone());
            self.pending.insert(host.clone());
        }
        if !claims.is_empty() {
            self.by_ingress.insert(ingress.clone(), claims);
        }
    }

    /// Resolves the hosts whose claims changed. `gateway` is the key of the class's implicit Gateway.
    pub(crate) fn resolve(&mut self, gateway: &Key) -> TlsHostChanges {
        let mut outcome = TlsHostChanges::default();
        for host in std::mem::take(&mut self.pending) {
            let mut claims = self.by_host.remove(&host).unwrap_or_default();
            claims.retain(|_, ranks| !ranks.is_empty());
            let now = match self.default.clone().filter(|_| host == HostPattern::Any) {
                Some(default) => Some(ResolvedHost { certificates: vec![default], firsts: Vec::new() }),
                None => ResolvedHost::of(&host, &claims),
            };
            let before = self.resolved.remove(&host);
            let both = [before.as_ref(), now.as_ref()];
            let namespaces = both.map(|one| Some(one?.firsts.first()?.by.key().namespace));
            let shown = both.map(|one| one.map_or(&[][..], |one| &one.certificates));
            if before != now {
                // For a certificate that is served before and after, only its first claimant can have a finding.
                let shown = shown.map(BTreeSet::from_iter);
                let told = claims.iter().filter(|(key, _)| !shown.iter().all(|shown| shown.contains(key)));
                let firsts = both.into_iter().flatten().flat_map(|one| &one.firsts);
                let ranks = told.flat_map(|(_, ranks)| ranks).chain(firsts).chain(self.owners_under(&host));
                outcome.claimants.extend(ranks.map(|rank| rank.by.key()));
            }
            if namespaces[0] != namespaces[1] {
                outcome.hosts.push(host.clone());
            }
            if shown[0] != shown[1] {
                outcome.resources.extend(before.iter().map(|before| (before.key(gateway, &host), None)));
                outcome.resources.extend(now.iter().map(|now| (now.key(gateway, &host), Some(now.resource()))));
            }
            self.note_below(&host, now.is_some());
            if let Some(now) = now {
                self.by_host.insert(host.clone(), claims);
                self.resolved.insert(host, now);
            }
        }
        outcome
    }

    fn note_below(&mut self, host: &HostPattern, is_there: bool) {
        let Some(wildcard) = wildcard_of(host) else { return };
        let mut below = self.below.remove(&wildcard).unwrap_or_default();
        match is_there {
            true => below.insert(host.clone()),
            false => below.remove(host),
        };
        self.below.extend((!below.is_empty()).then_some((wildcard, below)));
    }

    /// Returns whether there are no TLS hosts.
    pub(crate) fn is_empty(&self) -> bool {
        self.resolved.is_empty()
    }

    /// The hosts that cover all names of this one, with their certificates.
    pub(crate) fn covering(&self, host: &HostPattern) -> impl Iterator<Item = (&HostPattern, &[Key])> + use<'_> {
        let wider = wildcard_of(host).into_iter().chain((*host != HostPattern::Any).then_some(HostPattern::Any));
        let wider = wider.filter_map(|wider| self.resolved.get_key_value(&wider));
        let all = self.resolved.get_key_value(host).into_iter().chain(wider);
        all.map(|(host, settled)| (host, settled.certificates.as_slice()))
    }

    /// Returns the hosts that overlap this one, with their certificates.
    pub(crate) fn overlapping(&self, host: &HostPattern) -> BTreeMap<&HostPattern, &[Key]> {
        let all = self.resolved.keys().take_while(|_| *host == HostPattern::Any);
        let covered = all.chain(self.below.get(host).into_iter().flatten());
        covered.chain([host]).flat_map(|host| self.covering(host)).collect()
    }

    /// Returns whether any TLS host overlaps this one.
    pub(crate) fn overlaps(&self, host: &HostPattern) -> bool {
        match host {
            HostPattern::Any => !self.is_empty(),
            _ => self.covering(host).next().is_some() || self.below.contains_key(host),
        }
    }

    /// Returns the findings about an Ingress's `spec.tls`. Its claims must already be resolved.
    pub(crate) fn findings(&self, objects: &Objects, (meta, ingress): IngressEntry<'_>) -> Vec<Finding> {
        // Another Ingress's entry without hosts does not count, because its certificate is for other names.
        let is_served = |host: &HostPattern| self.covering(host).any(|(by, _)| *by != HostPattern::Any);
        let needs_no_secret = |tls: &IngressTls| {
            let hosts = meant_hosts(ingress, tls);
            self.has_default() || !hosts.is_empty() && hosts.iter().all(is_served)
        };
        let entries = ingress.tls.iter().enumerate().filter(|(_, tls)| tls.secret.is_some() || !needs_no_secret(tls));
        let missing = entries.filter_map(|(entry, tls)| Some(*certificate(objects, meta, tls, entry).err()?));
        let judged = |claim| self.taken(meta, claim).or_else(|| self.under_wildcard(meta, claim));
        missing.chain(self.of(&key(meta)).iter().filter_map(judged)).collect()
    }

    fn of(&self, ingress: &Key) -> &[TlsClaim] {
        self.by_ingress.get(ingress).map_or(&[], Vec::as_slice)
    }

    fn owner(&self, host: &HostPattern) -> Option<&ClaimRank> {
        self.resolved.get(host)?.firsts.first()
    }

    /// The first claims to the hosts that a wildcard covers.
    fn owners_under(&self, host: &HostPattern) -> impl Iterator<Item = &ClaimRank> {
        self.below.get(host).into_iter().flatten().filter_map(|host| self.owner(host))
    }

    /// Returns a finding if a claim names a different certificate for a host that another Ingress owns.
    fn taken(&self, meta: &Meta, TlsClaim { host, rank, certificate }: &TlsClaim) -> Option<Finding> {
        let owner = self.owner(host).filter(|owner| owner.by != rank.by && !rank.is_alias)?.by.key();
        let then = match is_open(host, &owner, certificate) {
            // An older Ingress added the same certificate, and gets the finding.
            true if self.by_host.get(host)?.get(certificate)?.first() != Some(rank) => return None,
            true => "if both certificates cover a name, clients get the one with the cheaper key type",
            false => "it is in another namespace, so only its certificate is used",
        };
        let message = format!("{owner} names another Secret for host {host} and comes first (age, then name); {then}");
        Some(codes::TLS_HOST_TAKEN.at(&meta.object, rank.field(), message))
    }

    /// Returns a finding for a host's first claim if an older Ingress in another namespace has a wildcard that covers
    /// the host.
    fn under_wildcard(&self, meta: &Meta, TlsClaim { host, rank, .. }: &TlsClaim) -> Option<Finding> {
        let owner = self.owner(&wildcard_of(host)?).filter(|owner| *owner < rank)?.by.key();
        (owner.namespace != meta.object.namespace && self.owner(host) == Some(rank)).then(|| {
            let message = format!(
                "{owner} in another namespace is older and has a wildcard that covers host {host}; this Ingress's \
                 certificate is now served for that host"
            );
            codes::TLS_HOST_UNDER_WILDCARD.at(&meta.object, rank.field(), message)
        })
    }
}

impl ResolvedHost {
    /// `None` without claims.
    fn of(host: &HostPattern, claims: &BTreeMap<Key, BTreeSet<ClaimRank>>) -> Option<ResolvedHost> {
        let firsts: BTreeMap<&ClaimRank, &Key> =
            claims.iter().filter_map(|(certificate, ranks)| Some((ranks.first()?, certificate))).collect();
        let (is_alias, owner) = firsts.keys().next().map(|first| (first.is_alias, first.by.key()))?;
        let counts =
            |(rank, certificate): &(&ClaimRank, &Key)| rank.is_alias == is_alias && is_open(host, &owner, certificate);
        let (firsts, certificates) =
            firsts.into_iter().filter(counts).map(|(rank, certificate)| (rank.clone(), certificate.clone())).unzip();
        Some(ResolvedHost { certificates, firsts })
    }

    /// Returns the resource key. A host counts against the quota of its certificates' namespace; the catch-all host
    /// belongs to no namespace.
    fn key(&self, gateway: &Key, host: &HostPattern) -> Key {
        let owner = self.certificates.first().filter(|_| *host != HostPattern::Any);
        TlsHost::key(gateway, owner.map_or("", |certificate| &certificate.namespace), host)
    }

    fn resource(&self) -> Resource {
        Resource::TlsHost(TlsHost { certificates: self.certificates.clone() })
    }
}

/// The wildcard that covers an exact host.
fn wildcard_of(host: &HostPattern) -> Option<HostPattern> {
    let HostPattern::Exact(name) = host else { return None };
    Some(HostPattern::WildcardOneLabel(name.split_once('.')?.1.to_owned()))
}

/// Returns whether a certificate may be added to the owner's. Clients might prefer its key type, so it must come from
/// the owner's namespace. Entries without hosts have no owner: the names in their certificates decide.
fn is_open(host: &HostPattern, owner: &Key, certificate: &Key) -> bool {
    *host == HostPattern::Any || owner.namespace == certificate.namespace
}
