//! Tests of the order of steps and of sharing.

use std::net::IpAddr;
use std::sync::Arc;

use http::request;

use super::*;
use crate::evaluate;
use crate::resource::{Gateway, Resource, Route, RoutePolicy};
use crate::sanitize::{self, Canonical, Connection};
use crate::snapshot::*;
use crate::table::{Decision, Matched, RequestHead, Table};

struct Sent {
    parts: request::Parts,
    canonical: Canonical,
    rules: Option<evaluate::Plan<'static>>,
}

impl Request for Sent {
    fn parts(&self) -> &request::Parts {
        &self.parts
    }
    fn canonical(&self) -> &Canonical {
        &self.canonical
    }
    fn client(&self) -> Option<IpAddr> {
        Some([192, 0, 2, 1].into())
    }
    fn has_tls(&self) -> bool {
        false
    }
    fn is_secure(&self) -> bool {
        false
    }
    fn is_from_mesh(&self) -> bool {
        false
    }
    fn public_port(&self) -> u16 {
        80
    }
    fn declared_length(&self) -> u64 {
        0
    }
    fn evaluated_rules(&self) -> Option<&evaluate::Plan<'_>> {
        self.rules.as_ref()
    }
    fn has_valid_password(&self) -> bool {
        false
    }
}

fn sent(method: &str, host: &str, path: &str) -> Sent {
    let request = http::Request::builder().method(method).uri(path).header("host", host);
    let (mut parts, ()) = request.body(()).unwrap().into_parts();
    let mut connection = Connection::new([192, 0, 2, 1].into(), 80);
    connection.hidden_dots = true;
    let canonical = sanitize::request(&mut parts, &connection).unwrap();
    Sent { parts, canonical, rules: None }
}

fn gateway_key() -> Key {
    Key::new(Kind::Gateway, "shop", "web")
}

fn policy_key(index: usize) -> Key {
    Key::new(Kind::RoutePolicy, "shop", &format!("policy-{index}"))
}

fn target() -> BackendTarget {
    BackendTarget::Service { service: Key::new(Kind::Service, "shop", "cart"), port: 80 }
}

/// A table with one rule, under one policy for each of `policies`.
fn table(policies: &[Filter], filters: &[Filter]) -> Table {
    let listener = Listener {
        name: "http".into(),
        port: 80,
        protocol: Protocol::Http,
        hostname: HostPattern::Any,
        ..TlsHost::listener()
    };
    let gateway = Box::new(Gateway::new(GatewayAddress::Loopback(1), vec![listener]));
    let hosts = vec![RouteHost { served: HostPattern::Any, declared: HostPattern::Any }];
    let binding = |index| PolicyBinding { policy: policy_key(index), scope: PolicyScope::Route };
    let route = Route {
        generation: 1,
        attachments: vec![Attachment { gateway: gateway_key(), listener: "http".into(), hosts }],
        rules: vec![Rule { filters: filters.to_vec(), ..Rule::catch_all(target()) }],
        policies: (0..policies.len()).map(binding).collect(),
        ..Route::default()
    };
    let mut resources = vec![
        (gateway_key(), Arc::new(Resource::Gateway(gateway))),
        (Key::new(Kind::HttpRoute, "shop", "cart"), Arc::new(Resource::Route(route))),
    ];
    for (index, filter) in policies.iter().enumerate() {
        let policy = RoutePolicy { filters: vec![filter.clone()], ..RoutePolicy::default() };
        resources.push((policy_key(index), Arc::new(Resource::RoutePolicy(Arc::new(policy)))));
    }
    let changes = Vec::from_iter(resources.into_iter().map(|(key, resource)| (key, Some(resource))));
    Table::default().apply(SnapshotId::default(), &changes).0
}

fn rule(table: &Table) -> Matched<'_> {
    let request = sent("GET", "shop.test", "/");
    match table.decide(&gateway_key(), 80, &RequestHead::new(&request.canonical, &request.parts, None, None)) {
        Decision::Rule(matched) => matched,
        rejected => panic!("{rejected:?}"),
    }
}

/// The needs of a request in their order, and the reason of its reply.
fn trace(table: &Table, options: &Options, request: &Sent) -> String {
    let original = rule(table).action;
    let mut action = original.with_policies(original.policies.clone(), Kind::HttpRoute, false);
    action.plan = Plan::of(&action, Kind::HttpRoute, options);
    let mut matched = rule(table);
    matched.action = &action;
    let mut seen = Vec::new();
    for phase in [Phase::Admission, Phase::Forwarding(0)] {
        let mut run = Run::new(table, None, &matched, phase, Progress::default());
        while let Some(outcome) = run.next_need(request).transpose() {
            seen.push(match outcome {
                Ok(Need::Authorization) => continue,
                Ok(Need::Apply(Filter::RequestHeaders(modifier))) => &modifier.remove[0],
                Ok(Need::Apply(Filter::Mirror(_))) => "mirror",
                Ok(Need::Subrequest(_)) => "auth",
                Ok(Need::Reserve(_)) => "reserve",
                Ok(Need::RemoveCredentials) => "admitted",
                Ok(_) => "other",
                Err(reply) => return [&seen[..], &[reply.reason]].concat().join(" "),
            });
        }
    }
    seen.join(" ")
}

fn modifier(name: &str) -> Filter {
    Filter::RequestHeaders(HeaderModifier { remove: vec![name.to_owned()], ..HeaderModifier::default() })
}

fn password() -> Filter {
    Filter::BasicAuth(BasicAuth { realm: "shop".into(), users: Passwords::Sealed(Vec::new()), any_of: None })
}

fn external_auth() -> Filter {
    Filter::ExternalAuth(ExternalAuth {
        target: Some(target()),
        host: String::new(),
        path: "/".into(),
        method: None,
        headers: Vec::new(),
        sign_in: None,
        options: Box::default(),
    })
}

#[test]
fn a_rule_without_filters_has_no_plan_and_equal_rules_share_one() {
    let plan = |filters: &[Filter]| rule(&table(&[], filters)).action.plan.clone();
    assert!(plan(&[]).is_none());
    let first = plan(&[modifier("a"), password()]).unwrap();
    assert!(Arc::ptr_eq(&first, &plan(&[modifier("a"), password()]).unwrap()));
    assert!(!Arc::ptr_eq(&first, &plan(&[password(), modifier("a")]).unwrap()));
}

#[test]
fn the_declared_order_moves_no_mirror_and_nothing_ahead_of_a_policy() {
    let request = sent("GET", "shop.test", "/");
    let declared = Options { declared_order: true };
    let mirror = Filter::Mirror(Mirror { target: target(), denominator: 1, numerator: 1, request: None });
    let filters = [mirror, modifier("before"), external_auth(), modifier("after")];
    assert_eq!(trace(&table(&[], &filters), &Options::default(), &request), "auth admitted before after mirror");
    assert_eq!(trace(&table(&[], &filters), &declared, &request), "before auth admitted after mirror");
    assert_eq!(trace(&table(&[password()], &filters), &declared, &request), "reserve unauthorized");

    let redirecting = table(&[], &[external_auth(), Filter::Redirect(Redirect { status: 302, ..Redirect::default() })]);
    assert_eq!(trace(&redirecting, &Options::default(), &request), "redirect");
    assert_eq!(trace(&redirecting, &declared, &request), "auth redirect");
}
