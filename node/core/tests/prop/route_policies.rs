//! How the table combines RoutePolicies, and that an updated table combines them as a new one does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method};
use meshgate_core::snapshot::*;
use meshgate_core::table::{Action, Decision, RequestHead, ResourceChange, Table};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::generate::{HOSTS, PORTS, any_resource, requests};
use super::update::{all_answers, gateway, plain_route};

fn key(name: &str) -> Key {
    Key::new(Kind::RoutePolicy, "n1", name)
}

fn g1() -> Key {
    Key::new(Kind::Gateway, "infra", "g1")
}

fn service() -> BackendTarget {
    BackendTarget::Service { service: Key::new(Kind::Service, "n1", "s1"), port: 80 }
}

fn seconds(seconds: u64) -> Option<Duration> {
    Some(Duration::from_secs(seconds))
}

fn bound(name: &str, scope: PolicyScope) -> PolicyBinding {
    PolicyBinding { policy: key(name), scope }
}

fn policy(name: &str, change: impl FnOnce(&mut RoutePolicy)) -> ResourceChange {
    let mut policy = RoutePolicy::default();
    change(&mut policy);
    (key(name), Some(Arc::new(Resource::RoutePolicy(Arc::new(policy)))))
}

fn allow(range: &str) -> Filter {
    Filter::Clients(ClientRanges { allow: vec![range.parse().unwrap()], deny: Vec::new() })
}

fn login(callback: &str) -> Filter {
    let (authorities, access) = (Authorities::System, ExternalAccess::default());
    Filter::Oidc(Arc::new(Oidc {
        policy: "n1/login".into(),
        provider: KeySource::new("n1", "https://id.test", true, Some(service()), authorities, access),
        client_id: "shop".into(),
        client_secret: None,
        scopes: Vec::new(),
        callback_path: callback.into(),
        logout_path: "/logout".into(),
        after_logout_path: "/".into(),
        cookie_domain: None,
        session_lifetime: Duration::from_secs(60),
        forward_access_token: false,
        claims: ClaimRules::default(),
        bearer: None,
    }))
}

fn health_check() -> HealthCheck {
    let (interval, timeout) = (Duration::from_secs(5), Duration::from_secs(1));
    HealthCheck {
        path: None,
        host: None,
        statuses: Vec::new(),
        interval,
        timeout,
        unhealthy_after: 2,
        healthy_after: 1,
    }
}

/// A Gateway whose listener `l0` has these policies. Its listener `l1`, for `open.test`, has none.
fn covered(policies: ListenerPolicies) -> ResourceChange {
    let (key, resource) = gateway([HostPattern::Any, HostPattern::Exact("open.test".into())]);
    let Some(Resource::Gateway(mut gateway)) = resource.map(Arc::unwrap_or_clone) else { panic!("a Gateway") };
    gateway.listeners[0].policies = policies;
    (key, Some(Arc::new(Resource::Gateway(gateway))))
}

fn under(name: &str) -> ResourceChange {
    covered(ListenerPolicies { bindings: vec![bound(name, PolicyScope::Gateway)], ..ListenerPolicies::default() })
}

/// A route for `h{n}.test` and `all.test` on the listener `l0`.
fn route(n: u32, path: &str, change: impl FnOnce(&mut Route)) -> ResourceChange {
    let (key, resource) = plain_route(n, path);
    let Some(Resource::Route(mut route)) = resource.map(Arc::unwrap_or_clone) else { panic!("a route") };
    change(&mut route);
    (key, Some(Arc::new(Resource::Route(route))))
}

fn update(table: &Table, changes: &[ResourceChange]) -> Table {
    table.update(SnapshotId::default(), changes).0
}

fn decide<'t>(table: &'t Table, host: &str, path: &str) -> Decision<'t> {
    let (method, headers) = (&Method::GET, &HeaderMap::new());
    table.decide(&g1(), 80, &RequestHead { host, path, query: None, method, headers, sni: None, verified: None })
}

fn action<'t>(table: &'t Table, host: &str) -> &'t Action {
    let Decision::Rule(matched) = decide(table, host, "/") else { panic!("no rule for {host}") };
    matched.action
}

fn layers(action: &Action) -> Vec<&str> {
    action.policies.iter().flat_map(|policies| &policies.layers).map(|layer| &*layer.key.name).collect()
}

#[test]
fn restrictions_add_up_and_settings_override_by_field() {
    let header = |name: &str, value| (name.parse().unwrap(), Some(HeaderValue::from_static(value)));
    let outer = policy("outer", |it| {
        it.filters = vec![allow("10.0.0.0/8")];
        it.settings.timeouts =
            Timeouts { request: seconds(30), backend_request: seconds(9), idle: seconds(60), send: None };
        it.settings.retry = RetrySettings { attempts: Some(3), codes: Some(vec![503]), backoff: None };
        it.settings.compression = CompressionSettings { enabled: Some(true), min_size: Some(9), ..Default::default() };
        it.settings.response_headers = vec![header("x-a", "outer"), header("x-b", "$5")];
        it.settings.backend.health_check = Some(Some(health_check()));
        it.settings.backend.slow_start = seconds(30);
    });
    let inner = policy("inner", |it| {
        it.filters = vec![allow("10.1.0.0/16")];
        it.settings.timeouts.request = seconds(5);
        it.settings.retry.attempts = Some(1);
        it.settings.compression.codings = Some(vec![Coding::Gzip]);
        it.settings.response_headers = vec![header("x-a", "inner")];
        it.settings.backend.health_check = Some(None);
    });
    let cart = route(0, "/", |route| {
        route.policies = vec![bound("inner", PolicyScope::Route), bound("other", PolicyScope::Rule(1))];
        route.rules[0].timeouts.backend_request = seconds(2);
    });
    let table = update(&Table::default(), &[under("outer"), outer, inner, cart]);
    let action = action(&table, "h0.test");
    assert_eq!((layers(action), action.guarded, action.broken), (vec!["outer", "inner"], true, false));
    assert_eq!(["10.1.0.1", "10.2.0.1"].map(|client| action.admits_connection(client.parse().unwrap())), [true, false]);
    assert_eq!(
        action.timeouts(),
        Timeouts { request: seconds(5), backend_request: seconds(2), idle: seconds(60), send: None }
    );
    assert_eq!(action.retry.as_deref(), Some(&Retry { attempts: 1, codes: vec![503], backoff: None }));
    let policies = action.policies.as_ref().unwrap();
    assert_eq!((policies.backend.slow_start, &policies.backend.health_check), (seconds(30), &Some(None)));
    let [Filter::Compress(compression), Filter::ResponseDefaults(headers)] = &policies.settings[..] else {
        panic!("{:?}", policies.settings)
    };
    assert_eq!(Vec::from_iter(compression.codings.iter().map(|it| (it.coding, it.min_length))), [(Coding::Gzip, 9)]);
    let set = headers.set.iter().map(|(name, value)| (name.as_str(), value.as_literal().unwrap()));
    assert_eq!(Vec::from_iter(set), [("x-b", "$5"), ("x-a", "inner")]);

    let report = table.policies_of(&table.lines()[0]);
    let timeouts = report.settings.iter().filter(|it| it.name.starts_with("timeouts."));
    let sources =
        timeouts.map(|it| format!("{} {} from {} over {}", it.name, it.value, it.source.name, it.overrides.len()));
    let expected = [
        "timeouts.backendRequest 2s from r0 over 1",
        "timeouts.idle 1m from outer over 0",
        "timeouts.request 5s from inner over 1",
    ];
    assert_eq!(Vec::from_iter(sources), expected);
}

#[test]
fn a_missing_or_broken_policy_closes_only_what_it_covers() {
    let both = route(0, "/", |route| {
        let hosts = vec![RouteHost::named(HostPattern::Exact("open.test".into()))];
        route.attachments.push(Attachment { gateway: g1(), listener: "l1".into(), hosts });
    });
    let closed = |table: &Table| {
        let unrouted = table.unrouted_rule(&g1(), 80, "none.test").is_some_and(|rule| rule.action.broken);
        [action(table, "h0.test").broken, unrouted, action(table, "open.test").broken]
    };
    let mut table = update(&Table::default(), &[under("outer"), both]);
    assert_eq!(closed(&table), [true, true, false]);
    for (change, is_closed) in [
        (policy("outer", |_| {}), false),
        (policy("outer", |it| it.broken = true), true),
        (policy("outer", |_| {}), false),
        ((key("outer"), None), true),
        (covered(ListenerPolicies::default()), false),
    ] {
        table = update(&table, &[change]);
        assert_eq!(closed(&table), [is_closed, is_closed, false]);
    }
    assert!(action(&table, "h0.test").policies.is_none() && !table.has_route_policies());
}

#[test]
fn rules_share_their_policies_and_an_edit_visits_only_what_it_covers() {
    let own = |route: &mut Route| route.policies = vec![bound("own", PolicyScope::Route)];
    let mut changes = vec![under("outer"), policy("outer", |_| {}), policy("own", |_| {}), route(500, "/", own)];
    changes.extend((0..500).map(|n| route(n, "/", |_| {})));
    let table = update(&Table::default(), &changes);
    let edited = update(&table, &[policy("own", |it| it.filters = vec![allow("10.0.0.0/8")]), route(501, "/", |_| {})]);
    let regrown = update(&edited, &[under("outer")]);
    assert!(edited.touched() < 12 && regrown.touched() == 1, "{} {}", edited.touched(), regrown.touched());
    assert!(action(&regrown, "h500.test").guarded);
    assert!(std::ptr::eq(action(&table, "h7.test"), action(&regrown, "h7.test")));
    let [first, last] = ["h0.test", "h501.test"].map(|host| action(&regrown, host).policies.clone().unwrap());
    assert!(Arc::ptr_eq(&first, &last));
}

#[test]
fn a_policy_runs_once_however_often_it_is_bound() {
    let listener = covered(ListenerPolicies {
        filters: vec![ListenerFilter::Policy(key("filter"))],
        bindings: vec![bound("twice", PolicyScope::Gateway), bound("filter", PolicyScope::Gateway)],
        broken: false,
    });
    let filter = policy("filter", |it| {
        it.settings.timeouts = Timeouts { request: seconds(1), idle: seconds(1), ..Timeouts::default() }
    });
    let twice = policy("twice", |it| it.settings.timeouts.request = seconds(2));
    let cart = route(0, "/", |route| route.policies = vec![bound("twice", PolicyScope::Rule(0))]);
    let table = update(&Table::default(), &[listener, filter, twice, cart]);
    let before = table.before_routing(&g1(), 80, "h0.test").unwrap();
    assert_eq!(Vec::from_iter(before.iter().map(|rule| layers(rule.action))), [["filter"]]);
    assert!(table.before_routing(&g1(), 80, "open.test").is_none());
    let action = action(&table, "h0.test");
    assert_eq!(
        (layers(action), action.timeouts().request, action.timeouts().idle),
        (vec!["twice"], seconds(2), seconds(1))
    );
}

#[test]
fn another_reading_of_a_path_does_not_bypass_a_policy() {
    let response = DirectResponse { status: 403, headers: Vec::new(), body: String::new() };
    for filter in [allow("10.0.0.0/8"), Filter::DirectResponse(Arc::new(response))] {
        let admin = route(1, "/admin", |route| route.policies = vec![bound("admin", PolicyScope::Route)]);
        let outer = policy("outer", |it| it.filters = vec![allow("0.0.0.0/0")]);
        let changes =
            [under("outer"), outer, policy("admin", |it| it.filters = vec![filter]), route(0, "/", |_| {}), admin];
        let table = update(&Table::default(), &changes);
        assert!(matches!(decide(&table, "all.test", "//admin"), Decision::Reject(_, "path_of_guarded")));
        assert!(matches!(decide(&table, "all.test", "//other"), Decision::Rule(_)));
    }
}

#[test]
fn another_reading_of_a_path_does_not_bypass_a_rule_without_backends() {
    let backend = |weight| Backend { target: service(), weight, filters: Vec::new() };
    for (backends, is_closed) in [(vec![], true), (vec![backend(0)], true), (vec![backend(0), backend(1)], false)] {
        let open = route(0, "/", |route| route.rules[0].backends = vec![backend(1)]);
        let admin = route(1, "/admin", |route| route.rules[0].backends = backends);
        let table = update(&Table::default(), &[under("outer"), policy("outer", |_| {}), open, admin]);
        assert_eq!(matches!(decide(&table, "all.test", "//admin"), Decision::Reject(_, "path_of_guarded")), is_closed);
        assert!(matches!(decide(&table, "all.test", "//other"), Decision::Rule(_)));
    }
}

#[test]
fn connections_get_address_lists_and_are_closed_by_a_login() {
    let (_, resource) = route(0, "/", |_| {});
    let table = update(&Table::default(), &[under("outer"), (Key::new(Kind::TlsRoute, "n1", "db"), resource)]);
    for (filters, admitted) in
        [(vec![allow("10.0.0.0/8"), Filter::BodySize(1)], [true, false]), (vec![login("/cb")], [false; 2])]
    {
        let outer = policy("outer", |it| (it.filters, it.settings.timeouts.idle) = (filters, seconds(1)));
        let table = update(&table, &[outer]);
        let action = table.connection(&g1(), 80, Some("h0.test")).unwrap().route.unwrap().action;
        assert_eq!(["10.0.0.1", "192.0.2.1"].map(|client| action.admits_connection(client.parse().unwrap())), admitted);
        assert_eq!((action.broken, action.timeouts()), (!admitted[0], Timeouts::default()));
    }
}

#[test]
fn logins_and_health_checks_last_as_long_as_a_route_uses_them() {
    let own = policy("own", |it| {
        (it.filters, it.settings.backend.health_check) = (vec![login("/cb")], Some(Some(health_check())))
    });
    let user = |n| {
        route(n, "/", |route| {
            route.policies = vec![bound("own", PolicyScope::Route)];
            route.rules[0].backends = vec![Backend { target: service(), weight: 1, filters: Vec::new() }];
        })
    };
    let counts = |table: &Table| {
        let [callbacks, logouts, others] = ["/cb", "/logout", "/"].map(|path| table.logins_at(&g1(), path).count());
        [callbacks, logouts, others, table.health_checks().len()]
    };
    let table = update(&Table::default(), &[covered(ListenerPolicies::default()), own, user(0), user(1)]);
    assert_eq!(counts(&table), [1, 1, 0, 1]);
    assert_eq!(table.logins_at(&Key::new(Kind::Gateway, "infra", "g2"), "/cb").count(), 0);
    let table = update(&table, &[(user(0).0, None)]);
    assert_eq!(counts(&table), [1, 1, 0, 1]);
    assert_eq!(counts(&update(&table, &[route(1, "/", |_| {})])), [0; 4]);
}

const NAMES: [&str; 3] = ["p0", "p1", "p2"];

fn any_policy() -> impl Strategy<Value = (Key, Arc<Resource>)> {
    let filters = vec(select(vec![allow("10.0.0.0/8"), login("/a"), login("/b")]), 0..2);
    (select(&NAMES[..]), filters, 0u64..3, any::<bool>(), prop::bool::weighted(0.2)).prop_map(
        |(name, filters, timeout, checks, broken)| {
            let (key, resource) = policy(name, |it| {
                (it.filters, it.broken) = (filters, broken);
                it.settings.timeouts.request = seconds(timeout).filter(|_| timeout > 0);
                it.settings.backend.health_check = checks.then(|| Some(health_check()));
            });
            (key, resource.unwrap())
        },
    )
}

/// Any resource. Listeners and routes name some of the policies.
fn any_user() -> impl Strategy<Value = (Key, Arc<Resource>)> {
    (any_resource(), vec((select(&NAMES[..]), 0usize..4, any::<bool>()), 0..3)).prop_map(|((own, resource), uses)| {
        let mut resource = Arc::unwrap_or_clone(resource);
        for (name, index, is_narrow) in uses {
            match &mut resource {
                Resource::Route(route) => {
                    route.policies.push(bound(
                        name,
                        if is_narrow { PolicyScope::Rule(index as u32) } else { PolicyScope::Route },
                    ));
                }
                Resource::Gateway(gateway) => match gateway.listeners.get_mut(index) {
                    Some(listener) if is_narrow => listener.policies.filters.push(ListenerFilter::Policy(key(name))),
                    _ => gateway
                        .listeners
                        .iter_mut()
                        .for_each(|it| it.policies.bindings.push(bound(name, PolicyScope::Gateway))),
                },
                _ => {}
            }
        }
        (own, Arc::new(resource))
    })
}

fn policy_answers(table: &Table) -> Vec<String> {
    let mut answers = Vec::from_iter(table.health_checks().iter().map(|check| format!("{check:?}")));
    answers.sort();
    answers.push(table.has_route_policies().to_string());
    answers.extend(table.lines().iter().map(|line| format!("{:?}", table.policies_of(line))));
    for gateway in ["g1", "g2"].map(|name| Key::new(Kind::Gateway, "infra", name)) {
        answers.extend(["/a", "/b"].map(|path| format!("{:?}", Vec::from_iter(table.logins_at(&gateway, path)))));
        for (port, host) in PORTS.into_iter().flat_map(|port| [(port, HOSTS[1]), (port, HOSTS[6])]) {
            let rules = (table.before_routing(&gateway, port, host), table.unrouted_rule(&gateway, port, host));
            answers.push(format!("{rules:?}"));
        }
    }
    answers
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 192, ..ProptestConfig::default() })]

    #[test]
    fn an_updated_table_has_the_policies_of_a_built_one(
        steps in vec(vec((prop_oneof![1 => any_policy(), 3 => any_user()], prop::bool::weighted(0.85)), 1..7), 2..8),
        asked in vec(requests(), 6),
    ) {
        let (mut table, mut resources) = (Table::default(), BTreeMap::new());
        for step in steps {
            let changes = Vec::from_iter(step.into_iter().map(|((key, resource), stays)| (key, stays.then_some(resource))));
            resources.extend(changes.iter().cloned());
            table = update(&table, &changes);
            let built = update(&Table::default(), &Vec::from_iter(resources.clone()));
            prop_assert_eq!(all_answers(&table, &asked), all_answers(&built, &asked));
            prop_assert_eq!(policy_answers(&table), policy_answers(&built));
        }
    }
}
