//! Ingresses: classes, listeners by TLS host, rules.

use meshgate_core::compile::{AddressMode, INGRESS_CONTROLLER, Settings};
use meshgate_core::intent::*;
use meshgate_core::snapshot::{
    AppProtocol, Authorities, BackendTarget, BackendTls, Filter, HostPattern, Key, Kind, MovedHosts, PathMatch,
    Resource, SnapshotId,
};
use meshgate_core::table::Table;

use crate::fixtures::*;
use crate::policy_fixtures::{address_list, parameters, route_policy, with_parameters};

const I: ObjectKind = ObjectKind::Ingress;

fn world(more: impl IntoIterator<Item = Object>) -> World {
    let base = [
        ingress_class("meshgate", true),
        service("ns/web", &["http=80"]),
        service("other/web", &["80"]),
        secret("ns/a"),
        secret("ns/b"),
        secret("other/a"),
    ];
    World::of(base.into_iter().chain(more))
}

fn with_tls(object: Object, hosts: &[&str], secret: Option<&str>) -> Object {
    let hosts = hosts.iter().map(ToString::to_string).collect();
    with_ingress(object, |ingress| {
        ingress.tls.push(IngressTls { hosts, aliases: vec![], secret: secret.map(Into::into) })
    })
}

/// Classes, the class that the Ingress names, whether it is served, findings.
type ClassCase = (Vec<Object>, Option<&'static str>, bool, &'static [&'static str]);

#[test]
fn a_class_is_named_or_the_default_one_or_not_ours() {
    let foreign = |is_default| {
        let class = IngressClass { controller: "example.com/other".into(), is_default, also: vec![], parameters: None };
        object(ObjectKind::IngressClass, "foreign", Spec::IngressClass(class))
    };
    let cases: Vec<ClassCase> = vec![
        (vec![ingress_class("ours", false)], Some("ours"), true, &[]),
        (vec![ingress_class("ours", true)], None, true, &[]),
        (vec![ingress_class("ours", false)], None, false, &["MG0401 Ingress ns/i spec.ingressClassName"]),
        (vec![ingress_class("ours", true)], Some("typo"), false, &["MG0102 Ingress ns/i spec.ingressClassName"]),
        (vec![ingress_class("ours", true), foreign(false)], Some("foreign"), false, &[]),
        (vec![ingress_class("ours", false), foreign(true)], None, false, &[]),
        (vec![born(ingress_class("ours", true), 2), born(foreign(true), 1)], None, true, &[]),
        (vec![born(ingress_class("ours", true), 1), born(foreign(true), 2)], None, false, &[]),
    ];
    for (classes, class, served, findings) in cases {
        let ingress = ingress("ns/i", class, &["a.com / web:80"]);
        let world = World::of(classes.clone().into_iter().chain([service("ns/web", &["80"]), ingress]));
        let case = format!("{class:?} of {classes:?}");
        assert_eq!(world.route(Kind::Ingress, "ns/i").is_some(), served, "{case}");
        assert!(world.get(Kind::Gateway, "/ours").is_some(), "a class keeps its address: {case}");
        assert_eq!(world.findings(), findings, "{case}");
    }
}

#[test]
fn on_the_nodes_own_ports_a_class_is_there_once_it_is_used() {
    let settings = Settings { addresses: AddressMode::Host, ..settings() };
    let objects =
        [ingress_class("ours", true), gateway_class("meshgate"), gateway("ns/g", vec![listener("l HTTP 80")])];
    // Were it as old as the Gateway, the name would decide.
    let mut world = World::set(settings, Default::default(), objects.map(|object| put(born(object, 1))).into());
    let there = |world: &World| world.get(Kind::Gateway, "/ours").is_some();
    assert!(!there(&world));
    let other = ingress("ns/i", None, &["a.com / web:80"]);
    world.apply(vec![put(other.clone())]);
    assert!(there(&world));
    world.apply(vec![gone(&other)]);
    assert!(!there(&world));
}

#[test]
fn rules_become_matches_and_the_default_backend_comes_last() {
    let object = with_ingress(
        ingress("ns/i", None, &["a.com /x web:http", "*.b.com /y web:80", "- /z web:80", "a.com /w web:80"]),
        |ingress| {
            ingress.paths[0].path_type = IngressPathType::Exact;
            ingress.paths[1].path_type = IngressPathType::ImplementationSpecific;
            ingress.default_backend = Some(backend("web:80"));
        },
    );
    let world = world([object]);
    let made = world.route(Kind::Ingress, "ns/i").expect("it is served");
    let rules: Vec<String> = made
        .rules
        .iter()
        .map(|rule| {
            let host = rule.host.as_ref().map_or("every".to_owned(), ToString::to_string);
            assert!(matches!(rule.backends[0].target, BackendTarget::Service { port: 80, .. }), "{rule:?}");
            match &rule.matches[0].path {
                PathMatch::Exact(path) => format!("{host} = {path}"),
                PathMatch::Prefix(path) => format!("{host} {path}"),
                PathMatch::TextPrefix(path) => format!("{host} {path}*"),
                PathMatch::Regex(path) => format!("{host} ~ {path}"),
                PathMatch::RegexPrefix(path) => format!("{host} ~* {path}"),
                PathMatch::Rpc(rpc) => format!("{rpc:?}"),
            }
        })
        .collect();
    assert_eq!(rules, ["a.com = /x", "*.b.com /y*", "* /z", "a.com /w", "every /"]);
    assert_eq!(made.rules[1].host, Some(HostPattern::WildcardOneLabel("b.com".into())));
    assert_eq!(world.attachments(Kind::Ingress, "ns/i"), ["http: a.com *.b.com *"]);
    assert_eq!(world.findings(), Vec::<String>::new());
}

/// The TLS hosts as `namespace/class/host: certificate, certificate`, sorted.
fn tls_hosts(world: &World) -> Vec<String> {
    let lines = world.compiler.resources().iter().filter_map(|(key, resource)| {
        let Resource::TlsHost(host) = resource else { return None };
        let keys: Vec<String> = host.certificates.iter().map(ToString::to_string).collect();
        Some(format!("{}/{}: {}", key.namespace, key.name, keys.join(", ")))
    });
    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines
}

#[test]
fn each_tls_host_is_a_resource_and_one_listener_has_their_routes() {
    let first =
        with_tls(ingress("ns/i", None, &["a.com / web:80", "x.b.com / web:80"]), &["a.com", "*.b.com"], Some("a"));
    let first = with_tls(first, &["a.com"], Some("a"));
    let second = with_tls(ingress("other/j", None, &["c.com / web:80", "- /d web:80"]), &[], Some("a"));
    let plain = ingress("ns/k", None, &["a.com /more web:80", "*.com / web:80", "*.org / web:80"]);
    let mut world = world([first.clone(), second.clone(), plain]);
    let listeners = |world: &World| -> Vec<String> {
        let line = |listener: &meshgate_core::snapshot::Listener| {
            let keys: Vec<String> = listener.certificates.iter().map(ToString::to_string).collect();
            format!("{} {} {} {}", listener.name, listener.port, listener.hostname, keys.join(","))
        };
        world.gateway("/meshgate").listeners.iter().map(line).collect()
    };
    assert_eq!(listeners(&world), ["http 80 * ", "https 443 * "]);
    assert_eq!(
        tls_hosts(&world),
        ["/meshgate/*: Secret other/a", "ns/meshgate/*.b.com: Secret ns/a", "ns/meshgate/a.com: Secret ns/a"]
    );
    let attached = |world: &World, name| world.attachments(Kind::Ingress, name);
    assert_eq!(attached(&world, "ns/i"), ["http: a.com x.b.com", "https: a.com x.b.com"]);
    assert_eq!(attached(&world, "other/j"), ["http: c.com *", "https: c.com *"]);
    assert_eq!(attached(&world, "ns/k"), ["http: a.com *.com *.org", "https: a.com *.com *.org"]);

    let newer = world.compiler.resources().clone();
    world.compiler.serve_older_peers(true);
    world.apply(vec![gone(&first)]);
    world.apply(vec![put(first.clone())]);
    let spelled =
        ["https-a.com 443 a.com Secret ns/a", "https-*.b.com 443 *.b.com Secret ns/a", "https 443 * Secret other/a"];
    assert_eq!(listeners(&world)[1..], spelled);
    assert!(tls_hosts(&world).is_empty() && !world.gateway("/meshgate").tls_hosts);
    assert_eq!(attached(&world, "ns/i")[1..], ["https-a.com: a.com", "https-*.b.com: x.b.com", "https: a.com x.b.com"]);
    assert_eq!(attached(&world, "other/j")[1..], ["https-a.com: *", "https-*.b.com: *", "https: c.com *"]);
    assert_eq!(attached(&world, "ns/k")[1..], ["https-a.com: a.com *.com", "https: a.com *.com *.org"]);
    world.compiler.serve_older_peers(false);
    world.apply(Vec::new());
    assert_eq!(world.compiler.resources(), &newer);

    world.apply(vec![gone(&second)]);
    assert_eq!(attached(&world, "ns/i")[1], "https: a.com x.b.com");
    assert_eq!(attached(&world, "ns/k")[1], "https: a.com *.com", "no name of the other has a certificate");
    world.apply(vec![gone(&first)]);
    assert_eq!(listeners(&world), ["http 80 * "]);
    assert_eq!(tls_hosts(&world), Vec::<String>::new());
    assert_eq!(world.get(Kind::Certificate, "ns/a"), None, "nobody refers to it any more");
}

#[test]
fn the_oldest_ingress_chooses_the_certificate_of_a_host() {
    let old = born(with_tls(ingress("other/z", None, &["a.com / web:80"]), &["a.com"], Some("a")), 1);
    let young = born(with_tls(ingress("ns/a", None, &["a.com /x web:80"]), &["a.com"], Some("b")), 2);
    // Not even a further name, nor one of its own namespace behind it.
    let mut third = born(with_tls(ingress("ns/b", None, &["b.com /x web:80"]), &["b.com"], Some("b")), 3);
    third = with_ingress(third, |ingress| ingress.tls[0].aliases.push("a.com".into()));
    let world = world([young, old, third]);
    assert_eq!(tls_hosts(&world), ["ns/meshgate/b.com: Secret ns/b", "other/meshgate/a.com: Secret other/a"]);
    assert_eq!(world.findings(), ["MG0403 Ingress ns/a spec.tls[0].hosts[0]"]);
}

#[test]
fn what_is_wrong_with_an_ingress_is_said_and_the_rest_serves() {
    let plain =
        ingress("ns/i", None, &["a.com / web:80", "a.com /x gone:80", "a.com /y web:nope", "a.com /z other/web:80"]);
    let object = with_tls(with_tls(plain, &["a.com"], Some("missing")), &["a.com"], None);
    let object = with_ingress(object, |ingress| {
        let mut reference = backend("bucket:80");
        (reference.group, reference.kind) = ("x.io".into(), "Bucket".into());
        ingress.default_backend = Some(reference);
    });
    // It would allow it, if an Ingress could be allowed.
    let mut grant = grant("other/g", "Ingress ns", "Service");
    if let Spec::ReferenceGrant(grant) = &mut grant.spec {
        grant.from[0].group = ObjectKind::Ingress.group().into();
    }
    let world = world([object, grant]);
    assert_eq!(
        world.findings(),
        [
            "MG0103 Ingress ns/i spec.tls[0].secretName",
            "MG0106 Ingress ns/i spec.rules[1].http.paths[0].backend.service.name",
            "MG0107 Ingress ns/i spec.rules[2].http.paths[0].backend.service.port.name",
            "MG0108 Ingress ns/i spec.rules[3].http.paths[0].backend.service.name",
            "MG0109 Ingress ns/i spec.defaultBackend.resource",
            "MG0404 Ingress ns/i spec.tls[1].secretName",
        ]
    );
    assert_eq!(world.condition(I, "ns/i", "", "ResolvedRefs"), "False BackendNotFound");
    let made = world.route(Kind::Ingress, "ns/i").expect("it is served");
    let served = |rule: usize| matches!(made.rules[rule].backends[0].target, BackendTarget::Service { .. });
    assert_eq!([0, 1, 2, 3, 4].map(served), [true, false, false, false, false]);
}

#[test]
fn the_younger_of_two_ingresses_with_one_path_is_told() {
    let old = born(ingress("ns/z", None, &["a.com /x web:80"]), 1);
    let young = born(ingress("ns/a", None, &["b.com /x web:80", "a.com /x/ web:80"]), 2);
    let world = world([with_tls(old, &["a.com"], Some("a")), young]);
    assert_eq!(world.findings(), ["MG0402 Ingress ns/a spec.rules[1].http.paths[0]"], "once for both listeners");
}

#[test]
fn an_ingress_class_without_an_address_serves_nothing() {
    let gateways = (0..254).map(|n| gateway(&format!("ns/{n:03}"), vec![listener("http HTTP 80")]));
    let mut world = World::of(gateways.chain([gateway_class("meshgate"), service("ns/web", &["80"])]));
    world.apply(vec![put(ingress_class("meshgate", true)), put(ingress("ns/i", None, &["a.com / web:80"]))]);
    assert_eq!(world.findings(), ["MG0207 IngressClass meshgate "]);
    assert_eq!(world.route(Kind::Ingress, "ns/i"), None);
    assert_eq!(world.condition(I, "ns/i", "", "Programmed"), "False Invalid");
}

#[test]
fn a_default_backend_gives_way_to_rules_of_others() {
    let with_default = |object| with_ingress(object, |ingress| ingress.default_backend = Some(backend("web:80")));
    let old = born(with_default(ingress("ns/old", None, &["a.com /x web:80", "b.com /x web:80"])), 1);
    let young = born(ingress("ns/young", None, &["a.com / web:80"]), 2);
    let hosts = |world: &World| -> Vec<String> {
        let made = world.route(Kind::Ingress, "ns/old").expect("it is served");
        made.rules[2..].iter().map(|rule| rule.host.as_ref().map_or("every".into(), ToString::to_string)).collect()
    };
    let mut world = world([old]);
    assert_eq!(hosts(&world), ["every"]);
    world.apply(vec![put(young.clone())]);
    assert_eq!(hosts(&world), ["b.com", "*"], "a.com has a rule for everything");
    assert_eq!(world.findings(), Vec::<String>::new());

    let other = born(with_default(ingress("ns/other", None, &[])), 3);
    world.apply(vec![gone(&young), put(other)]);
    assert_eq!(world.findings(), ["MG0402 Ingress ns/other spec.defaultBackend"], "of two defaults the oldest wins");
}

#[test]
fn a_default_backend_does_not_lead_around_the_restriction_of_another_ingress() {
    let public = ingress("ns/public", None, &["a.com /x web:80"]);
    let public = with_ingress(public, |ingress| ingress.default_backend = Some(backend("web:80")));
    let admin = ingress("ns/admin", None, &["a.com /admin web:80"]);
    let annotated = with_ingress(admin.clone(), |ingress| ingress.options.filters.push(address_list()));
    let policy = route_policy("ns/p", &["Ingress admin"], |policy| policy.filters.push(address_list()));
    let mut world = world([public, admin.clone()]);
    for (change, is_limited) in
        [(put(policy.clone()), true), (gone(&policy), false), (put(annotated), true), (gone(&admin), false)]
    {
        world.apply(vec![change]);
        assert_eq!(world.attachments(Kind::Ingress, "ns/public").concat().contains('*'), !is_limited);
        assert_eq!(world.findings().contains(&"MG0452 Ingress ns/public spec.defaultBackend".to_owned()), is_limited);
    }
}

#[test]
fn hosts_with_and_without_www_lead_to_the_one_that_is_declared() {
    let www = with_ingress(ingress("ns/i", None, &["a.com / web:80", "www.b.com /x web:80"]), |ingress| {
        ingress.options.www = true;
    });
    let redirects = |world: &World| -> Vec<String> {
        let made = world.route(Kind::Ingress, "ns/i").expect("it is served");
        let redirects = made.rules.iter().filter_map(|rule| match rule.filters.as_slice() {
            [Filter::Redirect(to)] => Some(format!("{} {}", rule.host.as_ref()?, to.hostname.as_ref()?)),
            _ => None,
        });
        redirects.collect()
    };
    let mut world = world([www]);
    assert_eq!(redirects(&world), ["www.a.com a.com", "b.com www.b.com"]);
    assert_eq!(world.attachments(Kind::Ingress, "ns/i"), ["http: a.com b.com www.a.com www.b.com"]);
    let other = ingress("ns/j", None, &["b.com / web:80"]);
    world.apply(vec![put(other.clone())]);
    assert_eq!(redirects(&world), ["www.a.com a.com"], "somebody else has it");
    world.apply(vec![gone(&other)]);
    assert_eq!(redirects(&world).len(), 2);
    // Not all of it, but this may be all that there is.
    let other = with_ingress(ingress("ns/j", None, &["b.com /y web:80"]), |ingress| ingress.options.www = true);
    world.apply(vec![put(other)]);
    assert_eq!(redirects(&world), ["www.a.com a.com"], "clients would be sent to and fro");
    assert_eq!(world.findings(), Vec::<String>::new());
}

#[test]
fn a_further_name_is_left_to_who_has_it_by_its_rules() {
    let alias = with_ingress(ingress("ns/old", None, &["a.com / web:80", "b.com / web:80"]), |ingress| {
        ingress.paths[1].alias = true;
    });
    let alias = with_tls(born(alias, 1), &["a.com"], Some("a"));
    let alias = with_ingress(alias, |ingress| ingress.tls[0].aliases = vec!["b.com".into()]);
    let owner = with_tls(born(ingress("other/new", None, &["b.com /x web:80"]), 2), &["b.com"], Some("a"));
    let mut world = world([alias]);
    assert_eq!(world.attachments(Kind::Ingress, "ns/old")[0], "http: a.com b.com");
    assert_eq!(tls_hosts(&world), ["ns/meshgate/a.com: Secret ns/a", "ns/meshgate/b.com: Secret ns/a"]);
    world.apply(vec![put(owner.clone())]);
    assert_eq!(world.attachments(Kind::Ingress, "ns/old")[0], "http: a.com");
    assert_eq!(tls_hosts(&world), ["ns/meshgate/a.com: Secret ns/a", "other/meshgate/b.com: Secret other/a"]);
    let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/server-alias\"]";
    assert_eq!(world.findings(), [format!("MG0411 Ingress ns/old {field}")]);
    world.apply(vec![gone(&owner)]);
    assert_eq!(world.attachments(Kind::Ingress, "ns/old")[0], "http: a.com b.com");
    assert_eq!(world.findings(), Vec::<String>::new());
}

#[test]
fn nobody_turns_off_that_certificates_of_pods_are_checked() {
    let speaks = |name: &str, created, authorities| {
        let object = with_ingress(ingress(name, None, &[&format!("{}.com / web:80", &name[3..])]), |ingress| {
            ingress.options.app = Some(AppProtocol::Http1);
            ingress.options.pods = Some(UpstreamTlsOptions { name: None, authorities, secret: None });
        });
        born(object, created)
    };
    let authorities = object(
        ObjectKind::Secret,
        "ns/ca",
        Spec::TrustBundle(TrustBundle { certificates: vec![vec![1]], revocations: Vec::new() }),
    );
    let (old, young) = (speaks("ns/old", 1, None), speaks("ns/young", 2, Some(reference("Secret", "ca"))));
    let mut world = world([old, young.clone(), authorities]);
    let verified = |world: &World| match world.get(Kind::Service, "ns/web") {
        Some(Resource::Service(service)) => {
            service.ports[0].tls.as_ref().is_some_and(|tls| tls.authorities != Authorities::Anybody)
        }
        _ => panic!("a Service"),
    };
    assert!(verified(&world));
    assert_eq!(world.findings(), ["MG0412 Ingress ns/old spec.rules[0].http.paths[0].backend"]);
    world.apply(vec![gone(&young)]);
    assert!(!verified(&world));
    assert_eq!(world.findings(), Vec::<String>::new());
}

#[test]
fn a_client_certificate_for_pods_is_published_while_it_is_presented() {
    let presents = |name: &str, path: &str, secret: Option<&str>| {
        let pods = UpstreamTlsOptions { secret: secret.map(|name| reference("Secret", name)), ..Default::default() };
        with_ingress(ingress(name, None, &[path]), |ingress| {
            (ingress.options.app, ingress.options.pods) = (Some(AppProtocol::Http1), Some(pods));
        })
    };
    let presented = |world: &World| match world.get(Kind::Service, "ns/web") {
        Some(Resource::Service(service)) => service.ports[0].tls.clone().unwrap().client_certificate,
        _ => panic!("a Service"),
    };
    let mut world = world([presents("ns/i", "a.com / web:80", Some("client"))]);
    assert_eq!((presented(&world), world.findings().len()), (None, 1));
    world.apply(vec![put(secret("ns/client"))]);
    assert_eq!((presented(&world), world.findings()), (Some(Key::new(Kind::Certificate, "ns", "client")), vec![]));
    assert!(world.get(Kind::Certificate, "ns/client").is_some());
    let grpc = with_ingress(ingress("ns/j", None, &["b.com / web:80"]), |it| it.options.app = Some(AppProtocol::H2c));
    world.apply(vec![put(born(presents("ns/i", "a.com / web:80", Some("client")), 1)), put(born(grpc, 2))]);
    assert_eq!(presented(&world), None, "the older Ingress keeps TLS, without its certificate");
    world.apply(vec![put(presents("ns/j", "b.com / web:80", None))]);
    assert_eq!(presented(&world), None, "another Ingress does not gain its rights");
    world.apply(vec![put(presents("ns/i", "a.com / web:80", None))]);
    assert_eq!(world.get(Kind::Certificate, "ns/client"), None);
}

#[test]
fn an_ingress_says_what_pods_speak_where_their_service_does_not() {
    let speaks = |name: &str, app, pods: Option<UpstreamTlsOptions>| {
        with_ingress(ingress(name, None, &["a.com / web:80", "a.com /x web:http"]), |ingress| {
            (ingress.options.app, ingress.options.pods) = (Some(app), pods);
        })
    };
    let port = |world: &World| match world.get(Kind::Service, "ns/web") {
        Some(Resource::Service(service)) => (service.ports[0].app, service.ports[0].tls.clone()),
        _ => panic!("a Service"),
    };
    let mut world = world([speaks("ns/i", AppProtocol::H2c, None)]);
    assert_eq!(port(&world), (AppProtocol::H2c, None));
    assert_eq!(world.findings(), Vec::<String>::new());
    world.apply(vec![put(speaks("ns/i", AppProtocol::Http1, Some(UpstreamTlsOptions::default())))]);
    let anybody = BackendTls {
        hostname: String::new(),
        names: vec![],
        authorities: Authorities::Anybody,
        client_certificate: None,
        any_gateway: false,
    };
    assert_eq!(port(&world), (AppProtocol::Http1, Some(anybody)));
    // Whom to believe comes later than the Ingress.
    let checked = UpstreamTlsOptions { name: None, authorities: Some(reference("Secret", "ca")), secret: None };
    world.apply(vec![put(speaks("ns/i", AppProtocol::Http1, Some(checked)))]);
    let trusted = |keys: &[&str]| BackendTls {
        hostname: "web.ns.svc".into(),
        client_certificate: None,
        any_gateway: false,
        names: vec![],
        authorities: Authorities::Bundles(keys.iter().map(|key| Key::new(Kind::TrustBundle, "ns", key)).collect()),
    };
    assert_eq!(port(&world).1, Some(trusted(&[])), "nobody");
    let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/proxy-ssl-secret\"]";
    assert_eq!(world.findings(), [format!("MG0208 Ingress ns/i {field}")]);
    let authorities = Spec::TrustBundle(TrustBundle { certificates: vec![vec![1]], revocations: Vec::new() });
    world.apply(vec![put(object(ObjectKind::Secret, "ns/ca", authorities))]);
    assert_eq!((port(&world).1, world.findings()), (Some(trusted(&["secret/ca"])), vec![]));
    assert!(world.get(Kind::TrustBundle, "ns/secret/ca").is_some());
    // A policy comes first, and so does what the Service says itself.
    world.apply(vec![put(policy("ns/p", &["web"], &["Secret/ca"]))]);
    assert_eq!(port(&world).1.map(|tls| tls.hostname), Some("pods.test".into()));
    let mut service = service("ns/web", &["http=80"]);
    if let Spec::Service(service) = &mut service.spec {
        service.ports[0].app_protocol = Some("http".into());
    }
    world.apply(vec![put(service), put(speaks("ns/i", AppProtocol::H2c, None)), gone(&policy("ns/p", &[], &[]))]);
    assert_eq!(port(&world), (AppProtocol::Http1, None));
    assert_eq!(world.findings().len(), 2, "one a path: {:?}", world.findings());
    world.apply(vec![gone(&speaks("ns/i", AppProtocol::H2c, None))]);
    assert_eq!(world.findings(), Vec::<String>::new());
}

#[test]
fn a_class_serves_ingresses_of_another_one_beside_it() {
    let class = |name: &str, also: &[&str]| {
        let controller = if also.is_empty() { "example.com/other" } else { INGRESS_CONTROLLER };
        let also = also.iter().map(ToString::to_string).collect();
        let spec = IngressClass { controller: controller.into(), is_default: name == "nginx", also, parameters: None };
        object(ObjectKind::IngressClass, name, Spec::IngressClass(spec))
    };
    let ingresses =
        [("ns/named", Some("nginx")), ("ns/default", None), ("ns/other", Some("other")), ("ns/own", Some("ours"))];
    let ingresses = ingresses.map(|(name, class)| ingress(name, class, &[&format!("{}.com / web:80", &name[3..])]));
    let base = [service("ns/web", &["80"]), class("nginx", &[]), class("other", &[]), class("ours", &["nginx", "x"])];
    let mut world = World::of(base.into_iter().chain(ingresses));
    let served = |world: &World| {
        ["ns/named", "ns/default", "ns/other", "ns/own"].map(|name| world.route(Kind::Ingress, name).is_some())
    };
    assert_eq!(served(&world), [true, true, false, true]);
    let status = |name| world.condition(I, name, "", "Accepted");
    assert_eq!((status("ns/named"), status("ns/own")), (String::new(), "True Accepted".into()), "theirs is theirs");
    world.apply(vec![put(class("ours", &["x"]))]);
    assert_eq!(served(&world), [false, false, false, true]);
    assert_eq!(world.findings(), Vec::<String>::new());
}

#[test]
fn entries_without_hosts_keep_their_certificates_in_every_namespace() {
    let of = |name, path| with_tls(ingress(name, None, &[path]), &[], Some("a"));
    let world = world([of("ns/a", "a.com / web:80"), of("other/b", "b.com / web:80")]);
    assert_eq!(tls_hosts(&world), ["/meshgate/*: Secret ns/a, Secret other/a"]);
}

#[test]
fn hosts_without_room_in_a_gateway_stay_resources_whoever_is_older() {
    let names = Vec::from_iter((0..4000).map(|n| format!("{}{n}.com", "long.".repeat(40))));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let mut world = world([]);
    world.compiler.serve_older_peers(true);
    for (hosts, resources) in [(3000, 0), (4000, 4000), (3000, 0)] {
        world.apply(vec![put(with_tls(ingress("ns/i", None, &["- / web:80"]), &names[..hosts], Some("a")))]);
        assert_eq!(tls_hosts(&world).len(), resources);
        assert_eq!(world.attachments(Kind::Ingress, "ns/i").len(), world.gateway("/meshgate").listeners.len());
    }
}

#[test]
fn the_list_of_routes_marks_a_moved_host_apart_from_its_challenges() {
    let mut moved = MovedHosts::default();
    moved.namespace = "system".into();
    moved.gateway = "next".into();
    moved.hosts.insert("a.test".into());
    let mut settings = parameters("system/class", None, None);
    let mut extensions = settings.meta.extensions();
    extensions.moved_hosts = Some(moved);
    settings.meta.set_extensions(&extensions);
    let paths = ["a.test /.well-known/acme-challenge/token web:80", "a.test / web:80", "b.test / web:80"];
    let class = with_parameters(ingress_class("meshgate", true), "system/class");
    let world = World::of([class, settings, service("shop/web", &["80"]), ingress("shop/all", None, &paths)]);
    let resources = world.compiler.with_extensions(world.last.resources.clone());
    let lines = Table::default().update_extended(SnapshotId::default(), &resources).0.lines();
    let backends = Vec::from_iter(lines.iter().filter(|it| it.port == 80).map(|it| it.qualified_backends.as_str()));
    assert_eq!(backends, ["service/shop/web:80", "moved to gateway/system/next", "service/shop/web:80"]);
}
