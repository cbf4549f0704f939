//! Decides which Service ports use upstream TLS, and with which settings. A BackendTLSPolicy decides first; without
//! one, the `backend-protocol` annotation of Ingresses does.
//!
//! The oldest policy for a port wins, and a policy that names the port overrides one for the whole Service. If the
//! winning policy is unusable, it trusts no CA: requests fail and are never sent in plaintext.

use std::collections::{BTreeMap, BTreeSet};

use super::ancestors::ServiceAncestors;
use crate::collections::Counts;
use crate::compile::diagnostics::status::{ACCEPTED, RESOLVED_REFS, condition_false, condition_true, status};
use crate::compile::ingress_class::members::{self, IngressEntry, key};
use crate::compile::matching::candidate::RouteCandidate;
use crate::compile::objects::certificates::{CertificateRefError, bundle, certificate};
use crate::compile::objects::convert;
use crate::compile::objects::store::Objects;
use crate::compile::{Condition, ParentStatus, codes};
use crate::intent::{BackendRef, BackendTlsPolicy, ParentRef, PolicyTarget, PortRef, ServicePort};
use crate::object::{Finding, Meta, ObjectKind, ObjectStatus};
use crate::snapshot::{AppProtocol, Authorities, BackendTls, Key, Kind};

const SECRET_FIELD: &str = "metadata.annotations[\"nginx.ingress.kubernetes.io/proxy-ssl-secret\"]";

/// Upstream TLS and protocol settings by Service.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct BackendPolicies {
    services: BTreeMap<Key, Ports>,
    validated: Vec<ValidatedPolicy>,
    /// Indexes into `validated`, by target Service.
    of_service: BTreeMap<Key, Vec<usize>>,
    /// The backend settings that each Ingress declares.
    by_ingress: BTreeMap<Key, Vec<IngressPortSettings>>,
    /// Reference counts of the CA bundles that policies and Ingresses trust, and of the certificates that they present.
    pub(crate) bundles: Counts<Key>,
    /// Findings about the policies.
    pub(crate) findings: Vec<Finding>,
}

/// The settings for the ports of one Service.
#[derive(Debug, Default, PartialEq)]
struct Ports {
    /// Settings from policies, by port name. The key `None` covers all other ports.
    sections: BTreeMap<Option<String>, BackendTls>,
    /// Settings from Ingresses, by port reference. The first in rank wins.
    from_ingresses: BTreeMap<PortRef, BTreeMap<Rank, UpstreamSettings>>,
}

/// The settings that an Ingress declares for one backend port.
#[derive(Clone, Debug, PartialEq)]
struct IngressPortSettings {
    by: RouteCandidate,
    service: Key,
    port: PortRef,
    settings: UpstreamSettings,
}

/// Ingresses that verify certificates rank first, so that no other Ingress can turn verification off. Then the oldest wins.
type Rank = (bool, RouteCandidate);

impl IngressPortSettings {
    fn rank(&self) -> Rank {
        let tls = self.settings.tls.as_ref();
        (tls.is_none_or(|tls| tls.authorities == Authorities::Anybody), self.by.clone())
    }

    fn bundles(&self) -> impl Iterator<Item = &Key> {
        self.settings.tls.iter().flat_map(|tls| bundles(tls).iter().chain(&tls.client_certificate))
    }
}

/// Returns both ways to refer to a port.
fn names(port: &ServicePort) -> [PortRef; 2] {
    [PortRef::Number(port.port), PortRef::Name(port.name.clone())]
}

/// The protocol and TLS settings of a backend, according to an Ingress.
#[derive(Clone, Debug, PartialEq)]
struct UpstreamSettings {
    app: AppProtocol,
    tls: Option<BackendTls>,
}

impl Ports {
    fn section(&self, port: &ServicePort) -> Option<&BackendTls> {
        self.sections.get(&Some(port.name.clone())).or_else(|| self.sections.get(&None))
    }

    /// The winning settings. They have a client certificate only if all Ingresses name it, so that none gains its rights.
    fn ingress_winner(&self, port: &ServicePort) -> Option<UpstreamSettings> {
        let firsts = names(port).into_iter().filter_map(|name| self.from_ingresses.get(&name)?.first_key_value());
        let mut winner = firsts.min_by_key(|(rank, _)| *rank)?.1.clone();
        if let Some(tls) = &mut winner.tls {
            let ranked = names(port).into_iter().filter_map(|name| self.from_ingresses.get(&name));
            let mut named =
                ranked.flat_map(BTreeMap::values).map(|said| said.tls.as_ref()?.client_certificate.as_ref());
            tls.client_certificate = tls.client_certificate.take().filter(|key| named.all(|other| other == Some(key)));
        }
        Some(winner)
    }
}

/// The outcome of validating a policy. It is the same for every ancestor Gateway.
#[derive(Debug, PartialEq)]
struct ValidatedPolicy {
    meta: Meta,
    services: Vec<Key>,
    accepted: ConditionFailure,
    resolved: ConditionFailure,
}

/// The reason and message of a condition that is False, or `None` if it is True.
type ConditionFailure = Option<(&'static str, String)>;

impl BackendPolicies {
    /// Resolves all policies, and the annotations of this controller's Ingresses.
    pub(crate) fn compile(objects: &Objects, controller: &str) -> Self {
        let mut policies = Self::of_policies(objects);
        let speaks = |member: &IngressEntry<'_>| {
            member.1.options.sets_backend_protocol() && members::is_of(objects, controller, *member)
        };
        for member in objects.ingresses().filter(speaks) {
            policies.replace_ingress(&key(member.0), ingress_settings(objects, member));
        }
        policies
    }

    fn of_policies(objects: &Objects) -> Self {
        let mut all: Vec<(&Meta, &BackendTlsPolicy)> = objects.backend_tls_policies().collect();
        all.sort_by_key(|(meta, _)| (meta.created.unwrap_or(0), &meta.object.namespace, &meta.object.name));
        let mut policies = BackendPolicies::default();
        all.into_iter().for_each(|(meta, policy)| policies.add(objects, meta, policy));
        policies
    }

    /// Resolves all policies again, and keeps the settings from Ingresses. Returns the Services whose settings changed,
    /// and their old and new bundles.
    pub(crate) fn update_policies(&mut self, objects: &Objects) -> (Vec<Key>, BTreeSet<Key>) {
        let mut next = Self::of_policies(objects);
        let (mut changed, mut trusted) = (Vec::new(), BTreeSet::new());
        for service in self.of_service.keys().chain(next.of_service.keys()).collect::<BTreeSet<&Key>>() {
            let now = next.services.remove(service).unwrap_or_default().sections;
            let ports = self.services.entry(service.clone()).or_default();
            if ports.sections != now {
                self.bundles.remove(ports.sections.values().flat_map(bundles));
                self.bundles.add(now.values().flat_map(bundles));
                trusted.extend(ports.sections.values().chain(now.values()).flat_map(bundles).cloned());
                ports.sections = now;
                changed.push(service.clone());
            }
            if *ports == Ports::default() {
                self.services.remove(service);
            }
        }
        (self.validated, self.of_service, self.findings) = (next.validated, next.of_service, next.findings);
        (changed, trusted)
    }

    /// Resolves one policy in isolation.
    pub(crate) fn of_one(objects: &Objects, meta: &Meta, policy: &BackendTlsPolicy) -> Self {
        let mut policies = BackendPolicies::default();
        policies.add(objects, meta, policy);
        policies
    }

    /// Returns the TLS settings of a Service port, or `None` for plaintext.
    pub(crate) fn of(&self, service: &Key, port: &ServicePort) -> Option<BackendTls> {
        let ports = self.services.get(service)?;
        ports.section(port).cloned().or_else(|| ports.ingress_winner(port)?.tls)
    }

    /// Returns the protocol of a Service port. Its own `appProtocol` overrides Ingress annotations.
    pub(crate) fn app(&self, service: &Key, port: &ServicePort) -> AppProtocol {
        let said = || Some(self.services.get(service)?.ingress_winner(port)?.app);
        match port.app_protocol.as_deref() {
            None => said().unwrap_or_default(),
            declared => convert::app_protocol(declared),
        }
    }

    /// Returns whether another Ingress overrides the TLS settings that the Ingress `by` declares for a port.
    pub(crate) fn is_overruled(&self, by: &Key, service: &Key, port: &ServicePort) -> bool {
        let Some(ports) = self.services.get(service).filter(|ports| ports.section(port).is_none()) else {
            return false;
        };
        let holds = ports.ingress_winner(port).map(|spoken| spoken.tls);
        let mut own = self.by_ingress.get(by).into_iter().flatten().filter(|said| said.service == *service);
        own.any(|said| Some(&said.settings.tls) != holds.as_ref() && names(port).contains(&said.port))
    }

    /// Returns the Services whose settings differ from those in `before`.
    pub(crate) fn differing<'a>(&'a self, before: &'a BackendPolicies) -> impl Iterator<Item = &'a Key> {
        let all: BTreeSet<&Key> = self.services.keys().chain(before.services.keys()).collect();
        all.into_iter().filter(|service| self.services.get(service) != before.services.get(service))
    }

    /// Returns every policy's status, with conditions for each Gateway that routes to one of its Services.
    pub(crate) fn statuses(&self, users: &ServiceAncestors) -> impl Iterator<Item = ObjectStatus> {
        self.validated.iter().map(|judged| judged.status(users))
    }

    /// Like [`Self::statuses`], for the policies that target one of `services`.
    pub(crate) fn statuses_of(
        &self,
        services: &BTreeSet<Key>,
        users: &ServiceAncestors,
    ) -> impl Iterator<Item = ObjectStatus> {
        let which: BTreeSet<usize> =
            services.iter().filter_map(|service| self.of_service.get(service)).flatten().copied().collect();
        which.into_iter().filter_map(|index| self.validated.get(index)).map(|judged| judged.status(users))
    }

    fn add(&mut self, objects: &Objects, meta: &Meta, policy: &BackendTlsPolicy) {
        let (authorities, mut resolved) = self.authorities(objects, meta, policy);
        let mut accepted = None;
        if authorities.as_ref().is_none_or(|known| *known == Authorities::Bundles(Vec::new())) {
            accepted = Some(match authorities {
                None => ("Invalid", "wellKnownCACertificates has an unsupported value; use System".to_owned()),
                Some(_) => ("NoValidCACertificate", "caCertificateRefs has no usable CA certificate".to_owned()),
            });
        }
        let tls = BackendTls {
            hostname: policy.hostname.clone(),
            names: policy.names.clone(),
            authorities: authorities.unwrap_or(Authorities::Bundles(Vec::new())),
            client_certificate: None,
            any_gateway: false,
        };
        let (mut services, mut lost, mut missing) = (Vec::new(), 0, 0);
        for (index, target) in policy.targets.iter().enumerate() {
            let field = format!("spec.targetRefs[{index}]");
            let Some(service) = self.target(meta, target, &field) else { continue };
            // The policy is still recorded, so that it applies as soon as the port exists.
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
                let message = "an older policy has the same target; change the target of one of them";
                self.findings.push(codes::POLICY_CONFLICT.at(&meta.object, field, message));
            } else {
                sections.insert(target.section.clone(), tls.clone());
                self.bundles.add(bundles(&tls));
            }
            services.push(service);
        }
        if lost > 0 && lost == services.len() {
            accepted = Some(("Conflicted", "every target of this policy already has an older policy".to_owned()));
        }
        if missing > 0 && missing == services.len() {
            accepted = Some(("TargetNotFound", "no target of this policy exists".to_owned()));
        }
        for service in &services {
            self.of_service.entry(service.clone()).or_default().push(self.validated.len());
        }
        self.validated.push(ValidatedPolicy { meta: meta.clone(), services, accepted, resolved });
    }

    /// Updates the settings from one Ingress. `now` is `None` if it was deleted or belongs to another controller.
    ///
    /// Returns the Services whose effective settings changed, and the bundles that the Ingress started or stopped
    /// trusting.
    pub(crate) fn update_ingress(
        &mut self,
        objects: &Objects,
        ingress: &Key,
        now: Option<IngressEntry<'_>>,
    ) -> (Vec<Key>, Vec<Key>) {
        let now = now.map(|member| ingress_settings(objects, member)).unwrap_or_default();
        let before = self.by_ingress.get(ingress).map_or(&[][..], Vec::as_slice);
        if before == now {
            return Default::default();
        }
        let trusted = [before, &now].map(|all| BTreeSet::from_iter(all.iter().flat_map(IngressPortSettings::bundles)));
        let trusted = trusted[0].symmetric_difference(&trusted[1]).copied().cloned().collect();
        let services: BTreeSet<&Key> = before.iter().chain(&now).map(|said| &said.service).collect();
        let mut services: BTreeMap<Key, _> =
            services.into_iter().map(|service| (service.clone(), self.effective_settings(objects, service))).collect();
        self.replace_ingress(ingress, now);
        // An ExternalName Service can be used on ports that it does not declare.
        let is_external = |key: &Key| {
            objects.service(&key.namespace, &key.name).is_some_and(|(_, service)| service.external_name.is_some())
        };
        services.retain(|service, held| is_external(service) || self.effective_settings(objects, service) != *held);
        (services.into_keys().collect(), trusted)
    }

    /// Returns the winning Ingress settings for each port of a Service.
    fn effective_settings(&self, objects: &Objects, service: &Key) -> Vec<Option<UpstreamSettings>> {
        let ports = objects.service(&service.namespace, &service.name).into_iter().flat_map(|(_, found)| &found.ports);
        ports.map(|port| self.services.get(service)?.ingress_winner(port)).collect()
    }

    /// Replaces the settings that an Ingress declares.
    fn replace_ingress(&mut self, ingress: &Key, now: Vec<IngressPortSettings>) {
        for said in self.by_ingress.remove(ingress).unwrap_or_default() {
            self.bundles.remove(said.bundles());
            let Some(ports) = self.services.get_mut(&said.service) else { continue };
            let Some(ranked) = ports.from_ingresses.get_mut(&said.port) else { continue };
            ranked.remove(&said.rank());
            if ranked.is_empty() {
                ports.from_ingresses.remove(&said.port);
            }
            if *ports == Ports::default() {
                self.services.remove(&said.service);
            }
        }
        for said in &now {
            self.bundles.add(said.bundles());
            let ports = self.services.entry(said.service.clone()).or_default();
            ports.from_ingresses.entry(said.port.clone()).or_default().insert(said.rank(), said.settings.clone());
        }
        if !now.is_empty() {
            self.by_ingress.insert(ingress.clone(), now);
        }
    }

    /// Returns the key of a target Service. Other kinds of target get a finding.
    fn target(&mut self, meta: &Meta, target: &PolicyTarget, field: &str) -> Option<Key> {
        if !target.group.is_empty() || target.kind != ObjectKind::Service.name() {
            let message = format!("a target of kind {} is not supported; name a Service", target.kind);
            self.findings.push(codes::POLICY_TARGET.at(&meta.object, format!("{field}.kind"), message));
            return None;
        }
        Some(Key::new(Kind::Service, &meta.object.namespace, &target.name))
    }

    /// Returns the CAs that a policy trusts (`None` for an unknown well-known set), and the first unresolved reference.
    fn authorities(
        &mut self,
        objects: &Objects,
        meta: &Meta,
        policy: &BackendTlsPolicy,
    ) -> (Option<Authorities>, ConditionFailure) {
        match policy.well_known.as_deref() {
            Some("System") => return (Some(Authorities::System), None),
            Some(other) => {
                let message = format!("{other:?} is not supported; use System");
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
                Err(CertificateRefError { code, part, reason, message, last_good: kept }) => {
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

/// Returns the CAs that an Ingress trusts for its backends, and a finding if the reference does not resolve.
pub(crate) fn trusted_by(objects: &Objects, (meta, ingress): IngressEntry<'_>) -> (Authorities, Option<Finding>) {
    let reference = ingress.options.pods.as_ref().and_then(|tls| tls.authorities.as_ref());
    match reference.map(|reference| bundle(objects, &meta.object, reference)) {
        None => (Authorities::Anybody, None),
        Some(Ok(key)) => (Authorities::Bundles(vec![key]), None),
        Some(Err(CertificateRefError { code, message, last_good: kept, .. })) => {
            let kept = kept.into_iter().map(|key| *key).collect();
            (Authorities::Bundles(kept), Some(code.at(&meta.object, SECRET_FIELD, message)))
        }
    }
}

/// Returns the certificate that an Ingress presents to its backends, and a finding if its Secret is unusable.
pub(crate) fn presented_by(objects: &Objects, (meta, ingress): IngressEntry<'_>) -> (Option<Key>, Option<Finding>) {
    let Some(tls) = &ingress.options.pods else { return (None, None) };
    let Some(secret) = &tls.secret else { return (None, None) };
    match certificate(objects, meta, secret) {
        Ok(key) => (Some(key), None),
        Err(CertificateRefError { code, message, last_good: kept, .. }) => {
            // The Secret may hold only CAs, and `trusted_by` reports on one that it needs.
            let is_reported = tls.authorities.is_none() && bundle(objects, &meta.object, secret).is_err();
            let then = if kept.is_some() { "" } else { "; no client certificate is presented to pods" };
            let finding = is_reported.then(|| code.at(&meta.object, SECRET_FIELD, format!("{message}{then}")));
            (kept.map(|key| *key), finding)
        }
    }
}

/// Returns the settings that an Ingress declares for its backends.
fn ingress_settings(objects: &Objects, (meta, ingress): IngressEntry<'_>) -> Vec<IngressPortSettings> {
    if !ingress.options.sets_backend_protocol() {
        return Vec::new();
    }
    let (authorities, _) = trusted_by(objects, (meta, ingress));
    let (client_certificate, _) = presented_by(objects, (meta, ingress));
    let of = |backend: &BackendRef| {
        let service = Key::new(Kind::Service, &meta.object.namespace, &backend.name);
        // Verifying a certificate requires a server name.
        let name = || match authorities {
            Authorities::Anybody => String::new(),
            _ => format!("{}.{}.svc", service.name, service.namespace),
        };
        let tls = ingress.options.pods.as_ref().map(|tls| BackendTls {
            hostname: tls.name.clone().unwrap_or_else(name),
            names: Vec::new(),
            authorities: authorities.clone(),
            client_certificate: client_certificate.clone(),
            any_gateway: false,
        });
        let spoken = UpstreamSettings { app: ingress.options.app.unwrap_or_default(), tls };
        Some(IngressPortSettings {
            by: RouteCandidate::new(&key(meta), meta.created),
            service,
            port: backend.port.clone()?,
            settings: spoken,
        })
    };
    ingress.paths.iter().map(|path| &path.backend).chain(&ingress.default_backend).filter_map(of).collect()
}

/// Returns the field and message if a target's Service or port does not exist.
fn not_found(objects: &Objects, service: &Key, target: &PolicyTarget) -> Option<(&'static str, String)> {
    let Some((_, found)) = objects.service(&service.namespace, &service.name) else {
        return Some((".name", format!("{service} does not exist")));
    };
    let section = target.section.as_ref().filter(|name| found.ports.iter().all(|port| port.name != **name))?;
    let message = format!("{service} has no port named {section:?}, so this target enables TLS for no port");
    Some((".sectionName", message))
}

/// Returns a Gateway as an ancestor in a policy's status.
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

impl ValidatedPolicy {
    fn status(&self, users: &ServiceAncestors) -> ObjectStatus {
        let ancestors = self.services.iter().flat_map(|service| users.of(service));
        // The Gateway of an IngressClass has no namespace and is not an object that a status could name.
        let ancestors: BTreeSet<&Key> = ancestors.filter(|gateway| !gateway.namespace.is_empty()).collect();
        let parents: Vec<ParentStatus> = ancestors.into_iter().map(ancestor).collect();
        let conditions = parents.iter().flat_map(|parent| self.conditions(&parent.scope)).collect();
        ObjectStatus { parents, ..status(&self.meta, None, conditions) }
    }

    fn conditions(&self, scope: &str) -> [Condition; 2] {
        [
            match &self.accepted {
                Some((reason, message)) => condition_false(scope, ACCEPTED, reason, message.clone()),
                None => condition_true(scope, ACCEPTED, "Accepted"),
            },
            match &self.resolved {
                Some((reason, message)) => condition_false(scope, RESOLVED_REFS, reason, message.clone()),
                None => condition_true(scope, RESOLVED_REFS, "ResolvedRefs"),
            },
        ]
    }
}
