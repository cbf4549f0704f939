//! Canaries: Ingresses that take a share of another Ingress's requests.

use meshgate_core::intent::*;
use meshgate_core::snapshot::{BackendTarget, HttpMatch, Kind, PathMatch, StringMatch};

use crate::fixtures::*;

fn canary(name: &str, paths: &[&str], canary: Canary) -> Object {
    with_ingress(ingress(name, None, paths), |ingress| ingress.options.canary = Some(canary))
}

fn world(ingresses: impl IntoIterator<Item = Object>) -> World {
    let services = ["ns/old", "ns/new", "other/new"].map(|name| service(name, &["80"]));
    World::of([ingress_class("meshgate", true)].into_iter().chain(services).chain(ingresses))
}

/// The rules of `ns/main`: the header that each asks for, and its backends.
fn rules(world: &World) -> Vec<String> {
    let backend = |backend: &meshgate_core::snapshot::Backend| match &backend.target {
        BackendTarget::Service { service, .. } => format!("{} {}", service.name, backend.weight),
        BackendTarget::External(target) => target.to_string(),
        BackendTarget::Invalid { reason } => reason.clone(),
    };
    let asked = |one: &HttpMatch| match one.headers.as_slice() {
        [] => String::new(),
        [header] => match &header.value {
            StringMatch::Exact(value) => format!("{}={value}: ", header.name),
            StringMatch::Regex(value) => format!("{}~{value}: ", header.name),
        },
        more => panic!("{more:?}"),
    };
    let made = world.route(Kind::Ingress, "ns/main").expect("it is served");
    let rules = made.rules.iter().map(|rule| {
        let backends: Vec<String> = rule.backends.iter().map(backend).collect();
        format!("{}{}", asked(&rule.matches[0]), backends.join(", "))
    });
    rules.collect()
}

#[test]
fn a_canary_is_asked_by_header_then_by_cookie_then_by_weight() {
    let main = ingress("ns/main", None, &["a.com / old:80", "a.com /x old:80"]);
    let by = |header, cookie: Option<&str>, weight| {
        let cookie = cookie.map(str::to_owned);
        canary("ns/next", &["a.com / new:80"], Canary { header, cookie, weight, total: 100 })
    };
    let mut world = world([main, by(None, None, 20)]);
    assert_eq!(rules(&world), ["old 80, new 20", "old 1"]);
    assert_eq!(world.route(Kind::Ingress, "ns/next"), None);
    assert_eq!(world.findings(), Vec::<String>::new());
    world.apply(vec![put(by(Some(("x".into(), None)), Some("c.d"), 0))]);
    let expected = [
        "x=always: old 0, new 1",
        "x=never: old 1",
        r"cookie~(?:^|;) *c\.d=always *(?:;|$): old 0, new 1",
        r"cookie~(?:^|;) *c\.d=never *(?:;|$): old 1",
        "old 1",
        "old 1",
    ];
    assert_eq!(rules(&world), expected);
    world.apply(vec![put(by(Some(("x".into(), Some(StringMatch::Exact("eu".into())))), None, 100))]);
    assert_eq!(rules(&world), ["x=eu: old 0, new 1", "old 0, new 100", "old 1"]);
    world.apply(vec![put(by(Some(("x".into(), Some(StringMatch::Regex("(".into())))), None, 0))]);
    assert_eq!(rules(&world), ["old 1", "old 1"]);
    let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/canary-by-header-pattern\"]";
    assert_eq!(world.findings(), [format!("MG0304 Ingress ns/next {field}")]);
    world.apply(vec![gone(&by(None, None, 0))]);
    assert_eq!(rules(&world), ["old 1", "old 1"]);
}

#[test]
fn a_canary_needs_the_same_host_path_and_namespace_and_is_alone() {
    let half = || Canary { weight: 50, total: 100, ..Canary::default() };
    let main = || ingress("ns/main", None, &["a.com / old:80"]);
    let stranger = canary("other/next", &["a.com / new:80"], half());
    let elsewhere = canary("ns/elsewhere", &["b.com / new:80", "a.com /x new:80"], half());
    let old = born(canary("ns/z", &["a.com / new:80"], half()), 1);
    let young = born(canary("ns/y", &["a.com / new:80"], half()), 2);
    let mut world = world([main(), stranger, elsewhere, old.clone(), young]);
    assert_eq!(rules(&world), ["old 50, new 50"]);
    let unused = |name: &str, rule: u8| format!("MG0408 Ingress {name} spec.rules[{rule}].http.paths[0]");
    let lost = [unused("ns/elsewhere", 0), unused("ns/elsewhere", 1), unused("other/next", 0)];
    assert_eq!(world.findings(), [&lost[..2], &[unused("ns/y", 0)], &lost[2..]].concat());
    world.apply(vec![gone(&old)]);
    assert_eq!(world.findings(), lost, "the next one has its place");
    let exact = with_ingress(main(), |ingress| ingress.paths[0].path_type = IngressPathType::Exact);
    world.apply(vec![put(exact)]);
    assert_eq!(rules(&world), ["old 1"]);
    assert_eq!(world.findings().len(), 4);
}

#[test]
fn a_canary_without_a_service_takes_nothing_until_there_is_one() {
    let half = Canary { weight: 50, total: 100, ..Canary::default() };
    let main = ingress("ns/main", None, &["a.com / old:80"]);
    let mut world = world([main, canary("ns/next", &["a.com / later:80"], half)]);
    assert_eq!(rules(&world), ["old 1"]);
    assert_eq!(world.findings(), ["MG0106 Ingress ns/next spec.rules[0].http.paths[0].backend.service.name"]);
    world.apply(vec![put(service("ns/later", &["80"]))]);
    assert_eq!((rules(&world), world.findings()), (vec!["old 50, later 50".to_owned()], vec![]));
}

#[test]
fn a_session_s_cookie_goes_no_further_than_its_path() {
    let session = meshgate_core::snapshot::SessionPersistence {
        name: "s".into(),
        cookie: Some(Default::default()),
        ..Default::default()
    };
    let main = with_ingress(ingress("ns/main", None, &["a.com /x old:80", "a.com /y/ old:80"]), |ingress| {
        ingress.options.session = Some(session);
    });
    let world = world([main]);
    let made = world.route(Kind::Ingress, "ns/main").expect("it is served");
    let paths = made.rules.iter().map(|rule| {
        let path = rule.session.as_ref().and_then(|session| session.cookie.as_ref()).map(|cookie| cookie.path.as_str());
        (matches!(&rule.matches[0].path, PathMatch::Prefix(_)), path)
    });
    assert_eq!(paths.collect::<Vec<_>>(), [(true, Some("/x")), (true, Some("/y/"))]);
    assert_eq!(made.needs, [meshgate_core::snapshot::feature::SESSION_PERSISTENCE]);
}
