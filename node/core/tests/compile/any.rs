//! Generators for objects of every kind. Each is a function of a few numbers, so that failures shrink well.

use meshgate_core::intent::*;
use meshgate_core::snapshot::{
    AppProtocol, ClientValidationMode, HttpMatch, PathMatch, RpcMatch, StringMatch, ValueMatch,
};

use crate::any_policy;
use crate::fixtures::*;

/// A source of small choices.
pub struct Bits(u64);

impl Bits {
    pub fn below(&mut self, limit: u64) -> usize {
        let choice = self.0 % limit;
        self.0 /= limit;
        usize::try_from(choice).expect("limits are small")
    }

    pub fn one<'a, T: ?Sized>(&mut self, of: &[&'a T]) -> &'a T {
        of[self.below(of.len() as u64)]
    }

    pub fn maybe(&mut self) -> bool {
        self.below(2) == 0
    }
}

const NAMESPACES: [&str; 2] = ["a", "b"];
const HOSTS: [&str; 5] = ["x.com", "*.x.com", "y.x.com", "*", "*.y.x.com"];
const CLASSES: [&str; 2] = ["meshgate", "other"];

pub fn name(bits: &mut Bits, of: &[&str]) -> String {
    format!("{}/{}", bits.one(&NAMESPACES), bits.one(of))
}

fn some_namespaces(bits: &mut Bits) -> AllowedNamespaces {
    match bits.below(3) {
        0 => AllowedNamespaces::Same,
        1 => AllowedNamespaces::All,
        _ => AllowedNamespaces::Selector(LabelSelector { requirements: vec![LabelRequirement::Exists("team".into())] }),
    }
}

fn some_listeners(bits: &mut Bits, clients: &Frontend) -> Vec<Listener> {
    let count = bits.below(4);
    let listener = |_| {
        let protocol = bits.one(&["HTTP", "HTTPS", "HTTP", "TLS", "TCP", "UDP"]);
        let text = format!("{} {protocol} {}", bits.one(&["l", "m"]), 80 + bits.below(2));
        let mut listener = tls(&text, &[bits.one(&["cert", "a/cert", "b/cert"])]);
        listener.hostname = [None, Some("*.x.com"), Some("x.com")][bits.below(3)].map(Into::into);
        listener.allowed_namespaces = some_namespaces(bits);
        listener.tls_terminate = protocol != "TLS" || bits.maybe();
        listener.clients = clients.of(listener.port).filter(|_| protocol == "HTTPS").cloned();
        listener
    };
    (0..count).map(listener).collect()
}

fn some_gateway(bits: &mut Bits) -> Object {
    let name = name(bits, &["g", "h"]);
    let class = bits.one(&CLASSES).into();
    let allowed_listeners = if bits.maybe() { AllowedNamespaces::None } else { some_namespaces(bits) };
    let client_certificate = bits.maybe().then(|| reference("Secret", "cert"));
    let validation = ClientValidation {
        field: "spec.tls.frontend.default.validation".into(),
        refs: vec![reference("ConfigMap", "ca")],
        mode: ClientValidationMode::AllowValidOnly,
    };
    let frontend = Frontend { default: (bits.below(4) == 0).then_some(validation), ..Frontend::default() };
    let spec = Gateway {
        listeners: some_listeners(bits, &frontend),
        class,
        client_certificate,
        frontend,
        allowed_listeners,
        parameters: None,
        is_default: bits.below(4) == 0,
        addresses: Vec::new(),
        infrastructure: Infrastructure::default(),
    };
    object(ObjectKind::Gateway, &name, Spec::Gateway(spec))
}

fn some_listener_set(bits: &mut Bits) -> Object {
    let name = name(bits, &["s", "g"]);
    let parent = parent(&self::name(bits, &["g", "h"]));
    let created = bits.below(2) as i64;
    let spec = ListenerSet { parent, listeners: some_listeners(bits, &Frontend::default()) };
    born(object(ObjectKind::ListenerSet, &name, Spec::ListenerSet(spec)), created)
}

/// One of the usual Gateways, whose listeners mostly stay while a few come, go or move.
fn some_edited_gateway(bits: &mut Bits) -> Object {
    let all = ["l HTTP 80", "n HTTP 81 x.com", "o HTTP 81 *.y.x.com", "p TCP 82", "q HTTP 80 y.x.com"];
    let mut listeners: Vec<Listener> = all.into_iter().filter(|_| bits.below(4) > 0).map(listener).collect();
    listeners.push(tls("m HTTPS 443 *.x.com", &["cert"]));
    listeners[0].allowed_namespaces = some_namespaces(bits);
    if bits.below(8) == 0 {
        listeners.reverse();
    }
    let mut object = gateway(&name(bits, &["g"]), listeners);
    if let Spec::Gateway(gateway) = &mut object.spec {
        gateway.allowed_listeners = AllowedNamespaces::All;
        gateway.is_default = bits.below(4) > 0;
    }
    object
}

/// The ListenerSet that routes name, on one of the usual Gateways.
fn some_edited_listener_set(bits: &mut Bits) -> Object {
    let all = ["l HTTP 83 x.com", "n HTTP 80 *.x.com", "o HTTP 81 x.com"];
    let listeners = all.into_iter().filter(|_| bits.maybe()).map(listener).collect();
    let spec = ListenerSet { parent: parent(&name(bits, &["g"])), listeners };
    object(ObjectKind::ListenerSet, &name(bits, &["g"]), Spec::ListenerSet(spec))
}

/// The usual GatewayClass, with parameters that affect how routes compile.
fn some_class_parameters(bits: &mut Bits) -> Object {
    if bits.maybe() {
        let mut parameters = GatewayParameters { full_header_match: Some(bits.maybe()), ..Default::default() };
        parameters.external.enabled = bits.maybe();
        let mut object = object(ObjectKind::GatewayParameters, "a/gateways", Spec::GatewayParameters(parameters));
        let mut extensions = object.meta.extensions();
        extensions.network_identity = bits.maybe().then(Default::default);
        object.meta.set_extensions(&extensions);
        return object;
    }
    let mut class = gateway_class("meshgate");
    if let Spec::GatewayClass(spec) = &mut class.spec {
        let (group, kind) = (ObjectKind::GatewayParameters.group().into(), "GatewayParameters".into());
        spec.parameters = Some(ObjectReference { group, kind, namespace: Some("a".into()), name: "gateways".into() });
    }
    class
}

fn some_match(bits: &mut Bits, kind: ObjectKind) -> HttpMatch {
    let call = |service| PathMatch::Rpc(Box::new(RpcMatch { service: Some(service), method: None }));
    let path = match (kind, bits.below(4)) {
        (ObjectKind::GrpcRoute, 0) => call(StringMatch::Exact("a.B".into())),
        (ObjectKind::GrpcRoute, 1) => call(StringMatch::Regex("(".into())),
        (ObjectKind::HttpRoute, 0) => PathMatch::Exact("/".into()),
        (ObjectKind::HttpRoute, 1) => PathMatch::Regex("/[a-z]+".into()),
        (ObjectKind::HttpRoute, 2) => PathMatch::Regex("(".into()),
        _ => PathMatch::Prefix("/".into()),
    };
    let bad = vec![ValueMatch { name: "h".into(), value: StringMatch::Regex("[".into()) }];
    let headers = if bits.below(4) == 0 { bad } else { Vec::new() };
    HttpMatch { headers, ..matching(path) }
}

fn some_parent(bits: &mut Bits) -> ParentRef {
    let text = format!("{}{}", name(bits, &["g", "h"]), bits.one(&["", "/l", ":80"]));
    match bits.below(7) {
        0 => ParentRef { kind: "ListenerSet".into(), ..parent(&text) },
        2 => ParentRef { group: String::new(), kind: "Service".into(), name: "web".into(), ..parent(&text) },
        1 => ParentRef { name: DEFAULT_GATEWAYS.into(), namespace: None, ..parent(&text) },
        _ => parent(&text),
    }
}

fn some_route(bits: &mut Bits, kinds: &[ObjectKind]) -> Object {
    let kind = kinds[bits.below(kinds.len() as u64)];
    let name = name(bits, &["r", "s", "t"]);
    let created = bits.below(3) as i64;
    let plain = matches!(kind, ObjectKind::TcpRoute | ObjectKind::UdpRoute);
    let hostnames = if plain { 0 } else { bits.below(3) };
    let hostnames = (0..hostnames).map(|_| bits.one(&HOSTS).to_owned()).collect();
    let parents = (0..1 + bits.below(2)).map(|_| some_parent(bits)).collect();
    let streams = plain || kind == ObjectKind::TlsRoute;
    let rules = (0..if streams { 1 } else { 1 + bits.below(2) }).map(|_| {
        let to = bits.one(&["web:80", "web:81", "a/web:80", "b/web:80"]);
        HttpRule { matches: vec![some_match(bits, kind)], ..rule("/", &[to]) }
    });
    let route = HttpRoute { rules: rules.collect(), parents, hostnames };
    let spec = match kind {
        ObjectKind::GrpcRoute => Spec::GrpcRoute(route),
        ObjectKind::TlsRoute => Spec::TlsRoute(route),
        ObjectKind::TcpRoute => Spec::TcpRoute(route),
        ObjectKind::UdpRoute => Spec::UdpRoute(route),
        _ => Spec::HttpRoute(route),
    };
    born(object(kind, &name, spec), created)
}

fn some_ingress(bits: &mut Bits) -> Object {
    let name = name(bits, &["i", "j"]);
    let class = [None, Some("meshgate"), Some("other")][bits.below(3)];
    let paths: Vec<String> = (0..bits.below(3))
        .map(|_| {
            format!("{} {} {}", bits.one(&["-", "x.com", "www.x.com", "*.x.com"]), bits.one(&["/", "/p"]), "web:80")
        })
        .collect();
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    let object = with_ingress(ingress(&name, class, &paths), |ingress| {
        ingress.default_backend = bits.maybe().then(|| backend("web:80"));
        let names = [&HOSTS[..], &["www.x.com"]].concat();
        let entries = 0..bits.below(3);
        let entry = |_| IngressTls {
            hosts: (0..bits.below(3)).map(|_| bits.one(&names).to_owned()).collect(),
            aliases: vec!["x.com".to_owned(); bits.below(2)],
            secret: Some(bits.one(&["cert", "other"]).into()),
        };
        ingress.tls = entries.map(entry).collect();
        ingress.options.regex = bits.below(4) == 0;
        ingress.options.www = bits.maybe();
        ingress.paths.iter_mut().for_each(|path| path.alias = path.host.is_some() && bits.below(3) == 0);
        let further = ingress.paths.iter().filter(|path| path.alias);
        ingress.options.aliases = further.filter_map(|path| path.host.clone()).collect();
        ingress.options.closes_hosts = bits.below(4) == 0;
        let snippet = bits.one(&["", "", "deny all;", "expires 1d;"]);
        let read = meshgate_core::snippet::read(snippet, meshgate_core::snippet::Scope::Server, &Default::default());
        ingress.options.server_snippet = read.statements;
        ingress.options.app = [None, Some(AppProtocol::H2c)][bits.below(2)];
        let authorities = bits.maybe().then(|| reference("ConfigMap", "ca"));
        ingress.options.pods =
            (bits.below(3) == 0).then(|| UpstreamTlsOptions { authorities, ..UpstreamTlsOptions::default() });
        let share = Canary { weight: 20, total: 100, ..Canary::default() };
        ingress.options.canary = (bits.below(3) == 0).then_some(share);
    });
    born(object, bits.below(2) as i64)
}

fn some_service(bits: &mut Bits) -> Object {
    let ports = [&["80", "81"][..], &["80"], &["http=80", "82"]][bits.below(3)];
    let mut object = service(&name(bits, &["web", "api"]), ports);
    if let Spec::Service(service) = &mut object.spec {
        service.external_name = (bits.below(3) == 0).then(|| "example.com".into());
        service.ports[0].app_protocol = (bits.below(3) == 0).then(|| "https".into());
        if bits.maybe() {
            service.ports.push(ServicePort { protocol: "UDP".into(), ..service.ports[0].clone() });
        }
    }
    with_http_label(object, bits)
}

fn with_http_label(mut object: Object, bits: &mut Bits) -> Object {
    let value = [None, None, Some("enabled"), Some("enabled"), Some("disabled"), Some("yes")][bits.below(6)];
    object.meta.labels.extend(value.map(|value| ("meshgate.dev/http".to_owned(), value.to_owned())));
    object
}

fn some_policy(bits: &mut Bits) -> Object {
    let name = name(bits, &["p", "q"]);
    let target = bits.one(&["web", "web/http"]);
    born(policy(&name, &[target], &[bits.one(&["ConfigMap/ca", "Secret/cert"])]), bits.below(2) as i64)
}

/// A controller's ConfigMap that is also a map of TCP ports.
fn some_config_map(bits: &mut Bits) -> Object {
    let restrictions = vec!["block-cidrs"; bits.below(2)];
    let settings =
        ControllerSettings { restrictions, unenforced: vec!["plugins".into(); bits.below(2)], ..Default::default() };
    let data = [("22".to_owned(), bits.one(&["a/web:80", "b/web:http", "web"]).to_owned())].into();
    object(ObjectKind::ConfigMap, "a/nginx", Spec::ConfigMap(ConfigMap { data, settings: settings.into() }))
}

/// How many kinds [`some_object`] knows; some of them stand for several.
pub const KINDS: u8 = 39;

/// Mostly Ingresses, what they refer to, and routes to the same Services.
pub const OF_INGRESSES: &[u8] = &[1, 4, 4, 4, 4, 4, 4, 5, 7, 7, 13, 18, 19, 20];

/// Mostly IngressClasses, their settings, and their Ingresses.
pub const OF_CLASSES: &[u8] = &[0, 2, 4, 4, 4, 4, 5, 7, 10, 10, 12, 18, 18, 19, 19, 20, 20];

/// Mostly Gateways, ListenerSets and policies, what they refer to, and their routes.
pub const OF_GATEWAYS: &[u8] =
    &[0, 0, 1, 1, 2, 2, 3, 4, 5, 7, 8, 9, 11, 12, 12, 13, 21, 21, 21, 21, 22, 22, 23, 24, 24];

/// Mostly RoutePolicies, what they refer to, and what they are attached to.
pub const OF_ROUTE_POLICIES: &[u8] =
    &[3, 5, 12, 13, 22, 23, 25, 25, 25, 25, 25, 26, 26, 27, 27, 28, 28, 29, 30, 31, 32, 36, 37];

/// Mostly RoutePolicies for Ingresses and their classes.
pub const OF_INGRESS_POLICIES: &[u8] = &[4, 5, 7, 20, 26, 30, 30, 33, 37, 37, 37, 37, 38, 38, 38];

/// Mostly the experimental kinds, what they refer to, and their users.
pub const OF_EXPERIMENTAL: &[u8] =
    &[4, 5, 7, 13, 23, 25, 27, 27, 27, 28, 29, 30, 31, 32, 32, 32, 33, 33, 34, 34, 35, 36];

/// Mostly Services, their namespaces, and what gives their ports TLS or a route.
pub const OF_SERVICES: &[u8] = &[1, 2, 4, 5, 5, 5, 5, 9, 9, 9, 12, 13];

/// Some object of a kind.
pub fn some_object(kind: u8, bits: u64) -> Object {
    let bits = &mut Bits(bits);
    match kind {
        0 => some_gateway(bits),
        1 => some_route(bits, &[ObjectKind::HttpRoute]),
        2 => some_route(bits, &[ObjectKind::HttpRoute, ObjectKind::GrpcRoute]),
        3 => some_route(bits, &[ObjectKind::TlsRoute, ObjectKind::TcpRoute, ObjectKind::UdpRoute]),
        4 => some_ingress(bits),
        5 => some_service(bits),
        6 => slice(&name(bits, &["e", "f"]), [None, Some("web")][bits.below(2)], bits.below(3)),
        7 => secret(&name(bits, &["cert", "other"])),
        8 => {
            let kinds = bits.one(&["Gateway", "HTTPRoute", "GRPCRoute", "ListenerSet"]);
            let from = format!("{kinds} {}", bits.one(&NAMESPACES));
            grant(&name(bits, &["g"]), &from, bits.one(&["Secret", "Service web"]))
        }
        9 => with_http_label(namespace(bits.one(&NAMESPACES), [&[("team", "red")][..], &[]][bits.below(2)]), bits),
        10 => ingress_class(bits.one(&CLASSES), bits.maybe()),
        11 => some_listener_set(bits),
        12 => some_policy(bits),
        13 => bundle(&name(bits, &["ca"])),
        14 => {
            let addresses = vec![[10, 0, 0, 1].into(); bits.below(2)];
            object(ObjectKind::Pod, &name(bits, &["p", "q"]), Spec::Pod(Pod { addresses, ..Pod::default() }))
        }
        15 => object(ObjectKind::NetworkPolicy, &name(bits, &["n"]), Spec::NetworkPolicy(Default::default())),
        16 => {
            let broken = bits.maybe().then(|| "spec.x: is not allowed".to_owned());
            authorization(&name(bits, &["a", "b"]), if bits.maybe() { &["g"] } else { &[] }, broken)
        }
        18 => some_config_map(bits),
        19 => {
            let mut named = || bits.maybe().then(|| ObjectRef::new(ObjectKind::ConfigMap, "a", "nginx"));
            let mut ingress = IngressParameters { config_map: named(), tcp_services: named(), ..Default::default() };
            ingress.default_certificate = bits.maybe().then(|| ObjectRef::new(ObjectKind::Secret, "a", "other"));
            ingress.default_backend = bits.maybe().then(|| ObjectRef::new(ObjectKind::Service, "a", "web"));
            let parameters = GatewayParameters { ingress, ..GatewayParameters::default() };
            object(ObjectKind::GatewayParameters, "a/class", Spec::GatewayParameters(parameters))
        }
        20 => {
            let mut class = ingress_class(bits.one(&CLASSES), bits.maybe());
            if let Spec::IngressClass(spec) = &mut class.spec {
                spec.also.extend((bits.below(4) == 0).then(|| "other".into()));
                if bits.below(4) == 0 {
                    spec.controller = "example.com/other".into();
                }
                let (group, kind) = (ObjectKind::GatewayParameters.group().into(), "GatewayParameters".into());
                spec.parameters =
                    Some(ObjectReference { group, kind, namespace: Some("a".into()), name: "class".into() });
            }
            class
        }
        21 => some_edited_gateway(bits),
        22 => some_edited_listener_set(bits),
        23 => some_class_parameters(bits),
        24 => with_route(some_route(bits, &[ObjectKind::HttpRoute]), |route| {
            route.parents.iter_mut().filter(|to| to.name == "h").for_each(|to| to.name = "g".into());
        }),
        25 => any_policy::some_route_policy(bits, false),
        26 => any_policy::some_secret(bits),
        27 => any_policy::some_route(bits),
        28 => any_policy::with_listener_filters(some_edited_gateway(bits), bits),
        29 => any_policy::with_listener_filters(some_edited_listener_set(bits), bits),
        30 => any_policy::some_parameters(bits),
        31 => any_policy::some_grant(bits),
        32 => any_policy::some_xbackend(bits),
        33 => any_policy::some_traffic_policy(bits),
        34 => any_policy::some_telemetry_policy(bits),
        35 => any_policy::some_pod(bits),
        36 => any_policy::some_alias(bits),
        37 => any_policy::some_ingress(bits),
        38 => any_policy::some_route_policy(bits, true),
        _ => gateway_class(bits.one(&CLASSES)),
    }
}
