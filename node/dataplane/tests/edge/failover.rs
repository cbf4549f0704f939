//! The balancing and failover filters.

use std::collections::BTreeSet;
use std::time::Duration;

use http::Method;
use meshgate_core::snapshot::{AppProtocol, Balancing, Failover, FailoverConditions, Filter, Rule, Timeouts};
use meshgate_core::template::Template;

use crate::backend::Backend;
use crate::client::{Client, get};
use crate::flaky_backend::{Act, Shaky};
use crate::http::one;
use crate::resources::{filtered, prefix};

#[tokio::test]
async fn a_hash_keeps_a_key_on_its_pod_and_round_robin_takes_turns() {
    let pods = [Backend::start("a").await, Backend::start("b").await, Backend::start("c").await];
    let hash = Balancing::Hash { key: Template::parse("$arg_user").unwrap(), subset: 1 };
    let rules = vec![
        filtered("/hash", "s", Filter::Balancing(hash)),
        filtered("/", "s", Filter::Balancing(Balancing::RoundRobin)),
    ];
    let (mut mesh, address) = one(&[], rules).await;
    mesh.resources.service("s", AppProtocol::Http1, &pods.each_ref().map(|pod| (pod.address, None)));
    mesh.apply().await;
    for _ in 0..12 {
        get(address, "http://s/").await;
    }
    assert_eq!(pods.each_ref().map(Backend::requests), [4, 4, 4]);
    let mut used = BTreeSet::new();
    for user in 0..40 {
        let first = get(address, &format!("http://s/hash/1?user={user}")).await;
        let second = get(address, &format!("http://s/hash/2?x=1&user={user}")).await;
        assert_eq!(first.header("x-backend"), second.header("x-backend"));
        used.insert(first.header("x-backend").to_owned());
    }
    assert!(used.len() > 1, "{used:?}");
    mesh.stop().await;
}

#[tokio::test]
async fn failover_repeats_only_what_its_conditions_name() {
    // The conditions, the tries, the time in milliseconds, the method, what the pod does, and the requests it gets.
    let cases = [
        ("http_503", 3, 0, Method::GET, Act::Status(503), 3),
        ("http_503", 2, 0, Method::PUT, Act::Status(503), 2),
        ("http_503", 3, 0, Method::POST, Act::Status(503), 1),
        ("http_503 non_idempotent", 3, 0, Method::POST, Act::Status(503), 3),
        ("http_502", 3, 0, Method::GET, Act::Status(503), 1),
        ("error", 2, 0, Method::PUT, Act::Close, 2),
        ("error off", 3, 0, Method::GET, Act::Close, 1),
        ("error", 3, 0, Method::GET, Act::Hang, 1),
        ("timeout", 2, 0, Method::GET, Act::Hang, 2),
        ("timeout", 3, 100, Method::GET, Act::Hang, 1),
    ];
    for (on, tries, within, method, act, expected) in cases {
        let pod = Shaky::start(&[act]).await;
        let failover =
            Failover { on: FailoverConditions::parse(on).unwrap(), tries, within: Duration::from_millis(within) };
        let idle = matches!(act, Act::Hang).then(|| Duration::from_millis(400));
        let timeouts = Timeouts { idle, ..Timeouts::default() };
        let rule = Rule { filters: vec![Filter::Failover(failover)], timeouts, ..prefix("/", "s") };
        let (mut mesh, address) = one(&[], vec![rule]).await;
        mesh.resources.service("s", AppProtocol::Http1, &[(pod.address, None)]);
        mesh.apply().await;
        let answer = Client::h1(address).await.send(method.clone(), "http://s/", &[], "".into()).await.unwrap();
        assert!(answer.status.is_server_error(), "{answer:?}");
        assert_eq!(pod.requests(), expected, "{on}, {method}, {act:?}");
        mesh.stop().await;
    }
}
