//! Builds a stand-in for a Service or Secret that was not read. Its content follows from its name and its referrers.

use std::collections::BTreeSet;

use meshgate_api::translation::translate;
use meshgate_core::htpasswd;
use meshgate_core::intent::{BasicAuthOptions, Certificate, Passwords, PortRef};
use meshgate_core::object::{Meta, Object, ObjectRef, Spec};
use serde_json::json;

/// What the referrers of an object expect of it.
#[derive(Default)]
pub struct Expected {
    /// The ports of a Service that are given by number.
    pub port_numbers: BTreeSet<u16>,
    /// The ports of a Service that are given by name.
    pub port_names: BTreeSet<String>,
    /// The hosts of a certificate.
    pub hosts: BTreeSet<String>,
    /// The start of its password file, if it has one.
    pub passwords: Option<&'static [u8]>,
    /// The keys of an opaque Secret.
    pub keys: BTreeSet<String>,
}

impl Expected {
    /// Adds a port.
    pub fn port(&mut self, port: &PortRef) {
        match port {
            PortRef::Number(number) => self.port_numbers.insert(*number),
            PortRef::Name(name) => self.port_names.insert(name.clone()),
        };
    }

    /// Expects the users of an Ingress's `auth-secret`, in the form that it names.
    pub fn users(&mut self, options: &BasicAuthOptions) {
        self.passwords = Some(if options.is_map { htpasswd::FROM_MAP } else { b"" });
    }

    /// A Service with the expected ports and those that a URL implies, over both TCP and UDP.
    pub fn service(&self, name: &ObjectRef) -> Option<Object> {
        let numbers = BTreeSet::from_iter(self.port_numbers.iter().copied().chain([80, 443]));
        let free = (1..=u16::MAX).rev().filter(|number| !numbers.contains(number));
        let named = self.port_names.iter().cloned().zip(free);
        let numbered = numbers.iter().map(|number| (port_name(*number), *number));
        let ports = Vec::from_iter(numbered.chain(named).map(|(name, port)| json!({"name": name, "port": port})));
        let metadata = json!({"namespace": &*name.namespace, "name": &*name.name});
        let manifest = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": ports}});
        let mut object = translate(manifest, "").object?;
        if let Spec::Service(service) = &mut object.spec {
            let mut udp = service.ports.clone();
            udp.iter_mut().for_each(|port| port.protocol = "UDP".to_owned());
            service.ports.extend(udp);
        }
        Some(object)
    }

    /// A Secret of the expected type.
    pub fn secret(&self, name: &ObjectRef) -> Object {
        let content = format!("{}/{}", name.namespace, name.name).into_bytes();
        let spec = if let Some(start) = self.passwords {
            Spec::Passwords(Passwords::Plain([start, &content, b":{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA="].concat()))
        } else if self.keys.is_empty() {
            // The compiler compares certificates, but does not parse them.
            Spec::Certificate(Certificate {
                key_hash: *blake3::hash(&content).as_bytes(),
                chain: vec![content.clone()],
                dns_names: self.hosts.iter().cloned().collect(),
                not_after: i64::MAX,
                authorities: vec![content],
                revocations: Vec::new(),
            })
        } else {
            let value = |key: &str| Passwords::Plain([&content[..], b"/", key.as_bytes()].concat());
            Spec::OpaqueSecret(self.keys.iter().map(|key| (key.clone(), value(key))).collect())
        };
        object(name, spec)
    }
}

/// An object without other metadata than its name.
pub fn object(name: &ObjectRef, spec: Spec) -> Object {
    Object::new(Meta::new(name.clone()), spec)
}

/// Whether the stand-in of a Service has this number for a port that is known only by its name.
pub fn is_guessed(service: &Object, number: u16) -> bool {
    let Spec::Service(service) = &service.spec else { return false };
    service.ports.iter().any(|port| port.port == number && port.name != port_name(number))
}

fn port_name(number: u16) -> String {
    format!("assumed-{number}")
}
