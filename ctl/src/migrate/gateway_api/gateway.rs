//! Generates the Gateway that replaces a class, and the ListenerSets for the certificates of its Ingresses.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::object::{ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{HostPattern, Key};
use serde_json::{Map, Value, json};

use super::class_settings::ClassSettings;
use super::host::Converted;
use super::hosts::Class;
use super::objects::{Objects, shortened};
use super::policy::compact;
use super::source::Source;
use crate::migrate::inventory::entries;

/// The CRD's limit for a ListenerSet.
const MAX_LISTENERS: usize = 64;

/// The starts of the annotations that make cert-manager issue a certificate.
const CERT_MANAGER: [&str; 3] = ["cert-manager.io/", "acme.cert-manager.io/", "kubernetes.io/tls-acme"];

/// The objects whose listeners replace those of a class. A route names no listener, because its hostnames select them.
pub struct Listeners {
    /// The Gateway, which has the listener for plain HTTP.
    pub gateway: ObjectRef,
    /// The Gateway or ListenerSet of each TLS host.
    pub https: BTreeMap<HostPattern, ObjectRef>,
    /// The objects that the Gateway needs.
    pub companions: Vec<ObjectRef>,
}

/// The `parentRef` of a route in the namespace `from`.
pub fn parent_ref(parent: &ObjectRef, from: &str) -> Value {
    compact(json!({
        "kind": (parent.kind != ObjectKind::Gateway).then_some(parent.kind.name()),
        "namespace": Some(&*parent.namespace).filter(|namespace| *namespace != from),
        "name": &*parent.name,
    }))
}

/// Generates the objects of one class.
pub struct GatewayWriter<'a> {
    /// The input.
    pub source: &'a Source<'a>,
    /// The class.
    pub class: &'a Class<'a>,
    /// Its converted settings.
    pub settings: &'a ClassSettings,
}

impl GatewayWriter<'_> {
    /// Adds the Gateway, and the listeners that the converted hosts need.
    pub fn write(&self, hosts: &BTreeMap<&HostPattern, &Converted>, out: &mut Objects<'_>) -> Listeners {
        let mut users: BTreeMap<&HostPattern, BTreeSet<&str>> = BTreeMap::new();
        for (host, converted) in hosts {
            for tls_host in self.class.tls_hosts(host) {
                users.entry(tls_host).or_default().extend(converted.entries.iter().map(|it| &*it.ingress.namespace));
            }
        }
        let mut listeners = self.gateway(out);
        let claimants = self.claimants();
        let mut sets: BTreeMap<ObjectRef, Vec<&HostPattern>> = BTreeMap::new();
        for &host in users.keys().filter(|host| ***host != HostPattern::Any) {
            let Some(secret) = self.certificates(host).first() else { continue };
            let secret = ObjectRef::new(ObjectKind::Secret, &secret.namespace, &secret.name);
            sets.entry(claimants.get(&secret).cloned().unwrap_or(secret)).or_default().push(host);
        }
        for (owner, hosts) in &sets {
            for hosts in hosts.chunks(MAX_LISTENERS) {
                let is_shared = |host: &HostPattern| users[host].iter().any(|user| **user != *owner.namespace);
                let declared = hosts.iter().map(|host| self.listener(host, &owner.namespace, is_shared(host)));
                let gateway = &listeners.gateway;
                let parent = json!({"namespace": &*gateway.namespace, "name": &*gateway.name});
                let spec = json!({"parentRef": parent, "listeners": Vec::from_iter(declared)});
                let wanted = ObjectRef::new(ObjectKind::ListenerSet, &owner.namespace, &owner.name);
                let set = out.add_for(&owner.name, &wanted, spec);
                out.annotate(&set, self.cert_manager_annotations(owner));
                listeners.https.extend(hosts.iter().map(|&host| (host.clone(), set.clone())));
            }
        }
        listeners
    }

    fn gateway(&self, out: &mut Objects<'_>) -> Listeners {
        let ClassSettings { namespace, gateway_class, parameters, policy, .. } = self.settings;
        let named = |kind, suffix: &str| ObjectRef::new(kind, namespace, &format!("{}{suffix}", self.class.name));
        // A class is open to the Ingresses of all namespaces.
        let everybody = json!({"namespaces": {"from": "All"}});
        let mut listeners = vec![json!({"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": everybody})];
        let has_default = self.class.certificates.contains_key(&HostPattern::Any);
        listeners.extend(has_default.then(|| self.listener(&HostPattern::Any, namespace, true)));
        let mut spec =
            json!({"gatewayClassName": gateway_class, "allowedListeners": everybody, "listeners": listeners});
        let mut companions = Vec::new();
        if !parameters.is_empty() {
            let name = out.add(&named(ObjectKind::GatewayParameters, "-gateway"), json!(parameters));
            let reference = json!({"group": name.kind.group(), "kind": name.kind.name(), "name": &*name.name});
            spec["infrastructure"] = json!({"parametersRef": reference});
            companions.push(name);
        }
        let gateway = out.add(&named(ObjectKind::Gateway, "-gateway"), spec);
        if !policy.is_empty() {
            let mut spec = json!(policy);
            spec["targetRefs"] = json!([target(&gateway)]);
            companions.push(out.add(&named(ObjectKind::RoutePolicy, "-gateway"), spec));
        }
        companions.extend(self.authorization_policies(&gateway, out));
        let https = BTreeMap::from_iter(has_default.then(|| (HostPattern::Any, gateway.clone())));
        Listeners { gateway, https, companions }
    }

    /// Adds a copy for the Gateway of each AuthorizationPolicy that targets the class.
    fn authorization_policies(&self, gateway: &ObjectRef, out: &mut Objects<'_>) -> Vec<ObjectRef> {
        let mut copies = Vec::new();
        for (key, resource) in self.source.compiled.resources() {
            if let Resource::AuthorizationPolicy(policy) = resource
                && policy.rules.classes.iter().any(|class| **class == *self.class.name)
            {
                let named = |name: &str| ObjectRef::new(ObjectKind::AuthorizationPolicy, &key.namespace, name);
                let mut spec = self.source.manifest(&named(&key.name))["spec"].as_object().cloned().unwrap_or_default();
                spec.insert("targetRefs".to_owned(), json!([target(gateway)]));
                let copy = out.add(&named(&format!("{}-{}", key.name, gateway.name)), spec.into());
                let audit = policy.audit.then(|| ("meshgate.dev/audit".to_owned(), json!("true")));
                out.annotate(&copy, Map::from_iter(audit));
                copies.push(copy);
            }
        }
        copies
    }

    fn certificates(&self, host: &HostPattern) -> &[Key] {
        self.class.certificates.get(host).copied().unwrap_or_default()
    }

    /// An HTTPS listener of an object in the namespace `own`.
    fn listener(&self, host: &HostPattern, own: &str, is_shared: bool) -> Value {
        let reference = |secret: &Key| {
            compact(json!({"name": &*secret.name, "namespace": Some(&*secret.namespace).filter(|it| *it != own)}))
        };
        let certificates = Vec::from_iter(self.certificates(host).iter().map(reference));
        let options = Some(&self.settings.tls_options).filter(|options| !options.is_empty());
        compact(json!({
            "name": section(host),
            "hostname": hostname(host),
            "port": 443,
            "protocol": "HTTPS",
            "tls": compact(json!({"certificateRefs": certificates, "options": options})),
            "allowedRoutes": is_shared.then(|| json!({"namespaces": {"from": "All"}})),
        }))
    }

    /// The Ingress after which the ListenerSet of each Secret is named. cert-manager needs all hosts of a Secret in one
    /// object, so this is one Ingress for each: the first that has its annotations, or else the first.
    fn claimants(&self) -> BTreeMap<ObjectRef, ObjectRef> {
        let members: BTreeSet<_> = self.class.hosts.values().flat_map(|host| &host.ingresses).collect();
        let mut members = Vec::from_iter(members);
        members.sort_by_cached_key(|ingress| self.cert_manager_annotations(ingress).is_empty());
        let mut claimants = BTreeMap::new();
        for name in members {
            let Some(Spec::Ingress(ingress)) = self.source.objects.get(name).map(|it| &it.spec) else { continue };
            for secret in ingress.tls.iter().filter_map(|tls| tls.secret.as_ref()) {
                claimants.entry(ObjectRef::new(ObjectKind::Secret, &name.namespace, secret)).or_insert(name.clone());
            }
        }
        claimants
    }

    fn cert_manager_annotations(&self, ingress: &ObjectRef) -> Map<String, Value> {
        let all = entries(&self.source.manifest(ingress)["metadata"]["annotations"]);
        let carried = all.filter(|(key, _)| CERT_MANAGER.iter().any(|start| key.starts_with(start)));
        carried.map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

fn target(object: &ObjectRef) -> Value {
    json!({"kind": object.kind.name(), "group": object.kind.group(), "name": &*object.name})
}

/// The `hostname` of a listener or route; `None` for all hosts.
pub fn hostname(host: &HostPattern) -> Option<String> {
    (*host != HostPattern::Any).then(|| host.to_string())
}

/// A host as part of a name.
pub fn slug(host: &HostPattern) -> String {
    hostname(host).map_or_else(|| "any-host".to_owned(), |name| name.replace('*', "wildcard"))
}

fn section(host: &HostPattern) -> String {
    if *host == HostPattern::Any { "https".to_owned() } else { shortened(&slug(host)) }
}
