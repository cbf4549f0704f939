//! Validates Kubernetes objects and translates them into [`meshgate_core::object`].
//!
//! The defaults and validation rules of the CRDs are applied here, whatever the source. An object that an API server
//! would reject is rejected here too, with a finding that names the field and the allowed values.

mod annotations;
mod authorization;
mod backend;
mod backend_ref;
mod backend_tls;
mod backend_traffic;
mod check;
mod cluster_network_policy;
mod cluster_trust_bundle;
mod config_map;
mod confinement;
mod cors;
pub(crate) mod duration;
mod egress_policy;
mod exposure;
mod external_auth;
mod filters;
pub(crate) mod foreign;
mod gateway;
mod gateway_tls;
mod grpc;
mod inference_pool;
mod ingress;
mod keypair;
mod listener_set;
mod matches;
mod mesh_annotations;
mod meta;
mod mirror;
mod moved_hosts;
mod network;
mod network_policy;
mod newer_fields;
mod parameters;
mod pattern;
mod pem;
mod pod;
mod probe;
mod revocation;
mod route;
mod route_policy;
mod secret;
mod service_import;
mod session;
pub(crate) mod spelling;
pub(crate) mod stand_in;
mod stream;
mod strict;
mod telemetry;
mod unknown_fields;
mod xbackend;

use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef, ObjectRejection, Spec};
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::check::Checker;
use self::foreign::{Facts, ForeignObject};
use self::meta::KindError;
pub use self::meta::{kinds, versions};
pub use self::secret::PrivateKey;
use crate::types;
pub use exposure::reserve_addresses;

/// The end of the finding for an annotation that ingress-nginx ignores too, so that a migration changes nothing.
pub const UNKNOWN_TO_NGINX: &str = "and neither does ingress-nginx 1.x";

/// The finding codes of this crate. They are stable, because users search for them.
pub mod code {
    /// A file cannot be read or is too large.
    pub const FILE: &str = "MG0001";
    /// A document is not valid YAML or JSON.
    pub const SYNTAX: &str = "MG0002";
    /// A file became empty or was truncated.
    pub const CUT_OFF: &str = "MG0003";
    /// meshgate does not read this kind or API version.
    pub const UNKNOWN_KIND: &str = "MG0004";
    /// A document is not a Kubernetes object, or has no usable name.
    pub const UNNAMED: &str = "MG0005";
    /// An object exceeds a size limit, or there are too many objects.
    pub const LIMIT: &str = "MG0006";
    /// An object is declared more than once.
    pub const DUPLICATE: &str = "MG0007";
    /// A field has the wrong type.
    pub const TYPE: &str = "MG0010";
    /// A required field is missing.
    pub const REQUIRED: &str = "MG0011";
    /// A field's value is not allowed.
    pub const VALUE: &str = "MG0012";
    /// Fields contradict each other.
    pub const CONFLICT: &str = "MG0013";
    /// A list is too short or too long.
    pub const COUNT: &str = "MG0014";
    /// A field or annotation is valid, but this version does not support it.
    pub const UNSUPPORTED: &str = "MG0015";
    /// A policy cannot be enforced as written, so it denies all traffic that it applies to.
    pub const DENIES: &str = "MG0016";
    /// A field of an object in a file is misspelt, misplaced or unknown.
    pub const UNKNOWN_FIELD: &str = "MG0017";
    /// A value in a restriction is written like a pattern, or covers more than it seems to.
    pub(crate) const MISLEADING: &str = "MG0018";
    /// A certificate or its key cannot be used.
    pub const CERTIFICATE: &str = "MG0020";
    /// A private key does not belong to its certificate.
    pub const KEY_MISMATCH: &str = "MG0021";
    /// A certificate is expired or not yet valid.
    pub const EXPIRED: &str = "MG0022";
    /// Another implementation's policy or annotation would have protected a route.
    pub const UNPROTECTED: &str = "MG0030";
    /// A class in a file names another controller.
    pub const OTHER_CONTROLLER: &str = "MG0031";
    /// The files have no ready endpoint for a Service that a route uses.
    pub const NO_ENDPOINTS: &str = "MG0032";
    /// The name of a Service's port matches no port of its EndpointSlices.
    pub const PORT_NAME: &str = "MG0033";
}

/// The result of translating one object.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Translated {
    /// The object's name; `None` if meshgate does not read the object or it has no usable name.
    pub name: Option<ObjectRef>,
    /// The translated object. `None` while `name` is set means that it was rejected, and its previous version stays in
    /// use.
    pub object: Option<Object>,
    /// The private key, for a TLS Secret.
    pub key: Option<PrivateKey>,
    /// Errors and warnings about the object.
    pub findings: Vec<Finding>,
    /// The reason for a rejection.
    pub refusal: Option<ObjectRejection>,
}

/// Translates one object, and ignores its unknown fields, which a newer API server may accept. `origin` is copied into
/// the findings; it is `file:line` or empty.
pub fn translate(value: Value, origin: &str) -> Translated {
    match meta::kind_of(&value) {
        Ok(kind) => translate_kind(kind, value, Checker::new(origin)),
        Err(error) => Translated { findings: error.into_finding(&value, origin), ..Translated::default() },
    }
}

/// An object in a file.
pub(crate) enum Manifest {
    /// An object that is meant for meshgate, and its [`stand_in`] if it is rejected.
    Ours(Box<Translated>, Facts, Option<Box<Object>>),
    /// A policy or plugin of another implementation.
    Foreign(ForeignObject),
    /// An object that has nothing to do with routing.
    Unrelated,
}

/// Translates an object from a file. Unlike [`translate`], this checks the names of its fields.
pub(crate) fn translate_manifest(value: Value) -> Manifest {
    match meta::kind_of(&value) {
        Ok(kind) => {
            let mut check = Checker::new("");
            check.from_file = true;
            let facts = Facts::of(kind, &value);
            let source = matches!(kind, ObjectKind::Ingress | ObjectKind::HttpRoute | ObjectKind::GrpcRoute)
                .then(|| value.clone());
            let translated = translate_kind(kind, value, check);
            let stand_in = stand_in::of(&translated, source).map(Box::new);
            Manifest::Ours(Box::new(translated), facts, stand_in)
        }
        Err(error) => match ForeignObject::of(&value) {
            Some(foreign) => Manifest::Foreign(foreign),
            None if matches!(error, KindError::Unknown) && !meta::concerns_routing(&value) => Manifest::Unrelated,
            None => Manifest::Ours(Box::new(translate(value, "")), Facts::default(), None),
        },
    }
}

fn translate_kind(kind: ObjectKind, mut value: Value, mut check: Checker) -> Translated {
    let Some(mut head) = meta::read(&value, kind, &mut check) else {
        return Translated { findings: check.into_findings(), ..Translated::default() };
    };
    check.object = Some(head.object.clone());
    let name = head.object.clone();
    let is_certificate = kind == ObjectKind::Secret && secret::is_tls(&value, &mut check);
    let of_interest = match kind {
        ObjectKind::Secret if is_certificate || secret::has_bundle(&value) => true,
        ObjectKind::Secret if secret::has_passwords(&value) || secret::has_user_map(&value) => true,
        ObjectKind::Secret if secret::has_opaque_type(&value) => {
            let object = Object::new(head, Spec::OpaqueSecret(secret::opaque(&value, &mut check)));
            let findings = check.into_findings();
            return Translated { name: Some(name), object: Some(object), findings, ..Translated::default() };
        }
        ObjectKind::Secret => false,
        ObjectKind::ConfigMap => secret::has_bundle(&value) || config_map::is_of_interest(&value),
        ObjectKind::ExperimentalListenerSet => {
            let message =
                "is ignored, and so are the routes attached to it; use a ListenerSet (Gateway API v1.5 or later)";
            check.warn(code::UNKNOWN_KIND, "", message);
            false
        }
        _ => true,
    };
    if !of_interest {
        return Translated { findings: check.into_findings(), ..Translated::default() };
    }
    // A mistake in an application's ConfigMap is not meshgate's business.
    if check.from_file && (kind != ObjectKind::ConfigMap || secret::has_bundle(&value)) {
        unknown_fields::quote_labels(&mut value, &mut check);
        unknown_fields::check_metadata(&value, &mut check);
        head.labels = meta::labels(&value, &name);
    }
    // Nothing is known about an object whose namespace is unknown. Even a policy must not apply to a wrong one.
    let is_astray = kind.is_namespaced() && check.misspelt_namespace && value["metadata"].get("namespace").is_none();
    let mut key = None;
    let spec = if is_astray { None } else { spec(kind, value, &mut check, is_certificate.then_some(&mut key)) };
    let refused = check.refused || spec.is_none();
    let findings = check.into_findings();
    let generation = head.generation;
    let object = spec.map(|spec| Object::new(head, spec));
    if refused {
        let refusal = Some(refusal(generation, object, &findings));
        return Translated { name: Some(name), findings, refusal, ..Translated::default() };
    }
    Translated { name: Some(name), object, key, findings, refusal: None }
}

/// Builds the rejection that is reported in the object's status. It never includes the contents of a Secret.
fn refusal(generation: u64, draft: Option<Object>, findings: &[Finding]) -> ObjectRejection {
    let message = check::errors(findings);
    let draft =
        draft.filter(|draft| !matches!(draft.spec, Spec::Certificate(_) | Spec::TrustBundle(_) | Spec::Passwords(_)));
    let mut rejection = ObjectRejection::new(generation, message);
    rejection.draft = draft.map(Box::new);
    rejection
}

/// Translates the kind-specific part of an object. `key` is set for a TLS Secret, and receives its private key.
#[deny(clippy::wildcard_enum_match_arm)]
fn spec(kind: ObjectKind, value: Value, check: &mut Checker, key: Option<&mut Option<PrivateKey>>) -> Option<Spec> {
    let alpha2 = value.get("apiVersion").and_then(Value::as_str).is_some_and(|version| version.ends_with("/v1alpha2"));
    Some(match kind {
        ObjectKind::GatewayClass => Spec::GatewayClass(gateway::class(decode(value, check)?, check)),
        ObjectKind::Gateway => Spec::Gateway(gateway::gateway(decode(value, check)?, check).into()),
        ObjectKind::HttpRoute => Spec::HttpRoute(route::route(decode(value, check)?, check)),
        ObjectKind::GrpcRoute => Spec::GrpcRoute(grpc::route(decode(value, check)?, check)),
        ObjectKind::BackendTlsPolicy => Spec::BackendTlsPolicy(backend_tls::policy(decode(value, check)?, check)),
        ObjectKind::ListenerSet => Spec::ListenerSet(listener_set::listener_set(decode(value, check)?, check)),
        ObjectKind::TlsRoute => {
            Spec::TlsRoute(stream::tls(decode::<types::TlsRoute>(value, check)?.spec, alpha2, check))
        }
        ObjectKind::TcpRoute => {
            Spec::TcpRoute(stream::plain(decode::<types::TcpRoute>(value, check)?.spec, alpha2, check))
        }
        ObjectKind::UdpRoute => {
            Spec::UdpRoute(stream::plain(decode::<types::UdpRoute>(value, check)?.spec, alpha2, check))
        }
        ObjectKind::ReferenceGrant => Spec::ReferenceGrant(gateway::grant(decode(value, check)?, check)),
        ObjectKind::IngressClass => Spec::IngressClass(ingress::class(decode(value, check)?, check)),
        ObjectKind::Ingress => Spec::Ingress(ingress::ingress(decode(value, check)?, check).into()),
        ObjectKind::Service => Spec::Service(network::service(decode(value, check)?, check).into()),
        ObjectKind::ServiceImport => Spec::ServiceImport(service_import::import(decode(value, check)?, check).into()),
        ObjectKind::EndpointSlice => Spec::EndpointSlice(network::endpoint_slice(decode(value, check)?, check)),
        ObjectKind::Secret if key.is_none() => match secret::has_bundle(&value) {
            true => Spec::TrustBundle(secret::trust_bundle(decode(value, check)?, check)?),
            false => Spec::Passwords(secret::passwords(decode(value, check)?)),
        },
        ObjectKind::Secret => {
            let has_fallback = secret::has_bundle(&value) && !secret::has_tls_type(&value);
            secret::tls(decode(value, check)?, has_fallback, key?, check)?
        }
        ObjectKind::ConfigMap if !secret::has_bundle(&value) => Spec::ConfigMap(config_map::config_map(&value, check)),
        ObjectKind::ConfigMap => Spec::TrustBundle(secret::config_map(decode(value, check)?, check)?),
        ObjectKind::ClusterTrustBundle => {
            Spec::TrustBundle(cluster_trust_bundle::bundle(decode(value, check)?, check)?)
        }
        ObjectKind::Namespace => {
            if check.from_file {
                unknown_fields::report(&probe::decode::<k8s_openapi::api::core::v1::Namespace>(&value, "").1, check);
            }
            Spec::Namespace
        }
        ObjectKind::GatewayParameters => Spec::GatewayParameters(Box::new(parameters::parameters(value, check)?)),
        ObjectKind::Mesh => Spec::Mesh(gateway::class(decode(value, check)?, check)),
        ObjectKind::Pod => Spec::Pod(pod::pod(value, check)?),
        ObjectKind::NetworkPolicy => Spec::NetworkPolicy(network_policy::policy(value, check)),
        ObjectKind::ClusterNetworkPolicy => {
            Spec::ClusterNetworkPolicy(cluster_network_policy::policy(value, check).into())
        }
        ObjectKind::AuthorizationPolicy => Spec::AuthorizationPolicy(authorization::policy(value, check)),
        ObjectKind::EgressPolicy => Spec::EgressPolicy(egress_policy::policy(value, check)),
        ObjectKind::RoutePolicy => Spec::RoutePolicy(Box::new(route_policy::policy(&value, check))),
        ObjectKind::InferencePool => Spec::InferencePool(inference_pool::pool(decode(value, check)?, check).into()),
        ObjectKind::XBackend => Spec::XBackend(xbackend::backend(decode(value, check)?, check).into()),
        ObjectKind::BackendTrafficPolicy => {
            Spec::BackendTrafficPolicy(backend_traffic::policy(decode(value, check)?, check))
        }
        ObjectKind::TelemetryPolicy => Spec::TelemetryPolicy(telemetry::policy(decode(value, check)?, check).into()),
        ObjectKind::ExperimentalListenerSet => return None,
        _ => return None,
    })
}

/// Decodes an object; a field of the wrong type is reported by its path.
fn decode<T: DeserializeOwned>(value: Value, check: &mut Checker) -> Option<T> {
    let decoded = if check.from_file {
        let (decoded, unknown) = probe::decode(&value, "");
        unknown_fields::report(&unknown, check);
        decoded
    } else {
        probe::decode_known(&value)
    };
    match decoded {
        Ok(object) => Some(object),
        Err(error) => {
            let secret = check.object.as_ref().is_some_and(|object| object.kind == ObjectKind::Secret);
            let message = match secret {
                // The decoder's message might quote secret data.
                true => "has the wrong type, or is not base64".to_owned(),
                false => error.message(),
            };
            check.refuse(code::TYPE, error.path(), message);
            None
        }
    }
}

/// Creates a finding that belongs to no named object.
pub(crate) fn unnamed(code: &'static str, severity: Severity, message: String, origin: &str) -> Finding {
    let mut finding = Finding::new(code, severity, message);
    finding.origin = origin.to_owned();
    finding
}

/// Attributes a finding to a field of an object.
pub(crate) fn about(object: &ObjectRef, field: &str, mut finding: Finding) -> Finding {
    finding.object = Some(object.clone());
    finding.field = field.to_owned();
    finding
}

/// Rejects an object as a whole, for example for its size. The finding names the object if it has a usable name.
/// A RoutePolicy closes its targets instead.
pub(crate) fn refuse(value: &Value, code: &'static str, message: String) -> Translated {
    let mut check = Checker::new("");
    if let Ok(kind) = meta::kind_of(value)
        && let Some(head) = meta::read(value, kind, &mut check)
    {
        let name = Some(head.object.clone());
        check.object = Some(head.object.clone());
        check.refuse(code, "", message);
        let policy = (kind == ObjectKind::RoutePolicy).then(|| route_policy::invalid(value, false, &mut check));
        let findings = check.into_findings();
        if let Some(policy) = policy.filter(|policy| policy.broken.is_some()) {
            let object = Some(Object::new(head, Spec::RoutePolicy(Box::new(policy))));
            return Translated { name, object, findings, ..Translated::default() };
        }
        let refusal = Some(refusal(head.generation, None, &findings));
        return Translated { name, findings, refusal, ..Translated::default() };
    }
    Translated { findings: vec![unnamed(code, Severity::Error, message, "")], ..Translated::default() }
}
