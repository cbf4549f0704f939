//! RoutePolicies on the short path, against the long one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::{AppProtocol, Filter, Jwt, PolicySettings, RoutePolicy};
use serde_json::json;

use super::{INTERLEAVED, expected_order, pod_with};
use crate::client::{Client, raw};
use crate::jwt::{Signer, accepting, claims, now, requirement, sleep_until};
use crate::paths::Way;
use crate::route_policies::{restricting, with_settings};

/// Enough requests that a connection tries the short path again after its first one has missed.
const WARM_UP: usize = 40;

fn requiring(jwt: Jwt) -> RoutePolicy {
    restricting(vec![Filter::Jwt(Arc::new(jwt))])
}

async fn serve(pieces: &'static [&'static str], policy: RoutePolicy) -> (Way, Arc<Mutex<Vec<String>>>, impl Sized) {
    let (pod, seen) = pod_with(pieces).await;
    let mut way = Way::direct(pod.address, AppProtocol::Http1).await;
    way.mesh.resources.route_policy("shop", "policy", policy);
    way.mesh.apply().await;
    (way, seen, pod)
}

/// Sends a request with `lines` on a connection whose thread knows the token. Returns the status of its response.
async fn send_after(way: &Way, token: &str, lines: &str) -> String {
    let warm_up = format!("GET /warm HTTP/1.1\r\nHost: s\r\nAuthorization: Bearer {token}\r\n\r\n").repeat(WARM_UP);
    let last = format!("GET / HTTP/1.1\r\nHost: s\r\nA: 1\r\nB: 2\r\nA: 3\r\n{lines}Connection: close\r\n\r\n");
    let answers = raw(way.address, (warm_up + &last).as_bytes()).await;
    answers.rsplit_once("HTTP/1.1 ").unwrap().1[..3].to_owned()
}

fn values<'a>(message: &'a str, name: &str) -> Vec<&'a str> {
    message.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).collect()
}

#[tokio::test]
async fn a_request_with_a_known_token_stays_bytes() {
    let signer = Signer::new("k");
    let token = signer.sign(&claims(json!({})));
    let bearer = format!("Bearer {token}");
    // The second response is handed over to the long path.
    for (forward_token, pieces) in [(true, &[INTERLEAVED][..]), (false, &[INTERLEAVED]), (false, &["", INTERLEAVED])] {
        let (way, seen, _pod) = serve(pieces, requiring(Jwt { forward_token, ..accepting(&signer) })).await;
        assert_eq!(send_after(&way, &token, &format!("Authorization: {bearer}\r\n")).await, "200");
        let [seen] = &std::mem::take(&mut *seen.lock().unwrap())[..] else { panic!("the pod gets one request") };
        assert!(seen.contains(expected_order()), "{seen}");
        assert_eq!(values(seen, "x-user"), ["ann"]);
        assert_eq!(values(seen, "authorization"), Vec::from_iter(forward_token.then_some(&*bearer)));
        way.end().await;
    }
}

#[tokio::test]
async fn a_known_token_admits_no_other_request_and_no_forged_header() {
    let signer = Signer::new("k");
    let [admin, staff] = ["admin", "staff"].map(|group| signer.sign(&claims(json!({ "groups": [group] }))));
    let bearer = |token: &str| format!("Authorization: Bearer {token}\r\n");
    for optional in [false, true] {
        let mut jwt = Jwt { optional, ..accepting(&signer) };
        jwt.claims.require.push(requirement("groups", "admin"));
        let (way, seen, _pod) = serve(&[INTERLEAVED], requiring(jwt)).await;
        let anonymous = if optional { ("200", Some(vec![])) } else { ("401", None) };
        let cases = [
            (&admin, bearer(&admin) + "X-User: root\r\n", ("200", Some(vec!["ann"]))),
            (&admin, "X-User: root\r\n".to_owned(), anonymous.clone()),
            (&admin, String::new(), anonymous),
            (&admin, bearer(&admin[..admin.len() - 4]), ("401", None)),
            (&admin, bearer(&staff), ("403", None)),
            (&staff, bearer(&staff), ("403", None)),
        ];
        for (known, lines, expected) in cases {
            let status = send_after(&way, known, &lines).await;
            let seen = seen.lock().unwrap().pop();
            assert_eq!((&*status, seen.as_ref().map(|seen| values(seen, "x-user"))), expected, "{lines}");
        }
        way.end().await;
    }
}

#[tokio::test]
async fn a_token_that_expires_while_the_pod_works_keeps_its_response() {
    let signer = Signer::new("k");
    let (way, seen, _pod) = serve(&["", INTERLEAVED], requiring(accepting(&signer))).await;
    let expires = now() + 3;
    let bearer = format!("Bearer {}", signer.sign(&claims(json!({ "exp": expires }))));
    let mut client = Client::h1(way.address).await;
    let mut get = async |url| client.send(Method::GET, url, &[("authorization", &bearer)], Bytes::new()).await.unwrap();
    for _ in 0..WARM_UP {
        get("http://s/warm").await;
    }
    sleep_until(expires - 1).await;
    // On a busy machine the request may come too late. The pod must then not get it.
    let status = get("http://s/").await.status;
    assert_eq!(status, if seen.lock().unwrap().pop().is_some() { 200 } else { 401 });
    assert_eq!(get("http://s/").await.status, 401);
    drop(client);
    way.end().await;
}

#[tokio::test]
async fn the_timeout_of_a_policy_holds_for_a_request_that_stays_bytes() {
    let mut settings = PolicySettings::default();
    settings.timeouts.request = Some(Duration::from_millis(600));
    let (way, seen, _pod) = serve(&["", "", "", INTERLEAVED], with_settings(settings)).await;
    assert_eq!(send_after(&way, "unused", "").await, "504");
    let seen = seen.lock().unwrap().pop().unwrap();
    assert!(seen.contains(expected_order()), "{seen}");
    way.end().await;
}
