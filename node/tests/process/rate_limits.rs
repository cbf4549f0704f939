//! Three real peers share the rate limits of RoutePolicies.

use meshgate_testkit::cpu::reserve_cores;

use crate::peer::{HTTP, Peer, declare};
use crate::support::{connect, exchange};

/// An Ed25519 key, and two of its tokens that are valid until 2100.
const KEYS: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"JD3zcz4NFf904SNj-YYtoQlKzpastmPrR4jmbWjxxjA"}]}"#;
const ALICE: &str = "eyJhbGciOiJFZERTQSJ9.eyJpc3MiOiJ0ZXN0Iiwic3ViIjoiYWxpY2UiLCJleHAiOjQxMDI0NDQ4MDB9.\
    FRWeVBvioDzmeOSvDsI2xtjdEnCsmK68Gdjr8W4C37eAFAxjzQg9YwA29jLRNph8i9irVEu5rjdU9p5FNKR6BQ";
const BOB: &str = "eyJhbGciOiJFZERTQSJ9.eyJpc3MiOiJ0ZXN0Iiwic3ViIjoiYm9iIiwiZXhwIjo0MTAyNDQ0ODAwfQ.\
    oEwPpDl0km4jLEeiWt4EHDzkUFt3EsuSavAM37u9N6yXiiExWtFe-SXJx6P4jRBh7032h-h16C0JdDFLkbNQDQ";
const CALLS: &str = r#"meshgate_peer_calls_total{topic="rate_limit",result="ok"}"#;
const FALLBACKS: &str = "meshgate_rate_limit_fallbacks_total";

/// A route for `/<name>` for each name, and one policy on all of them that responds by itself.
fn limited(names: &[&str], spec: &str) -> String {
    let route = |name: &&str| {
        format!(
            "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {{name: {name}}}\n\
             spec: {{parentRefs: [{{name: web}}], rules: [{{matches: [{{path: {{value: /{name}}}}}]}}]}}\n---\n"
        )
    };
    let targets: String = names.iter().map(|name| format!("{{kind: HTTPRoute, name: {name}}}, ")).collect();
    format!(
        "{}apiVersion: meshgate.dev/v1alpha1\nkind: RoutePolicy\nmetadata: {{name: {}}}\n\
         spec: {{targetRefs: [{targets}], directResponse: {{body: admitted}}, {spec}}}\n",
        names.iter().map(route).collect::<String>(),
        names[0]
    )
}

fn objects() -> Vec<String> {
    let limit = |more: &str| format!("rateLimits: [{{requests: 5, per: 1h, {more}}}]");
    let jwt = format!("jwt: {{providers: [{{issuer: test, jwks: {{inline: '{KEYS}'}}}}]}}");
    vec![
        "apiVersion: v1\nkind: Secret\nmetadata: {name: clients}\n\
         stringData: {red: red-0123456789abcdef, blue: blue-0123456789abcdef}\n"
            .to_owned(),
        limited(&["tenant"], &limit("key: {type: Header, name: x-tenant}")),
        limited(&["one", "two"], &limit("")),
        limited(&["left", "right"], &limit("perRoute: true")),
        limited(&["local"], &limit("scope: Peer")),
        limited(&["claim"], &format!("{jwt}, {}", limit("key: {type: Claim, name: sub}"))),
        limited(&["key"], &format!("apiKeys: {{secretRefs: [{{name: clients}}]}}, {}", limit("key: {type: APIKey}"))),
    ]
}

/// Sends seven requests to each peer in turn, and returns how many were admitted. The others must get 429.
fn admitted(peers: &[Peer], path: &str, headers: &str) -> usize {
    let is_admitted = |peer: &&Peer| {
        let response = exchange(connect(&peer.at(HTTP)).unwrap(), path, headers).unwrap();
        assert!(response.starts_with("HTTP/1.1 200") || response.starts_with("HTTP/1.1 429"), "{path}: {response}");
        response.starts_with("HTTP/1.1 200")
    };
    peers.iter().cycle().take(7 * peers.len()).filter(is_admitted).count()
}

/// Waits until ten new keys in a row have exactly their limit, which takes peers that agree on the owners.
fn wait_until_shared(peers: &[Peer], prefix: &str) {
    let mut tenants = (0..).map(|number| format!("x-tenant: {prefix}{number}\r\n"));
    let all_exact = || tenants.by_ref().take(10).all(|tenant| admitted(peers, "/tenant", &tenant) == 5);
    peers[0].eventually("the peers share each limit", all_exact);
}

#[test]
fn peers_share_limits_by_every_kind_of_key_and_survive_an_owner() {
    let _cores = reserve_cores(1);
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &objects());
    let start = |number| Peer::start(folder.path(), number, &["env"], "seeds: [131, 132]\n");
    let mut peers = Vec::from([131, 132, 133].map(start));
    peers.iter().for_each(Peer::wait_until_serving);
    wait_until_shared(&peers, "first");
    assert!(peers.iter().all(|peer| peer.metric(CALLS) > 0));

    let (alice, bob) = (format!("authorization: Bearer {ALICE}\r\n"), format!("authorization: Bearer {BOB}\r\n"));
    let cases = [
        ("/one", "", 5),
        ("/two", "", 0),
        ("/left", "", 5),
        ("/right", "", 5),
        ("/local", "", 15),
        ("/claim", alice.as_str(), 5),
        ("/claim", bob.as_str(), 5),
        ("/key", "x-api-key: red-0123456789abcdef\r\n", 5),
        ("/key", "x-api-key: blue-0123456789abcdef\r\n", 5),
    ];
    let fallbacks = || peers.iter().map(|peer| peer.metric(FALLBACKS)).sum::<usize>();
    let before = fallbacks();
    for (path, headers, expected) in cases {
        let admitted = admitted(&peers, path, headers);
        // On a machine that stalls, a call can time out. The backup and each peer then have a budget too.
        let most = if fallbacks() == before { expected } else { expected + 6 };
        assert!((expected..=most).contains(&admitted), "{admitted} for {path} with {headers}");
    }

    peers.pop();
    wait_until_shared(&peers, "second");
}
