//! The listeners of HTTPS of the Gateway that is made up for an IngressClass: `https-<host>` for each TLS host, so that
//! the name which a client asks for chooses the certificate, and `https` for TLS entries without hosts.
//!
//! The oldest Ingress that names a host chooses its certificate; others of its namespace may add theirs.

use std::collections::{BTreeMap, BTreeSet};

use super::hosts::{HostSets, ingress_host};
use super::ingress::key;
use super::ingress_class::Member;
use super::listener_refs::{certificate_key, no_certificate};
use super::shadows::Entrant;
use super::store::Objects;
use super::{Finding, codes};
use crate::intent::{IngressTls, Meta};
use crate::snapshot::{HostPattern, Key, Listener, Protocol, TlsVersions};

/// An Ingress wants a certificate shown for a host.
#[derive(Debug, PartialEq)]
pub(crate) struct Claim {
    host: HostPattern,
    rank: Rank,
    certificate: Key,
}

/// The order of claims to a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// A further name counts only where nobody names the host itself.
    is_alias: bool,
    by: Entrant,
    /// The index in `spec.tls`, and that in its `hosts`.
    at: (usize, Option<usize>),
}

impl Rank {
    fn field(&self) -> String {
        match self.at {
            (entry, Some(host)) if !self.is_alias => format!("spec.tls[{entry}].hosts[{host}]"),
            (entry, _) => format!("spec.tls[{entry}]"),
        }
    }
}

/// The claims of an Ingress: those of its entries that have a certificate.
pub(crate) fn claims(objects: &Objects, (meta, ingress): Member<'_>) -> Vec<Claim> {
    let mut claims = Vec::new();
    for (entry, tls) in ingress.tls.iter().enumerate() {
        let Ok(certificate) = certificate(objects, meta, tls, entry) else { continue };
        let mut claim = |host, is_alias, index| {
            let rank = Rank { is_alias, by: Entrant::new(&key(meta), meta.created), at: (entry, index) };
            claims.push(Claim { host, rank, certificate: certificate.clone() });
        };
        if tls.hosts.is_empty() {
            claim(HostPattern::Any, false, None);
        }
        for (names, is_alias) in [(&tls.hosts, false), (&tls.aliases, true)] {
            names.iter().enumerate().for_each(|(index, name)| claim(ingress_host(name), is_alias, Some(index)));
        }
    }
    claims
}

fn certificate(objects: &Objects, meta: &Meta, tls: &IngressTls, entry: usize) -> Result<Key, Box<Finding>> {
    let field = || format!("spec.tls[{entry}].secretName");
    let Some(name) = &tls.secret else {
        let message = "no Secret is named, so its hosts are not served by TLS; name one of type kubernetes.io/tls";
        return Err(Box::new(codes::TLS_WITHOUT_SECRET.at(&meta.object, field(), message)));
    };
    let namespace = &meta.object.namespace;
    match objects.certificate(namespace, name) {
        Some((secret, _)) => Ok(certificate_key(secret)),
        None => Err(Box::new(codes::CERTIFICATE_NOT_FOUND.at(&meta.object, field(), no_certificate(namespace, name)))),
    }
}

/// The claims of a class's Ingresses, and the listeners that come of them.
#[derive(Debug, Default)]
pub(crate) struct TlsHosts {
    by_ingress: BTreeMap<Key, Vec<Claim>>,
    /// The same by host and certificate: thousands of Ingresses may name one wildcard.
    by_host: BTreeMap<HostPattern, BTreeMap<Key, BTreeSet<Rank>>>,
    /// Hosts with other claims than at the last [`TlsHosts::settle`].
    unsettled: BTreeSet<HostPattern>,
    settled: BTreeMap<HostPattern, Settled>,
    /// The keys of `settled`.
    names: HostSets<HostPattern>,
}

/// What came of the claims to a host.
#[derive(Debug, PartialEq)]
struct Settled {
    listener: Listener,
    /// The first claim for each of its certificates.
    firsts: Vec<Rank>,
}

/// What other claims have changed.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// Hosts whose listener came, went, or is another namespace's.
    pub(crate) hosts: Vec<HostPattern>,
    /// Ingresses of whose claims something else may be said.
    pub(crate) claimants: BTreeSet<Key>,
    /// Those of the listeners that changed, before and now; so none where no listener did.
    pub(crate) certificates: BTreeSet<Key>,
}

impl TlsHosts {
    /// These are an Ingress's claims now. They count from the next [`TlsHosts::settle`].
    pub(crate) fn set(&mut self, ingress: &Key, claims: Vec<Claim>) {
        if self.of(ingress) == claims {
            return;
        }
        for Claim { host, rank, certificate } in self.by_ingress.remove(ingress).unwrap_or_default() {
            if let Some(ranks) = self.by_host.get_mut(&host).and_then(|all| all.get_mut(&certificate)) {
                ranks.remove(&rank);
            }
            self.unsettled.insert(host);
        }
        for Claim { host, rank, certificate } in &claims {
            self.by_host.entry(host.clone()).or_default().entry(certificate.clone()).or_default().insert(rank.clone());
            self.unsettled.insert(host.clone());
        }
        if !claims.is_empty() {
            self.by_ingress.insert(ingress.clone(), claims);
        }
    }

    /// Makes the listeners of the hosts with other claims.
    pub(crate) fn settle(&mut self) -> Outcome {
        let mut outcome = Outcome::default();
        for host in std::mem::take(&mut self.unsettled) {
            let mut claims = self.by_host.remove(&host).unwrap_or_default();
            claims.retain(|_, ranks| !ranks.is_empty());
            let (before, now) = (self.settled.remove(&host), Settled::of(&host, &claims));
            let both = [before.as_ref(), now.as_ref()];
            let namespaces = both.map(|one| Some(one?.firsts.first()?.by.key().namespace));
            let shown = both.map(|one| one.map_or(&[][..], |one| &one.listener.certificates));
            if before != now {
                // Of those who name a certificate that was and is shown, only the first is told anything.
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
                outcome.certificates.extend(shown.concat());
            }
            let Some(now) = now else {
                self.names.remove(&host, &host);
                continue;
            };
            self.names.insert(&host, &host);
            self.by_host.insert(host.clone(), claims);
            self.settled.insert(host, now);
        }
        outcome
    }

    /// All listeners, by hostname.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = &Listener> {
        self.settled.values().map(|settled| &settled.listener)
    }

    /// Those that may have a name in common with any of these hosts, in the same order.
    pub(crate) fn near<'h>(&self, hosts: impl IntoIterator<Item = &'h HostPattern>) -> impl Iterator<Item = &Listener> {
        let near: BTreeSet<_> = hosts.into_iter().flat_map(|host| self.names.meeting(host)).flatten().collect();
        near.into_iter().filter_map(|host| Some(&self.settled.get(host)?.listener))
    }

    /// What is wrong with the `tls` of an Ingress whose claims are settled.
    pub(crate) fn findings(&self, objects: &Objects, (meta, ingress): Member<'_>) -> Vec<Finding> {
        let entries = ingress.tls.iter().enumerate();
        let missing = entries.filter_map(|(entry, tls)| Some(*certificate(objects, meta, tls, entry).err()?));
        let judged = |claim| self.taken(meta, claim).or_else(|| self.under_wildcard(meta, claim));
        missing.chain(self.of(&key(meta)).iter().filter_map(judged)).collect()
    }

    fn of(&self, ingress: &Key) -> &[Claim] {
        self.by_ingress.get(ingress).map_or(&[], Vec::as_slice)
    }

    fn owner(&self, host: &HostPattern) -> Option<&Rank> {
        self.settled.get(host)?.firsts.first()
    }

    /// The first claims to the hosts that a wildcard may cover.
    fn owners_under(&self, host: &HostPattern) -> impl Iterator<Item = &Rank> {
        let wildcard = matches!(host, HostPattern::WildcardOneLabel(_)).then_some(host);
        self.near(wildcard).filter_map(|listener| self.owner(&listener.hostname))
    }

    /// What is to be said of a certificate for a host that is another Ingress's.
    fn taken(&self, meta: &Meta, Claim { host, rank, certificate }: &Claim) -> Option<Finding> {
        let owner = self.owner(host).filter(|owner| owner.by != rank.by && !rank.is_alias)?.by.key();
        let then = match is_open(host, &owner, certificate) {
            // An older one has added it, and is told.
            true if self.by_host.get(host)?.get(certificate)?.first() != Some(rank) => return None,
            true => "where both certificates have a name, clients get the one whose kind of key is cheaper",
            false => "of another namespace, it alone chooses the certificate",
        };
        let message = format!("{owner} names another Secret for host {host} and comes first (age, then name); {then}");
        Some(codes::TLS_HOST_TAKEN.at(&meta.object, rank.field(), message))
    }

    /// What is to be said of the first claim to a host, if the wildcard of an older Ingress of another namespace covers
    /// it.
    fn under_wildcard(&self, meta: &Meta, Claim { host, rank, .. }: &Claim) -> Option<Finding> {
        let HostPattern::Exact(name) = host else { return None };
        let wildcard = HostPattern::WildcardOneLabel(name.split_once('.')?.1.to_owned());
        let owner = self.owner(&wildcard).filter(|owner| *owner < rank)?.by.key();
        (owner.namespace != meta.object.namespace && self.owner(host) == Some(rank)).then(|| {
            let message = format!(
                "{owner} of another namespace is older and has a wildcard for host {host}; from now on this Ingress's \
                 certificate is shown there"
            );
            codes::TLS_HOST_UNDER_WILDCARD.at(&meta.object, rank.field(), message)
        })
    }
}

impl Settled {
    /// `None` without claims.
    fn of(host: &HostPattern, claims: &BTreeMap<Key, BTreeSet<Rank>>) -> Option<Settled> {
        let firsts: BTreeMap<&Rank, &Key> =
            claims.iter().filter_map(|(certificate, ranks)| Some((ranks.first()?, certificate))).collect();
        let (is_alias, owner) = firsts.keys().next().map(|first| (first.is_alias, first.by.key()))?;
        let counts =
            |(rank, certificate): &(&Rank, &Key)| rank.is_alias == is_alias && is_open(host, &owner, certificate);
        let (firsts, certificates) =
            firsts.into_iter().filter(counts).map(|(rank, certificate)| (rank.clone(), certificate.clone())).unzip();
        let listener = Listener {
            name: match host {
                HostPattern::Any => "https".to_owned(),
                host => format!("https-{host}"),
            },
            port: 443,
            protocol: Protocol::Https,
            hostname: host.clone(),
            certificates,
            versions: TlsVersions::default(),
            clients: None,
        };
        Some(Settled { listener, firsts })
    }
}

/// May a certificate be added to the owner's? Clients might prefer its kind of key, so only one of the owner's namespace
/// may. Entries without hosts have no owner: the names in their certificates choose.
fn is_open(host: &HostPattern, owner: &Key, certificate: &Key) -> bool {
    *host == HostPattern::Any || owner.namespace == certificate.namespace
}
