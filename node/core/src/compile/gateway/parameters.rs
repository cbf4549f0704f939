//! Resolves the parameter references of GatewayClasses, Gateways and IngressClasses.

use crate::compile::objects::attached;
use crate::compile::objects::store::Objects;
use crate::compile::{Finding, codes};
use crate::intent::{Gateway, GatewayParameters, Meta, Object, ObjectKind, ObjectRef, ObjectReference, Spec};
use crate::snapshot::{ExternalAccess, Key, MovedHosts, NetworkIdentity, NodeSelector};

/// Resolves a reference from the namespace `own`.
///
/// # Errors
/// Returns a message if the reference does not resolve.
pub(crate) fn resolve<'a>(
    objects: &'a Objects,
    own: &str,
    reference: &ObjectReference,
) -> Result<&'a GatewayParameters, String> {
    let ObjectReference { group, kind, namespace, name } = reference;
    let known = ObjectKind::GatewayParameters;
    if (group.as_str(), kind.as_str()) != (known.group(), known.name()) {
        let of = if group.is_empty() { String::new() } else { format!(" of {group}") };
        return Err(format!("{kind}{of} {name:?} is not supported; refer to a {} of {}", known.name(), known.group()));
    }
    let namespace = namespace.as_deref().unwrap_or(own);
    match objects.get(known, namespace, name).map(|object| &object.spec) {
        Some(Spec::GatewayParameters(parameters)) if !parameters.is_placeholder => Ok(parameters),
        _ if namespace.is_empty() => Err(format!("the reference to {} {name} has no namespace", known.name())),
        _ => Err(format!("{} {namespace}/{name} does not exist or is invalid; create or correct it", known.name())),
    }
}

/// The parameters of a GatewayClass or IngressClass, if it has any.
///
/// # Errors
/// Returns a message if its reference does not resolve.
pub(crate) fn of_class<'a>(
    objects: &'a Objects,
    kind: ObjectKind,
    name: &str,
) -> Result<Option<&'a GatewayParameters>, String> {
    objects.get(kind, "", name).and_then(reference).map(|reference| resolve(objects, "", reference)).transpose()
}

/// The parameter reference of a class or Gateway.
pub(crate) fn reference(object: &Object) -> Option<&ObjectReference> {
    match &object.spec {
        Spec::GatewayClass(class) => class.parameters.as_ref(),
        Spec::IngressClass(class) => class.parameters.as_ref(),
        Spec::Gateway(gateway) => gateway.parameters.as_ref(),
        _ => None,
    }
}

/// The `defaultPolicy` in the parameters of a class or Gateway, and a finding if that policy does not exist.
pub(crate) fn default_policy(objects: &Objects, object: &Object) -> Option<(ObjectRef, Option<Finding>)> {
    let (reference, own) = (reference(object)?, &object.meta.object);
    let parameters = reference.intended_parameters(&own.namespace)?;
    let Spec::GatewayParameters(spec) = &objects.named(&parameters)?.spec else { return None };
    let policy = attached::policy_name(&parameters.namespace, spec.default_policy.as_deref()?);
    // Nobody has named the policy that closes a class whose parameters are lost, and those have their own finding.
    let is_missing = !is_unknown(spec) && objects.named(&policy).is_none();
    let finding = is_missing.then(|| {
        let field = match own.kind {
            ObjectKind::Gateway => "spec.infrastructure.parametersRef",
            ObjectKind::GatewayClass => "spec.parametersRef",
            _ => "spec.parameters",
        };
        codes::ROUTE_POLICY_NOT_FOUND.at(own, field, format!("spec.defaultPolicy: {}", attached::not_found(&policy)))
    });
    Some((policy, finding))
}

/// Whether they stand for lost parameters that may have had any restriction.
fn is_unknown(parameters: &GatewayParameters) -> bool {
    parameters.is_placeholder && parameters.default_policy.as_deref() == Some(GatewayParameters::UNKNOWN_POLICY)
}

/// A Gateway and its class, or an IngressClass.
fn holders<'a>(objects: &'a Objects, gateway: &Key) -> impl Iterator<Item = &'a Object> + use<'a> {
    let own = objects.get(ObjectKind::Gateway, &gateway.namespace, &gateway.name);
    let class = match own.map(|object| &object.spec) {
        Some(Spec::Gateway(declared)) => objects.get(ObjectKind::GatewayClass, "", &declared.class),
        _ => objects.get(ObjectKind::IngressClass, &gateway.namespace, &gateway.name),
    };
    own.into_iter().chain(class)
}

/// The nodes that both a Gateway and its class select, unless that is all of them.
pub(crate) fn node_selector(objects: &Objects, gateway: &Key) -> Option<NodeSelector> {
    let mut requirements = Vec::new();
    for object in intended_for(objects, gateway) {
        if matches!(&object.spec, Spec::GatewayParameters(it) if is_unknown(it)) {
            return Some(NodeSelector::unknown());
        }
        requirements.extend(object.meta.extensions().node_selector.into_iter().flat_map(|it| it.requirements));
    }
    (!requirements.is_empty()).then(|| NodeSelector::new(requirements))
}

/// The GatewayParameters of a Gateway or an IngressClass, the most specific first.
fn objects_of<'a>(objects: &'a Objects, gateway: &Key) -> impl Iterator<Item = &'a Object> + use<'a> {
    let named = |holder: &Object| objects.named(&reference(holder)?.gateway_parameters(&holder.meta.object.namespace)?);
    holders(objects, gateway).filter_map(named)
}

/// The same for restrictions, which a wrong group or kind in a reference must not drop.
fn intended_for<'a>(objects: &'a Objects, gateway: &Key) -> impl Iterator<Item = &'a Object> + use<'a> {
    let named =
        |holder: &Object| objects.named(&reference(holder)?.intended_parameters(&holder.meta.object.namespace)?);
    holders(objects, gateway).filter_map(named)
}

/// The `trustedHops` of a Gateway or an IngressClass. They come from the same parameters as its `trustedProxies`.
pub(crate) fn trusted_hops(objects: &Objects, gateway: &Key) -> Option<u32> {
    let has_proxies = |object: &&Object| matches!(&object.spec, Spec::GatewayParameters(it) if it.parameters.trusted_proxies.is_some());
    objects_of(objects, gateway).find(has_proxies)?.meta.extensions().trusted_hops
}

/// The `networkPolicy` of a Gateway or an IngressClass. A Gateway cannot replace that of its class.
pub(crate) fn network_identity(objects: &Objects, gateway: &Key) -> Option<NetworkIdentity> {
    intended_for(objects, gateway).filter_map(|object| object.meta.extensions().network_identity).last()
}

/// The `accessLogFields` of a Gateway or an IngressClass.
pub(crate) fn log_fields(objects: &Objects, gateway: &Key) -> Vec<String> {
    let mut lists = objects_of(objects, gateway).map(|object| object.meta.extensions().log_fields);
    lists.find(|fields| !fields.is_empty()).unwrap_or_default()
}

/// Whether the parameters of an IngressClass have `ingress.tlsOffloaded`.
pub(crate) fn is_tls_offloaded(objects: &Objects, class: &Key) -> bool {
    objects_of(objects, class).any(|object| object.meta.extensions().is_tls_offloaded)
}

/// The `ingress.movedHosts` of an IngressClass. A Gateway has none.
pub(crate) fn moved_hosts(objects: &Objects, class: &Key) -> Option<MovedHosts> {
    objects_of(objects, class).filter(|_| class.namespace.is_empty()).find_map(|it| it.meta.extensions().moved_hosts)
}

/// Returns a Gateway's parameters, with those of its class as defaults.
///
/// # Errors
/// Returns a message if the Gateway's own reference does not resolve. A bad class reference is reported on the class.
pub(crate) fn of(objects: &Objects, meta: &Meta, gateway: &Gateway) -> Result<GatewayParameters, String> {
    let of_class = of_class(objects, ObjectKind::GatewayClass, &gateway.class).ok().flatten();
    let own = gateway.parameters.as_ref().map(|reference| resolve(objects, &meta.object.namespace, reference));
    let own = own.transpose()?.cloned().unwrap_or_default();
    Ok(match of_class {
        Some(of_class) => own.over(of_class),
        // Only an operator can allow backends outside the cluster.
        None => GatewayParameters { external: ExternalAccess::default(), ..own },
    })
}
