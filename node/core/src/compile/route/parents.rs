//! Attaches routes to the listeners of a parent Gateway or ListenerSet.

use crate::compile::codes::{self, Code};
use crate::compile::gateway::attached_routes::ListenerRef;
use crate::compile::gateway::gateways::{Gateways, Parent};
use crate::compile::gateway::listeners::Section;
use crate::compile::matching::hosts::common;
use crate::compile::objects::grants::selected;
use crate::compile::objects::store::Objects;
use crate::intent::{AllowedNamespaces, ParentRef};
use crate::object::{Meta, ObjectKind, ObjectRef};
use crate::snapshot::{Attachment, HostPattern};

/// The result of attaching a route to one parent.
#[derive(Debug)]
pub(crate) enum AttachResult {
    /// The parent belongs to another controller.
    Foreign,
    /// The parent does not exist.
    Missing,
    /// The parent accepts the route.
    Taken {
        /// The attachments for the snapshot. Listeners that are not served are left out.
        attachments: Vec<Attachment>,
        /// All listeners that accept the route, served or not.
        places: Vec<ListenerRef>,
    },
    /// The parent rejects the route.
    Refused {
        /// The finding code.
        code: Code,
        /// Field of the route.
        field: String,
        /// Reason for the condition.
        reason: &'static str,
        /// The message for the user.
        message: String,
    },
}

/// Attaches a route to the parent in `spec.parentRefs[index]`.
pub(crate) fn attach(
    objects: &Objects,
    gateways: &Gateways,
    route: (&Meta, &[HostPattern]),
    reference: &ParentRef,
    index: usize,
) -> AttachResult {
    let (meta, hosts) = route;
    let Some(kind) = kind(reference) else { return AttachResult::Foreign };
    let namespace = reference.namespace.as_deref().unwrap_or(&meta.object.namespace);
    let parent = match kind {
        ObjectKind::ListenerSet => gateways.set(namespace, &reference.name),
        _ => gateways.get(namespace, &reference.name),
    };
    let Some(parent) = parent else {
        let exists = objects.get(kind, namespace, &reference.name).is_some();
        return if exists { AttachResult::Foreign } else { AttachResult::Missing };
    };
    let mut sections: Vec<&Section> = parent.sections.iter().filter(|section| named(reference, section)).collect();
    if sections.is_empty() {
        return no_listener(parent, reference, index);
    }
    sections.retain(|section| allowed(objects, section, namespace, &meta.object));
    if sections.is_empty() {
        return not_allowed(parent, meta, index);
    }
    let mut places = Vec::new();
    let mut attachments = Vec::new();
    for section in &sections {
        let hosts = common(hosts, &section.hostname);
        if hosts.is_empty() {
            continue;
        }
        places.push((parent.object.clone(), section.name.clone()));
        if section.served {
            attachments.push(Attachment { gateway: parent.key.clone(), listener: section.served_as.clone(), hosts });
        }
    }
    if places.is_empty() { no_hostname(parent, hosts, &sections) } else { AttachResult::Taken { attachments, places } }
}

/// Returns the kind of a parent, if it is a Gateway or ListenerSet.
pub(crate) fn kind(reference: &ParentRef) -> Option<ObjectKind> {
    let kinds = [ObjectKind::Gateway, ObjectKind::ListenerSet];
    kinds.into_iter().find(|kind| reference.group == kind.group() && reference.kind == kind.name())
}

fn named(reference: &ParentRef, section: &Section) -> bool {
    reference.section_name.as_ref().is_none_or(|name| *name == section.name)
        && reference.port.is_none_or(|port| port == section.port)
}

/// Returns whether a listener allows a route's kind and namespace. `gateway` is the listener's own namespace.
pub(crate) fn allowed(objects: &Objects, section: &Section, gateway: &str, route: &ObjectRef) -> bool {
    section.kinds.contains(&route.kind)
        && match &section.namespaces {
            AllowedNamespaces::Same => gateway == &*route.namespace,
            AllowedNamespaces::All => true,
            AllowedNamespaces::None => false,
            AllowedNamespaces::Selector(selector) => selected(selector, objects.namespace_labels(&route.namespace)),
        }
}

fn no_listener(parent: &Parent, reference: &ParentRef, index: usize) -> AttachResult {
    let wanted = match (&reference.section_name, reference.port) {
        (Some(name), Some(port)) => format!("listener named {name} on port {port}"),
        (Some(name), None) => format!("listener named {name}"),
        (None, Some(port)) => format!("listener on port {port}"),
        (None, None) => "listener".to_owned(),
    };
    let part = match (&reference.section_name, reference.port) {
        (Some(_), _) => ".sectionName",
        (None, Some(_)) => ".port",
        (None, None) => "",
    };
    let has: Vec<String> =
        parent.sections.iter().map(|section| format!("{} (port {})", section.name, section.port)).collect();
    let has = if has.is_empty() { "no usable listener".to_owned() } else { has.join(", ") };
    AttachResult::Refused {
        code: codes::NO_MATCHING_LISTENER,
        field: format!("spec.parentRefs[{index}]{part}"),
        reason: "NoMatchingParent",
        message: format!("{} has no {wanted}; it has {has}", parent.object),
    }
}

fn not_allowed(parent: &Parent, meta: &Meta, index: usize) -> AttachResult {
    AttachResult::Refused {
        code: codes::NOT_ALLOWED_BY_LISTENERS,
        field: format!("spec.parentRefs[{index}]"),
        reason: "NotAllowedByListeners",
        message: format!(
            "the listeners of {} do not allow {}s of namespace {}; change their allowedRoutes",
            parent.object,
            meta.object.kind.name(),
            meta.object.namespace
        ),
    }
}

fn no_hostname(parent: &Parent, hosts: &[HostPattern], sections: &[&Section]) -> AttachResult {
    let route: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let listeners: Vec<String> = sections.iter().map(|section| section.hostname.to_string()).collect();
    AttachResult::Refused {
        code: codes::NO_MATCHING_HOSTNAME,
        field: "spec.hostnames".to_owned(),
        reason: "NoMatchingListenerHostname",
        message: format!(
            "{} serves {}, which does not match the route's hostnames {}",
            parent.object,
            listeners.join(", "),
            route.join(", ")
        ),
    }
}

/// Returns the scope of a parent's conditions: `namespace/name`, then `/section` and `:port` if given. A ListenerSet or
/// Service is prefixed with its kind. A route may name several parts of one Gateway, and each has its own conditions.
pub(crate) fn scope(meta: &Meta, reference: &ParentRef) -> String {
    let namespace = reference.namespace.as_deref().unwrap_or(&meta.object.namespace);
    let section = reference.section_name.as_ref().map(|name| format!("/{name}")).unwrap_or_default();
    let port = reference.port.map(|port| format!(":{port}")).unwrap_or_default();
    let kinds = [ObjectKind::ListenerSet, ObjectKind::Service].map(ObjectKind::name);
    let kind =
        kinds.into_iter().find(|kind| *kind == reference.kind).map(|kind| format!("{kind} ")).unwrap_or_default();
    format!("{kind}{namespace}/{}{section}{port}", reference.name)
}
