//! A token that the peer has verified before, which lets a request take the short path, beside other restrictions.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::channel;

use meshgate_testkit::http::{connect, exchange};

use crate::admin::{manifest, service};
use crate::peer::{HTTP, Peer, declare};
use crate::request_headers::pod;

const NODE: u8 = 139;
const PROVIDERS: &str = r#"providers: [{issuer: demo, audiences: [cart], jwks: {inline:
    '{"keys":[{"kty":"OKP","crv":"Ed25519","x":"kFUroje6iNoSMGrxKGBM4B-Whoy6Pfmvif_OODF-4ZM"}]}'}}]"#;
/// Its claims are `sub: ann` and `groups: [staff]`.
const TOKEN: &str = "eyJhbGciOiJFZERTQSJ9.eyJpc3MiOiJkZW1vIiwiYXVkIjoiY2FydCIsInN1YiI6ImFubiIsImdyb3VwcyI6WyJzdGFmZiJdfQ.\
                     vHzw2eYyUqHzkS84o5sNlc5XDxRofkdUOVZne0CX2htpSkFltjn99rEVvUMb0ZKC9qKSkh1N6vPDcY345jiQDA";
/// The long path would bring the two lines `a` together.
const INTERLEAVED: &str = "a: 1\nb: 2\na: 3\n";

/// The route `/<name>`, with one RoutePolicy for each spec.
fn route(name: &str, specs: &[&str]) -> Vec<String> {
    let rule = format!("{{matches: [{{path: {{value: /{name}}}}}], backendRefs: [{{name: app, port: 80}}]}}");
    let policies = specs.iter().enumerate().map(|(index, spec)| {
        let spec = format!("spec: {{targetRefs: [{{kind: HTTPRoute, name: {name}}}], {spec}}}");
        manifest("RoutePolicy", &format!("{name}-{index}"), &spec.replace('\n', ""))
    });
    let route = manifest("HTTPRoute", name, &format!("spec: {{parentRefs: [{{name: web}}], rules: [{rule}]}}"));
    policies.chain([route]).collect()
}

fn declare_routes(folder: &Path, pod: SocketAddr) {
    let jwt = |more: &str| format!("jwt: {{{PROVIDERS}, claimsToHeaders: [{{claim: sub, header: X-User}}], {more}}}");
    let exempting = "exemptions: [{paths: [{value: /cart/open}]}], requestHeaders: {set: [{name: x-site, value: a}]}";
    let objects = [
        service("app", pod).into(),
        route("cart", &[&format!("{}, {exempting}", jwt("forwardToken: false"))]),
        route("staff", &[&jwt(""), "require: [{claim: groups, values: [staff]}]"]),
        route("admins", &[&jwt(""), "require: [{claim: groups, values: [admins]}]"]),
        route("prefix", &[&jwt("require: [{claim: sub, prefixes: [bob]}]")]),
        route("office", &[&jwt(""), "addresses: {allow: [10.0.0.0/8]}"]),
        route("twice", &[&jwt(""), &jwt("").replace("[cart]", "[billing]")]),
    ];
    declare(folder, "", &objects.concat());
}

#[test]
fn a_known_token_passes_only_the_restrictions_that_it_meets() {
    let (folder, (sender, heads)) = (tempfile::tempdir().unwrap(), channel());
    declare_routes(folder.path(), pod(sender));
    let peer = Peer::start(folder.path(), NODE, &["env"], "");
    let bearer = format!("authorization: Bearer {TOKEN}");
    let get = |path: &str| {
        let lines = format!("{INTERLEAVED}{bearer}\n").replace('\n', "\r\n");
        let response = exchange(connect(&peer.at(HTTP))?, path, &lines)?;
        Some((response.split(' ').nth(1)?.parse::<u16>().ok()?, heads.try_iter().last()))
    };
    peer.eventually("the route admits the token", || get("/cart").is_some_and(|(status, _)| status == 200));

    let admitted = [
        ("/cart", &["x-user: ann", "x-site: a"][..]),
        ("/cart/open", &["x-site: a"]),
        ("/staff", &[&bearer, "x-user: ann"]),
    ];
    for (path, expected) in admitted {
        // The first request makes the token known to this route's filter.
        let [_, (status, head)] = [(); 2].map(|()| get(path).unwrap());
        let head = head.unwrap_or_else(|| panic!("{path} gets {status}"));
        let is_compared = |line: &&str| ["authorization", "x-user", "x-site"].iter().any(|name| line.starts_with(name));
        assert_eq!(Vec::from_iter(head.lines().filter(is_compared)), expected, "{path}");
        assert!(head.contains(INTERLEAVED), "{head}");
    }
    for (path, status) in [("/admins", 403), ("/prefix", 403), ("/office", 403), ("/twice", 401)] {
        assert_eq!([get(path), get(path)], [Some((status, None)), Some((status, None))], "{path}");
    }
}
