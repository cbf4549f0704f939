//! Generators for RoutePolicies, the experimental kinds, and the objects that use them. They share their names with
//! those of [`crate::any`].

use meshgate_core::intent::*;

use crate::any::{Bits, name};
use crate::fixtures::*;
use crate::policy_fixtures::*;

const POLICIES: [&str; 2] = ["p", "q"];

fn some_backend(bits: &mut Bits) -> BackendRef {
    match bits.one(&["web:80", "api:80", "a/web:80", "x", "x", "a/x"]) {
        service if service.contains(':') => backend(service),
        other => to_xbackend(other),
    }
}

fn some_filters(bits: &mut Bits) -> Vec<Filter> {
    match bits.below(4) {
        0 => vec![extension_ref(bits.one(&POLICIES))],
        1 => vec![external_auth(some_backend(bits))],
        _ => Vec::new(),
    }
}

fn some_provider(bits: &mut Bits) -> ProviderUrl {
    ProviderUrl {
        backend: (bits.below(3) == 0).then(|| some_backend(bits)),
        authorities: vec![reference("ConfigMap", "ca"); bits.below(2)],
        ..provider(bits.one(&["https://id.example", "http://10.0.0.1"]))
    }
}

pub fn some_route_policy(bits: &mut Bits, for_ingresses: bool) -> Object {
    let name = name(bits, &POLICIES);
    let of_gateways =
        ["Gateway g", "Gateway g/l", "ListenerSet g", "HTTPRoute r", "HTTPRoute r/one", "TCPRoute r", "Service web"];
    let all = if for_ingresses { &["Ingress i", "Ingress j"][..] } else { &of_gateways };
    let targets: Vec<&str> = (0..bits.below(3)).map(|_| bits.one(all)).collect();
    let policy = route_policy(&name, &targets, |policy| match bits.below(9) {
        0 => policy.basic_auth = Some(basic_auth(bits.one(&["s", "a/s"]))),
        1 => policy.api_keys = Some(api_keys(&[bits.one(&["s", "a/s"])])),
        2 => policy.jwt = Some(jwt(some_provider(bits))),
        3 => policy.oidc = Some(oidc(some_provider(bits), "s")),
        4 => policy.filters.push(direct_response()),
        5 => policy.filters.push(address_list()),
        6 => policy.error_pages.push(error_page(some_backend(bits))),
        7 => policy.broken = Some("spec.x: is not allowed".into()),
        _ => {}
    });
    born(policy, bits.below(2) as i64)
}

pub fn some_secret(bits: &mut Bits) -> Object {
    let (name, value) = (name(bits, &["s"]), bits.one(&["one", "two"]));
    if bits.maybe() { password_secret(&name, value) } else { opaque_secret(&name, &[("client-secret", value)]) }
}

pub fn some_route(bits: &mut Bits) -> Object {
    let (name, to) = (name(bits, &["r", "s"]), name(bits, &["g"]));
    let first = HttpRule {
        name: bits.maybe().then(|| "one".into()),
        filters: some_filters(bits),
        backends: (0..bits.below(3)).map(|_| some_backend(bits)).collect(),
        ..rule("/", &[])
    };
    with_route(route(&name, &to, &[], vec![first]), |route| match bits.below(6) {
        0 => route.parents[0].kind = "ListenerSet".into(),
        1 => route.parents[0] = ParentRef { name: DEFAULT_GATEWAYS.into(), namespace: None, ..parent(&to) },
        2 => route.parents.push(ParentRef { group: String::new(), kind: "Service".into(), ..parent("a/web") }),
        _ => {}
    })
}

pub fn with_listener_filters(mut object: Object, bits: &mut Bits) -> Object {
    let listeners = match &mut object.spec {
        Spec::Gateway(gateway) => &mut gateway.listeners,
        Spec::ListenerSet(set) => &mut set.listeners,
        other => panic!("{other:?} has no listeners"),
    };
    listeners.iter_mut().take(2).for_each(|listener| listener.filters = some_filters(bits));
    let has_parameters = object.meta.object.kind == ObjectKind::Gateway && bits.below(3) == 0;
    if has_parameters { with_parameters(object, "class") } else { object }
}

/// The parameters that the classes of [`crate::any`] name.
pub fn some_parameters(bits: &mut Bits) -> Object {
    let name = bits.one(&["a/gateways", "a/class"]);
    parameters(name, [None, Some("p"), Some("q")][bits.below(3)], bits.maybe().then_some(&[]))
}

pub fn some_grant(bits: &mut Bits) -> Object {
    let from = bits.one(&["RoutePolicy b", "HTTPRoute b", "Gateway b", "XTelemetryPolicy b", "XBackend b"]);
    kind_grant("a/g", from, bits.one(&["Secret", "Service", "XBackend"]))
}

pub fn some_xbackend(bits: &mut Bits) -> Object {
    xbackend(&name(bits, &["x"]), bits.maybe().then_some("api.example"), |backend| {
        backend.tls = (bits.below(3) == 0).then(validation);
        backend.client_certificate = bits.maybe().then(|| secret_reference(bits.one(&["cert", "a/cert"])));
        backend.session = (bits.below(3) == 0).then(|| session(""));
        backend.unsupported = (bits.below(8) == 0).then(|| ("spec.protocol".into(), "MCP is not supported".into()));
    })
}

pub fn some_traffic_policy(bits: &mut Bits) -> Object {
    let name = name(bits, &POLICIES);
    let targets: Vec<&str> =
        (0..=bits.below(2)).map(|_| bits.one(&["Service web", "XBackend x", "Gateway g"])).collect();
    let session = [None, Some(""), Some("s")][bits.below(3)];
    born(traffic_policy(&name, &targets, if bits.maybe() { 10 } else { 20 }, session), bits.below(2) as i64)
}

pub fn some_telemetry_policy(bits: &mut Bits) -> Object {
    let (name, target) = (name(bits, &POLICIES), bits.one(&["Gateway g", "Gateway g", "Gateway h", "Service web"]));
    born(telemetry_policy(&name, &[target], Some(some_backend(bits))), bits.below(2) as i64)
}

pub fn some_pod(bits: &mut Bits) -> Object {
    labeled_pod(&name(bits, &["p", "q"]), bits.one(&["api", "web"]), if bits.maybe() { 1 } else { 2 }, bits.maybe())
}

/// An ExternalName Service for another Service of the cluster.
pub fn some_alias(bits: &mut Bits) -> Object {
    let mut object = service(&name(bits, &["api"]), &["80"]);
    if let Spec::Service(service) = &mut object.spec {
        service.external_name = Some(bits.one(&["web.a.svc", "web.b.svc"]).into());
    }
    object
}

/// An Ingress on a shared host, which may be a canary or pass TLS through.
pub fn some_ingress(bits: &mut Bits) -> Object {
    let name = name(bits, &["i", "j"]);
    let path = format!("{} {} web:80", bits.one(&["x.com", "x.com", "y.com"]), bits.one(&["/", "/", "/p"]));
    let object = with_ingress(ingress(&name, None, &[&path]), |ingress| match bits.below(4) {
        0 => ingress.options.canary = Some(Canary { weight: 20, total: 100, ..Canary::default() }),
        1 => ingress.options.tls.passthrough = true,
        _ => {}
    });
    born(object, bits.below(2) as i64)
}
