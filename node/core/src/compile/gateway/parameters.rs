//! Resolves the parameter references of GatewayClasses, Gateways and IngressClasses.

use crate::compile::codes;
use crate::compile::objects::attached;
use crate::compile::objects::store::Objects;
use crate::intent::ObjectReference;
use crate::object::{Finding, Gateway, GatewayParameters, Meta, Object, ObjectKind, ObjectRef, Spec};
use crate::resource::GatewayOptions;
use crate::snapshot::{ExternalAccess, Key, MovedHosts, NodeSelector};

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
        let advice = match kind.as_str() {
            "EnvoyProxy" => ". With that object among its files, `meshctl analyze -f` names the fields to use",
            "ConfigMap" => {
                ". Its field service replaces Istio's key service. The keys for pods have no equivalent, because all \
                 Gateways share one DaemonSet"
            }
            _ => "",
        };
        let ours = format!("{} of {}", known.name(), known.group());
        return Err(format!("{kind}{of} {name:?} is not supported; refer to a {ours}{advice}"));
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
    let parameters = reference.intended_parameters_object(&own.namespace)?;
    let spec = look_up(objects, &parameters)?;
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
    for parameters in intended_for(objects, gateway) {
        if is_unknown(parameters) {
            return Some(NodeSelector::unknown());
        }
        requirements.extend(parameters.node_selector.iter().flat_map(|it| &it.requirements).cloned());
    }
    (!requirements.is_empty()).then(|| NodeSelector::new(requirements))
}

/// The GatewayParameters of a Gateway or an IngressClass, the most specific first.
fn named_by<'a>(objects: &'a Objects, gateway: &Key) -> impl Iterator<Item = &'a GatewayParameters> + use<'a> {
    let name = |holder: &Object| reference(holder)?.parameters_object(&holder.meta.object.namespace);
    holders(objects, gateway).filter_map(name).filter_map(|name| look_up(objects, &name))
}

/// Like [`named_by`], for restrictions, which a wrong group or kind in a reference must not drop.
fn intended_for<'a>(objects: &'a Objects, gateway: &Key) -> impl Iterator<Item = &'a GatewayParameters> + use<'a> {
    let name = |holder: &Object| reference(holder)?.intended_parameters_object(&holder.meta.object.namespace);
    holders(objects, gateway).filter_map(name).filter_map(|name| look_up(objects, &name))
}

fn look_up<'a>(objects: &'a Objects, name: &ObjectRef) -> Option<&'a GatewayParameters> {
    if let Spec::GatewayParameters(parameters) = &objects.named(name)?.spec { Some(parameters) } else { None }
}

/// The options that a Gateway or an IngressClass gets from its GatewayParameters.
pub(crate) fn options(objects: &Objects, gateway: &Key) -> GatewayOptions {
    let log_fields = named_by(objects, gateway).map(|it| &it.log_fields).find(|fields| !fields.is_empty());
    GatewayOptions {
        trusted_hops: trusted_hops(objects, gateway),
        log_fields: log_fields.cloned().unwrap_or_default(),
        generates_request_id: named_by(objects, gateway).find_map(|it| it.generates_request_id).unwrap_or(false),
        node_selector: node_selector(objects, gateway),
        // A Gateway cannot replace the identity that its class sets.
        network_identity: intended_for(objects, gateway).filter_map(|it| it.network_identity.clone()).last(),
        moved_hosts: moved_hosts(objects, gateway),
        replaces_nginx: false,
    }
}

/// The `trustedHops` of a Gateway or an IngressClass. They come from the same parameters as its `trustedProxies`.
pub(crate) fn trusted_hops(objects: &Objects, gateway: &Key) -> Option<u32> {
    named_by(objects, gateway).find(|it| it.parameters.trusted_proxies.is_some())?.trusted_hops
}

/// Whether the parameters of an IngressClass have `ingress.tlsOffloaded`.
pub(crate) fn is_tls_offloaded(objects: &Objects, class: &Key) -> bool {
    named_by(objects, class).any(|it| it.ingress.is_tls_offloaded)
}

/// The `ingress.movedHosts` of an IngressClass. A Gateway has none.
pub(crate) fn moved_hosts(objects: &Objects, class: &Key) -> Option<MovedHosts> {
    named_by(objects, class).filter(|_| class.namespace.is_empty()).find_map(|it| it.ingress.moved_hosts.clone())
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
