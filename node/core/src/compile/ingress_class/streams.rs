//! The TCP and UDP ports of a class, from the ConfigMaps that map ports to Services.

use crate::compile::codes;
use crate::compile::gateway::addresses::Allocation;
use crate::compile::objects::store::Objects;
use crate::object::{Finding, IngressParameters, Meta, ObjectRef, StreamTarget};
use crate::snapshot::{Listener, PortSettings, Protocol, TlsHost, Transport};

/// The ports that a class keeps for HTTP, HTTPS and HTTP/3.
const RESERVED: [u16; 2] = [80, 443];

/// The most ports in one map. Each is a socket on every node.
const MAX_PORTS: usize = 1024;

/// One mapped port.
#[derive(Debug)]
pub(crate) struct Stream {
    /// The ConfigMap that maps it.
    pub(crate) map: ObjectRef,
    pub(crate) listener: Listener,
    pub(crate) target: StreamTarget,
}

/// The mapped ports of a class.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    /// The ports that the class asks for, or after [`Streams::keep_allocated`] those that it got.
    pub(crate) ports: Vec<Stream>,
    /// Whether the class asks for any port.
    pub(crate) is_wanted: bool,
}

impl Streams {
    pub(super) fn read(
        objects: &Objects,
        class: &Meta,
        parameters: &IngressParameters,
        findings: &mut Vec<Finding>,
    ) -> Self {
        let mut ports = Vec::new();
        for (name, protocol) in [(&parameters.tcp_services, Protocol::Tcp), (&parameters.udp_services, Protocol::Udp)] {
            let Some(name) = name else { continue };
            let Some(map) = objects.config_map(&name.namespace, &name.name) else {
                let message = format!("{name} is missing or too large, so no {} port is served", protocol.name());
                findings.push(codes::CONFIG_MAP_NOT_FOUND.at(&class.object, "spec.parameters", message));
                continue;
            };
            if map.data.len() > MAX_PORTS {
                let message = format!("has more than {MAX_PORTS} ports, and the others are not served");
                findings.push(codes::SETTING_INVALID.at(name, "data", message));
            }
            for (key, value) in map.data.iter().take(MAX_PORTS) {
                match stream(name, protocol, key, value) {
                    Ok(stream) => ports.push(stream),
                    Err(problem) => {
                        let message = format!("is not served: {problem}");
                        findings.push(codes::SETTING_INVALID.at(name, format!("data[{key:?}]"), message));
                    }
                }
            }
        }
        Streams { is_wanted: !ports.is_empty(), ports }
    }

    /// The ports to allocate.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = (u16, Transport)> {
        self.ports.iter().map(|stream| (stream.listener.port, stream.listener.protocol.transport()))
    }

    /// Drops the ports that the class did not get.
    pub(crate) fn keep_allocated(&mut self, allocation: &Allocation) {
        self.ports.retain(|Stream { listener, .. }| {
            let port = (listener.port, listener.protocol.transport());
            allocation.address.is_some() && !allocation.unavailable_ports.contains_key(&port)
        });
    }

    pub(super) fn listeners(&self) -> impl Iterator<Item = Listener> {
        self.ports.iter().map(|stream| stream.listener.clone())
    }

    /// Every TCP port has its own settings, because the class's PROXY protocol setting is only for HTTP and HTTPS.
    pub(super) fn port_settings(&self) -> Vec<PortSettings> {
        let settings = |Stream { listener, target, .. }: &Stream| PortSettings {
            port: listener.port,
            reads_proxy_header: target.reads_proxy_header,
            sends_proxy_header: target.sends_proxy_header,
        };
        self.ports.iter().filter(|stream| stream.listener.protocol == Protocol::Tcp).map(settings).collect()
    }
}

fn stream(map: &ObjectRef, protocol: Protocol, key: &str, value: &str) -> Result<Stream, &'static str> {
    // Only one spelling of a number is accepted, so that no port occurs twice.
    let port = key.parse::<u16>().ok().filter(|port| *port > 0 && port.to_string() == key);
    let port = port.ok_or("the key must be a port from 1 to 65535")?;
    if RESERVED.contains(&port) {
        return Err("the class uses this port for its Ingresses");
    }
    let target = StreamTarget::parse(value).ok_or("expected NAMESPACE/SERVICE:PORT[:PROXY[:PROXY]]")?;
    let name = format!("{}-{port}", protocol.name().to_ascii_lowercase());
    Ok(Stream { map: map.clone(), listener: Listener { name, port, protocol, ..TlsHost::listener() }, target })
}
