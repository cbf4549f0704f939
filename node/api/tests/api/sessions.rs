//! `sessionPersistence` of rules, in the schema of Gateway API v1.7 and in older ones.

use std::time::Duration;

use meshgate_api::{Translated, translate};
use meshgate_core::intent::{HttpRule, Spec};
use meshgate_core::snapshot::{SessionCookie, SessionPersistence};
use serde_json::{Value, json};

fn route(kind: &str, session: Value) -> Translated {
    let rule = json!({"backendRefs": [{"name": "s", "port": 80}], "sessionPersistence": session});
    let spec = json!({"parentRefs": [{"name": "g"}], "rules": [rule]});
    let meta = json!({"name": "x", "namespace": "n"});
    translate(json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": meta, "spec": spec}), "")
}

/// The rule of a route that is accepted without findings.
#[track_caller]
fn rule(kind: &str, session: Value) -> HttpRule {
    let translated = route(kind, session);
    assert_eq!(translated.findings, []);
    let Some(Spec::HttpRoute(mut route) | Spec::GrpcRoute(mut route)) = translated.object.map(|object| object.spec)
    else {
        panic!("no route")
    };
    route.rules.remove(0)
}

#[track_caller]
fn session(kind: &str, session: Value) -> SessionPersistence {
    let rule = rule(kind, session);
    assert_eq!(rule.unsupported, []);
    rule.session.unwrap()
}

#[test]
fn old_and_new_forms_mean_the_same() {
    let plain = SessionPersistence {
        cookie: Some(SessionCookie { path: "/".into(), ..SessionCookie::default() }),
        ..SessionPersistence::default()
    };
    for form in
        [json!({}), json!({"type": "Cookie", "cookie": {}}), json!({"cookieConfig": {"lifetimeType": "Session"}})]
    {
        assert_eq!(session("HTTPRoute", form.clone()), plain);
        assert_eq!(session("GRPCRoute", form), plain);
    }
    let hour = Some(Duration::from_secs(3600));
    let kept = SessionPersistence {
        name: "cart".into(),
        cookie: Some(SessionCookie { path: "/".into(), permanent: true, ..SessionCookie::default() }),
        absolute_timeout: hour,
        idle_timeout: None,
    };
    let old = json!({"sessionName": "cart", "absoluteTimeout": "1h", "cookieConfig": {"lifetimeType": "Permanent"}});
    let new =
        json!({"type": "Cookie", "absoluteTimeout": "1h", "cookie": {"name": "cart", "lifetimeType": "Permanent"}});
    assert_eq!(session("HTTPRoute", old), kept);
    assert_eq!(session("HTTPRoute", new), kept);
    let header = SessionPersistence { name: "x-cart".into(), idle_timeout: hour, ..SessionPersistence::default() };
    let old = json!({"type": "Header", "sessionName": "x-cart", "idleTimeout": "60m", "absoluteTimeout": "0s"});
    assert_eq!(session("GRPCRoute", old), header);
    let new = json!({"type": "Header", "header": {"name": "x-cart"}, "idleTimeout": "1h"});
    assert_eq!(session("GRPCRoute", new), header);
}

#[test]
fn what_an_api_server_refuses_is_refused_by_field() {
    let cases = [
        (json!({"type": "Query"}), "type"),
        (json!({"type": "Header", "cookie": {}, "sessionName": "x"}), "cookie"),
        (json!({"type": "Cookie", "header": {"name": "x"}}), "header"),
        (json!({"cookie": {"lifetimeType": "Permanent"}}), "absoluteTimeout"),
        (json!({"cookie": {"lifetimeType": "Eternal"}}), "cookie.lifetimeType"),
        (json!({"absoluteTimeout": "1 hour"}), "absoluteTimeout"),
    ];
    for (form, field) in cases {
        let refused = route("HTTPRoute", form.clone());
        assert!(refused.object.is_none(), "{form}");
        let fields: Vec<&str> = refused.findings.iter().map(|finding| finding.field.as_str()).collect();
        assert_eq!(fields, [format!("spec.rules[0].sessionPersistence.{field}")], "{form}");
    }
}

#[test]
fn what_no_cookie_or_header_can_be_breaks_only_its_rule() {
    let cases = [
        (json!({"sessionName": "my session"}), "sessionName"),
        (json!({"cookie": {"path": "/; Domain=example.com"}}), "cookie.path"),
        (json!({"cookie": {"path": "cart"}}), "cookie.path"),
        (json!({"type": "Header", "header": {"name": "Content-Length"}}), "header.name"),
    ];
    for (form, field) in cases {
        let unsupported = rule("HTTPRoute", form.clone()).unsupported;
        let fields: Vec<&str> = unsupported.iter().map(|(field, _)| field.as_str()).collect();
        assert_eq!(fields, [format!("sessionPersistence.{field}")], "{form}");
    }
}
