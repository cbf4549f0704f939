//! Compares how the pods and namespaces that both sides have take part in the mesh.

use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind};

use super::changes::Changes;
use super::config::Config;
use super::outcome::Facts;
use super::text;
use crate::output::diff::ALL_HOSTS;

/// Records the differences.
pub fn compare(before: &Config, after: &Config, changes: &mut Changes) {
    for name in before.enrollable.intersection(&after.enrollable) {
        changes.add_declared(ALL_HOSTS, &name.reference(), &describe(before, name), &describe(after, name));
    }
}

fn describe(config: &Config, name: &ObjectRef) -> Facts {
    let kind = if name.kind == ObjectKind::Pod { Kind::Workload } else { Kind::NamespaceMesh };
    let mut facts = Facts::default();
    let Some(resource) = config.resources.get(&Key::new(kind, &name.namespace, &name.name)) else { return facts };
    let enrollment = match &**resource {
        Resource::NamespaceMesh(mesh) if mesh.mode.is_enrolled() => format!("mode {}", mesh.mode),
        Resource::Pod(pod) if pod.workload.mesh.mode.is_enrolled() => {
            let ports = pod.workload.mesh.plain_ports.iter().map(|(transport, port)| format!("{port}/{transport:?}"));
            text::options(&[
                ("mode", Some(pod.workload.mesh.mode.to_string())),
                ("plain ports", Some(text::set(ports).to_lowercase())),
                ("excludes outbound", Some(text::set(&pod.exclusions))),
            ])
        }
        _ => return facts,
    };
    facts.restriction("enrollment", enrollment);
    facts
}
