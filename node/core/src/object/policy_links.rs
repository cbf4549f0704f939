//! The links between policies and the objects that they apply to.

use super::{Object, ObjectKind, ObjectRef, Spec};
use crate::intent::{Filter, Listener, PolicyTarget};

impl PolicyTarget {
    /// The object that it names for a policy in `namespace`; `None` if the kind is unknown.
    pub(crate) fn object(&self, namespace: &str) -> Option<ObjectRef> {
        let kind = ObjectKind::ALL.iter().find(|kind| kind.name() == self.kind && kind.group() == self.group)?;
        Some(ObjectRef::new(*kind, if *kind == ObjectKind::IngressClass { "" } else { namespace }, &self.name))
    }
}

impl Spec {
    /// The declared and the selected targets of a RoutePolicy, XBackendTrafficPolicy or XTelemetryPolicy.
    pub(crate) fn targets(&self) -> impl Iterator<Item = &PolicyTarget> {
        match self {
            Spec::RoutePolicy(policy) => policy.targets.iter().chain(&policy.selected_targets),
            Spec::BackendTrafficPolicy(policy) => policy.targets.iter().chain(&[]),
            Spec::TelemetryPolicy(policy) => policy.targets.iter().chain(&[]),
            _ => [].iter().chain(&[]),
        }
    }

    /// The listeners of a Gateway or ListenerSet.
    pub(crate) fn listeners(&self) -> &[Listener] {
        match self {
            Spec::Gateway(gateway) => &gateway.listeners,
            Spec::ListenerSet(set) => &set.listeners,
            _ => &[],
        }
    }
}

impl Filter {
    /// The name of the RoutePolicy in an `ExtensionRef`.
    pub(crate) fn policy(&self) -> Option<&str> {
        if let Filter::Policy { name, .. } = self { Some(name) } else { None }
    }
}

impl Object {
    /// The targets of a policy, or the RoutePolicies that another object names. They need not exist.
    pub(crate) fn policy_links(&self) -> Vec<ObjectRef> {
        let own = &*self.meta.object.namespace;
        let rules = self.spec.as_route().into_iter().flat_map(|route| &route.rules);
        let of_listeners = self.spec.listeners().iter().flat_map(|listener| &listener.filters);
        let default = match &self.spec {
            Spec::GatewayParameters(parameters) => parameters.default_policy.as_deref(),
            _ => None,
        };
        let named = rules.flat_map(|rule| &rule.filters).chain(of_listeners).filter_map(Filter::policy).chain(default);
        let named = named.map(|name| ObjectRef::new(ObjectKind::RoutePolicy, own, name));
        // A policy among the targets of another would look like one that is named.
        let targets = self.spec.targets().filter_map(|target| target.object(own));
        named.chain(targets.filter(|target| target.kind != ObjectKind::RoutePolicy)).collect()
    }
}
