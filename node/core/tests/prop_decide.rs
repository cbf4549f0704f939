//! Property: the indexed table makes the same decisions as a naive scan in the specification's order. `prop/update.rs`
//! checks the same for updates.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may end at once")]

#[path = "prop/authorization.rs"]
mod authorization;
#[path = "prop/cluster.rs"]
mod cluster;
#[path = "prop/cost.rs"]
mod cost;
#[path = "prop/generate.rs"]
mod generate;
#[path = "prop/mesh.rs"]
mod mesh;
#[path = "prop/naive.rs"]
mod naive;
#[path = "prop/policy.rs"]
mod policy;
#[path = "prop/route_policies.rs"]
mod route_policies;
#[path = "prop/update.rs"]
mod update;

use std::cell::Cell;

use meshgate_core::filter::MatchedPath;
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_core::table::{Decision, MatchOutcome, RequestHead, Table};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

use generate::{PORTS, Request, gateway_keys, requests, world};
use naive::Answer;

fn decided(table: &Table, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Answer {
    match table.decide(gateway, port, head) {
        Decision::Reject(status, _) => Answer::Status(status.as_u16()),
        Decision::Rule(matched) => Answer::Rule(
            matched.listener.to_owned(),
            matched.route.clone(),
            matched.rule(),
            match matched.path() {
                MatchedPath::Prefix(prefix) => Some(prefix.to_owned()),
                MatchedPath::Exact | MatchedPath::Regex(_) => None,
            },
        ),
    }
}

/// The rule that serves a request.
type Served = Option<(Key, usize)>;

fn served(table: &Table, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Served {
    match table.decide(gateway, port, head) {
        Decision::Reject(..) => None,
        Decision::Rule(matched) => Some((matched.route.clone(), matched.rule())),
    }
}

/// The rule that `explain` reports for the request's URL; `None` if the request cannot be written as a URL.
fn explained(table: &Table, gateway: &Key, port: u16, request: &Request) -> Option<Served> {
    let scheme = if port == 443 { "https" } else { "http" };
    let query = request.query.map(|query| format!("?{query}")).unwrap_or_default();
    let uri = format!("{scheme}://{}:{port}{}{query}", request.host, request.path);
    let mut asked = http::Request::builder().method(&request.method).uri(uri).body(()).ok()?;
    *asked.headers_mut() = request.headers.clone();
    let explained = table.explain(asked.into_parts().0, |key| key == gateway).ok()?;
    let here = explained.iter().find(|told| told.port == port && told.rejected.is_none());
    let taken = here.and_then(|told| told.tried.iter().find(|(_, verdict)| *verdict == MatchOutcome::Taken));
    Some(taken.map(|(line, _)| (line.route.clone(), line.rule)))
}

#[test]
fn the_table_decides_as_the_specification_says() {
    let (routed, refused, asked_why) = (Cell::new(0), Cell::new(0), Cell::new(0));
    let mut runner = TestRunner::new(Config { cases: 256, source_file: Some(file!()), ..Config::default() });
    let asked = vec((gateway_keys(), requests()), 40);
    let result = runner.run(&(world(), asked), |(resources, asked)| {
        let (table, held) = Table::build(SnapshotId::default(), &resources);
        prop_assert!(held.is_empty(), "{:?}", held);
        for (gateway, request) in &asked {
            // Try the request as generated, and on a matching connection: with the host as SNI on a TLS listener.
            let drawn = request.head();
            let fits = |port| RequestHead { sni: (port == 443).then_some(request.host), ..drawn };
            for (port, head) in PORTS.iter().flat_map(|&port| [(port, drawn), (port, fits(port))]) {
                let expected = naive::decide(&resources, gateway, port, &head);
                let count = if matches!(expected, Answer::Rule(..)) { &routed } else { &refused };
                count.set(count.get() + 1);
                prop_assert_eq!(decided(&table, gateway, port, &head), expected, "{:?} on {}", head, port);
            }
            for port in PORTS {
                let (told, done) =
                    (explained(&table, gateway, port, request), served(&table, gateway, port, &fits(port)));
                prop_assert!(told.is_none_or(|told| told == done), "{:?} on {}", request, port);
                asked_why.set(asked_why.get() + usize::from(done.is_some()));
            }
        }
        Ok(())
    });
    if let Err(error) = result {
        panic!("{error}");
    }
    // Enough requests must be routed for the test to be meaningful.
    assert!(routed.get() * 6 > refused.get(), "{} routed, {} refused", routed.get(), refused.get());
    assert!(asked_why.get() > 1000, "{} explained", asked_why.get());
}
