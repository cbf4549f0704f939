//! BackendTLSPolicies: which ports of which Services are spoken to over TLS, and how. Where there is none, what
//! Ingresses say of their backends (`backend-protocol`).
//!
//! Of several policies for one port the oldest counts; one that names the port comes before one
//! for the whole Service. A policy that counts and can't be used leaves nobody to trust: requests
//! fail, and never go out without TLS.

use std::collections::{BTreeMap, BTreeSet};

use super::endpoints;
use super::ingress::key;
use super::ingress_class::{self, Member};
use super::listener_refs::{Unresolved, bundle};
use super::shadows::Entrant;
use super::status::{ACCEPTED, RESOLVED_REFS, no, status, yes};
use super::store::Objects;
use super::users::Users;
use super::{Condition, Finding, ObjectStatus, ParentStatus, codes};
use crate::collections::Counts;
use crate::intent::{BackendRef, BackendTlsPolicy, Meta, ObjectKind, ParentRef, PolicyTarget, PortRef, ServicePort};
use crate::snapshot::{AppProtocol, Authorities, BackendTls, Key, Kind};

/// Policies by Service.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Policies {
    services: BTreeMap<Key, Ports>,
    judged: Vec<Judged>,
    /// Which of them are for a Service.
    of_service: BTreeMap<Key, Vec<usize>>,
    /// What each Ingress says.
    heard: BTreeMap<Key, Vec<Said>>,
    /// Everything that policies and Ingresses trust.
    pub(crate) bundles: Counts<Key>,
    /// What is wrong with policies.
    pub(crate) findings: Vec<Finding>,
}

/// What holds for a Service's ports.
#[derive(Debug, Default, PartialEq)]
struct Ports {
    /// Of policies: by name, and for all others.
    sections: BTreeMap<Option<String>, BackendTls>,
    /// Of Ingresses, by how they name the port; the first counts.
    said: BTreeMap<PortRef, BTreeMap<Rank, Spoken>>,
}

/// What an Ingress says of a port.
#[derive(Clone, Debug, PartialEq)]
struct Said {
    by: Entrant,
    service: Key,
    port: PortRef,
    spoken: Spoken,
}

/// Those that look at certificates come first, for nobody else must be able to turn that off; then the oldest.
type Rank = (bool, Entrant);

impl Said {
    fn rank(&self) -> Rank {
        (self.spoken.tls.as_ref().is_none_or(|tls| tls.authorities == Authorities::Anybody), self.by.clone())
    }

    fn bundles(&self) -> impl Iterator<Item = &Key> {
        self.spoken.tls.iter().flat_map(bundles)
    }
}

/// The ways to name a port.
fn names(port: &ServicePort) -> [PortRef; 2] {
    [PortRef::Number(port.port), PortRef::Name(port.name.clone())]
}

/// What an Ingress says that pods speak.
#[derive(Clone, Debug, PartialEq)]
struct Spoken {
    app: AppProtocol,
    tls: Option<BackendTls>,
}

impl Ports {
    fn section(&self, port: &ServicePort) -> Option<&BackendTls> {
        self.sections.get(&Some(port.name.clone())).or_else(|| self.sections.get(&None))
    }

    fn said(&self, port: &ServicePort) -> Option<&Spoken> {
        let firsts = names(port).into_iter().filter_map(|name| self.said.get(&name)?.first_key_value());
        firsts.min_by_key(|(rank, _)| *rank).map(|(_, spoken)| spoken)
    }
}

/// What is said about a policy, whatever the Gateway.
#[derive(Debug, PartialEq)]
struct Judged {
    meta: Meta,
    services: Vec<Key>,
    accepted: Verdict,
    resolved: Verdict,
}

/// Reason and words of a condition that does not hold.
type Verdict = Option<(&'static str, String)>;

impl Policies {
    /// Resolves all policies, and what Ingresses of a controller say.
    pub(crate) fn compile(objects: &Objects, controller: &str) -> Self {
        let mut all: Vec<(&Meta, &BackendTlsPolicy)> = objects.backend_tls_policies().collect();
        all.sort_by_key(|(meta, _)| (meta.created.unwrap_or(0), &meta.object.namespace, &meta.object.name));
        let mut policies = Policies::default();
        all.into_iter().for_each(|(meta, policy)| policies.add(objects, meta, policy));
        let speaks =
            |member: &Member<'_>| member.1.options.speaks() && ingress_class::is_of(objects, controller, *member);
        for member in objects.ingresses().filter(speaks) {
            policies.hear(&key(member.0), says(objects, member));
        }
        policies
    }

    /// One policy, as if there were no other.
    pub(crate) fn of_one(objects: &Objects, meta: &Meta, policy: &BackendTlsPolicy) -> Self {
        let mut policies = Policies::default();
        policies.add(objects, meta, policy);
        policies
    }

    /// How a port of a Service is spoken to.
    pub(crate) fn of(&self, service: &Key, port: &ServicePort) -> Option<&BackendTls> {
        let ports = self.services.get(service)?;
        ports.section(port).or_else(|| ports.said(port)?.tls.as_ref())
    }

    /// What its pods speak: what the port itself says comes first.
    pub(crate) fn app(&self, service: &Key, port: &ServicePort) -> AppProtocol {
        let said = || Some(self.services.get(service)?.said(port)?.app);
        match port.app_protocol.as_deref() {
            None => said().unwrap_or_default(),
            declared => endpoints::app_protocol(declared),
        }
    }

    /// Says an Ingress something else of how a port is spoken to over TLS than what holds of all that Ingresses say?
    pub(crate) fn is_overruled(&self, by: &Key, service: &Key, port: &ServicePort) -> bool {
        let Some(ports) = self.services.get(service).filter(|ports| ports.section(port).is_none()) else {
            return false;
        };
        let holds = ports.said(port).map(|spoken| &spoken.tls);
        let mut own = self.heard.get(by).into_iter().flatten().filter(|said| said.service == *service);
        own.any(|said| Some(&said.spoken.tls) != holds && names(port).contains(&said.port))
    }

    /// Services for which something else holds than before.
    pub(crate) fn differing<'a>(&'a self, before: &'a Policies) -> impl Iterator<Item = &'a Key> {
        let all: BTreeSet<&Key> = self.services.keys().chain(before.services.keys()).collect();
        all.into_iter().filter(|service| self.services.get(service) != before.services.get(service))
    }

    /// The conditions of every policy, for each Gateway whose routes lead to one of its Services.
    pub(crate) fn statuses(&self, users: &Users) -> impl Iterator<Item = ObjectStatus> {
        self.judged.iter().map(|judged| judged.status(users))
    }

    /// The same, of those that are for one of these Services.
    pub(crate) fn statuses_of(&self, services: &BTreeSet<Key>, users: &Users) -> impl Iterator<Item = ObjectStatus> {
        let which: BTreeSet<usize> =
            services.iter().filter_map(|service| self.of_service.get(service)).flatten().copied().collect();
        which.into_iter().filter_map(|index| self.judged.get(index)).map(|judged| judged.status(users))
    }

    fn add(&mut self, objects: &Objects, meta: &Meta, policy: &BackendTlsPolicy) {
        let (authorities, mut resolved) = self.authorities(objects, meta, policy);
        let mut accepted = None;
        if authorities.as_ref().is_none_or(|known| *known == Authorities::Bundles(Vec::new())) {
            accepted = Some(match authorities {
                None => ("Invalid", "the set of well-known authorities is not known; System is".to_owned()),
                Some(_) => ("NoValidCACertificate", "no certificate of an authority can be used".to_owned()),
            });
        }
        let tls = BackendTls {
            hostname: policy.hostname.clone(),
            names: policy.names.clone(),
            authorities: authorities.unwrap_or(Authorities::Bundles(Vec::new())),
        };
        let (mut services, mut lost, mut missing) = (Vec::new(), 0, 0);
        for (index, target) in policy.targets.iter().enumerate() {
            let field = format!("spec.targetRefs[{index}]");
            let Some(service) = self.target(meta, target, &field) else { continue };
            // It holds all the same, from the moment that the port is there.
            if let Some((part, message)) = not_found(objects, &service, target) {
                missing += 1;
                self.findings.push(codes::POLICY_TARGET_NOT_FOUND.at(
                    &meta.object,
                    field.clone() + part,
                    message.clone(),
                ));
                resolved.get_or_insert(("TargetNotFound", message));
            }
            let sections = &mut self.services.entry(service.clone()).or_default().sections;
            if sections.contains_key(&target.section) {
                lost += 1;
                let message = "an older policy is for the same; change the target of one of them";
                self.findings.push(codes::POLICY_CONFLICT.at(&meta.object, field, message));
            } else {
                sections.insert(target.section.clone(), tls.clone());
                self.bundles.add(bundles(&tls));
            }
            services.push(service);
        }
        if lost > 0 && lost == services.len() {
            accepted = Some(("Conflicted", "older policies are for all that this one is for".to_owned()));
        }
        if missing > 0 && missing == services.len() {
            accepted = Some(("TargetNotFound", "nothing that this policy is for exists".to_owned()));
        }
        for service in &services {
            self.of_service.entry(service.clone()).or_default().push(self.judged.len());
        }
        self.judged.push(Judged { meta: meta.clone(), services, accepted, resolved });
    }

    /// An Ingress is `now`; `None` where it is gone, or not ours. Returns the Services whose ports are spoken to in
    /// another way for it, and the bundles that it trusted or trusts, but not both.
    pub(crate) fn hear_again(
        &mut self,
        objects: &Objects,
        ingress: &Key,
        now: Option<Member<'_>>,
    ) -> (Vec<Key>, Vec<Key>) {
        let now = now.map(|member| says(objects, member)).unwrap_or_default();
        let before = self.heard.get(ingress).map_or(&[][..], Vec::as_slice);
        if before == now {
            return Default::default();
        }
        let trusted = [before, &now].map(|all| BTreeSet::from_iter(all.iter().flat_map(Said::bundles)));
        let trusted = trusted[0].symmetric_difference(&trusted[1]).copied().cloned().collect();
        let services: BTreeSet<&Key> = before.iter().chain(&now).map(|said| &said.service).collect();
        let mut services: BTreeMap<Key, _> =
            services.into_iter().map(|service| (service.clone(), self.holds(objects, service))).collect();
        self.hear(ingress, now);
        services.retain(|service, held| self.holds(objects, service) != *held);
        (services.into_keys().collect(), trusted)
    }

    /// What holds of all that Ingresses say, for each port of a Service.
    fn holds(&self, objects: &Objects, service: &Key) -> Vec<Option<Spoken>> {
        let ports = objects.service(&service.namespace, &service.name).into_iter().flat_map(|(_, found)| &found.ports);
        ports.map(|port| self.services.get(service)?.said(port).cloned()).collect()
    }

    /// An Ingress says this, and no more what it said before.
    fn hear(&mut self, ingress: &Key, now: Vec<Said>) {
        for said in self.heard.remove(ingress).unwrap_or_default() {
            self.bundles.remove(said.bundles());
            let Some(ports) = self.services.get_mut(&said.service) else { continue };
            let Some(ranked) = ports.said.get_mut(&said.port) else { continue };
            ranked.remove(&said.rank());
            if ranked.is_empty() {
                ports.said.remove(&said.port);
            }
            if *ports == Ports::default() {
                self.services.remove(&said.service);
            }
        }
        for said in &now {
            self.bundles.add(said.bundles());
            let ports = self.services.entry(said.service.clone()).or_default();
            ports.said.entry(said.port.clone()).or_default().insert(said.rank(), said.spoken.clone());
        }
        if !now.is_empty() {
            self.heard.insert(ingress.clone(), now);
        }
    }

    /// The Service that a target is.
    fn target(&mut self, meta: &Meta, target: &PolicyTarget, field: &str) -> Option<Key> {
        if !target.group.is_empty() || target.kind != ObjectKind::Service.name() {
            let message = format!("a policy for a {} is not supported; name a Service", target.kind);
            self.findings.push(codes::POLICY_TARGET.at(&meta.object, format!("{field}.kind"), message));
            return None;
        }
        Some(Key::new(Kind::Service, &meta.object.namespace, &target.name))
    }

    /// Whom a policy trusts, and the first reference that does not resolve. `None`: a set that is not
    /// known.
    fn authorities(
        &mut self,
        objects: &Objects,
        meta: &Meta,
        policy: &BackendTlsPolicy,
    ) -> (Option<Authorities>, Verdict) {
        match policy.well_known.as_deref() {
            Some("System") => return (Some(Authorities::System), None),
            Some(other) => {
                let message = format!("{other:?} is not known; System is");
                let field = "spec.validation.wellKnownCACertificates";
                self.findings.push(codes::POLICY_AUTHORITIES.at(&meta.object, field, message));
                return (None, None);
            }
            None => {}
        }
        let (mut bundles, mut problem) = (Vec::new(), None);
        for (index, reference) in policy.authorities.iter().enumerate() {
            match bundle(objects, &meta.object, reference) {
                Ok(key) if bundles.contains(&key) => {}
                Ok(key) => bundles.push(key),
                Err(Unresolved { code, part, reason, message, kept }) => {
                    bundles.extend(kept.map(|key| *key).filter(|key| !bundles.contains(key)));
                    let field = format!("spec.validation.caCertificateRefs[{index}].{part}");
                    self.findings.push(code.at(&meta.object, field, message.clone()));
                    let reason = if reason == "InvalidCACertificateKind" { "InvalidKind" } else { reason };
                    problem.get_or_insert((reason, message));
                }
            }
        }
        (Some(Authorities::Bundles(bundles)), problem)
    }
}

fn bundles(tls: &BackendTls) -> &[Key] {
    match &tls.authorities {
        Authorities::Bundles(bundles) => bundles,
        Authorities::System | Authorities::Anybody => &[],
    }
}

/// Whose certificates an Ingress accepts of its pods, and what is wrong with that.
pub(crate) fn trusted_by(objects: &Objects, (meta, ingress): Member<'_>) -> (Authorities, Option<Finding>) {
    let reference = ingress.options.pods.as_ref().and_then(|tls| tls.authorities.as_ref());
    match reference.map(|reference| bundle(objects, &meta.object, reference)) {
        None => (Authorities::Anybody, None),
        Some(Ok(key)) => (Authorities::Bundles(vec![key]), None),
        Some(Err(Unresolved { code, message, kept, .. })) => {
            let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/proxy-ssl-secret\"]";
            let kept = kept.into_iter().map(|key| *key).collect();
            (Authorities::Bundles(kept), Some(code.at(&meta.object, field, message)))
        }
    }
}

/// What an Ingress says of its backends.
fn says(objects: &Objects, (meta, ingress): Member<'_>) -> Vec<Said> {
    if !ingress.options.speaks() {
        return Vec::new();
    }
    let (authorities, _) = trusted_by(objects, (meta, ingress));
    let of = |backend: &BackendRef| {
        let service = Key::new(Kind::Service, &meta.object.namespace, &backend.name);
        // Whose certificate is checked must have a name.
        let name = || match authorities {
            Authorities::Anybody => String::new(),
            _ => format!("{}.{}.svc", service.name, service.namespace),
        };
        let tls = ingress.options.pods.as_ref().map(|tls| BackendTls {
            hostname: tls.name.clone().unwrap_or_else(name),
            names: Vec::new(),
            authorities: authorities.clone(),
        });
        let spoken = Spoken { app: ingress.options.app.unwrap_or_default(), tls };
        Some(Said { by: Entrant::new(&key(meta), meta.created), service, port: backend.port.clone()?, spoken })
    };
    ingress.paths.iter().map(|path| &path.backend).chain(&ingress.default_backend).filter_map(of).collect()
}

/// What there is not of a target: the field, and in words.
fn not_found(objects: &Objects, service: &Key, target: &PolicyTarget) -> Option<(&'static str, String)> {
    let Some((_, found)) = objects.service(&service.namespace, &service.name) else {
        return Some((".name", format!("{service} does not exist")));
    };
    let section = target.section.as_ref().filter(|name| found.ports.iter().all(|port| port.name != **name))?;
    let message =
        format!("{service} has no port with the name {section:?}: no port is spoken to over TLS by this target");
    Some((".sectionName", message))
}

/// A Gateway as policies name it in their status.
fn ancestor(gateway: &Key) -> ParentStatus {
    let reference = ParentRef {
        group: ObjectKind::Gateway.group().to_owned(),
        kind: ObjectKind::Gateway.name().to_owned(),
        namespace: Some(gateway.namespace.as_ref().to_owned()),
        name: gateway.name.as_ref().to_owned(),
        section_name: None,
        port: None,
    };
    ParentStatus { scope: format!("{}/{}", gateway.namespace, gateway.name), reference }
}

impl Judged {
    fn status(&self, users: &Users) -> ObjectStatus {
        let ancestors = self.services.iter().flat_map(|service| users.of(service));
        // Classes of Ingresses have no namespace, and are no Gateways that a status could name.
        let ancestors: BTreeSet<&Key> = ancestors.filter(|gateway| !gateway.namespace.is_empty()).collect();
        let parents: Vec<ParentStatus> = ancestors.into_iter().map(ancestor).collect();
        let conditions = parents.iter().flat_map(|parent| self.conditions(&parent.scope)).collect();
        ObjectStatus { parents, ..status(&self.meta, None, conditions) }
    }

    fn conditions(&self, scope: &str) -> [Condition; 2] {
        [
            match &self.accepted {
                Some((reason, message)) => no(scope, ACCEPTED, reason, message.clone()),
                None => yes(scope, ACCEPTED, "Accepted"),
            },
            match &self.resolved {
                Some((reason, message)) => no(scope, RESOLVED_REFS, reason, message.clone()),
                None => yes(scope, RESOLVED_REFS, "ResolvedRefs"),
            },
        ]
    }
}
