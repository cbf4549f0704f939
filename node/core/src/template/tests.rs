//! Tests of templates and variables.

use http::{HeaderMap, Method};

use super::*;
use crate::sanitize::Canonical;
use crate::snapshot::{Key, Kind};

/// Calls `use_them` with the variables of a request whose first group is `group`.
fn with_group<T>(group: &str, use_them: impl FnOnce(&dyn Variables) -> T) -> T {
    let (host, path, query) = ("shop.example".to_owned(), "/a/b".to_owned(), Some("x=1&Page=2".to_owned()));
    let canonical = Canonical { host, port: Some(8443), path, query, upgrade: None, waits: false };
    let headers = [("cookie", "sid2=no; SID=7"), ("x-tenant", "a"), ("x-tenant", "b")];
    let headers: HeaderMap =
        headers.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).into_iter().collect();
    use_them(&RequestVariables {
        secure: true,
        port: 443,
        client: "::ffff:192.0.2.1".parse().unwrap(),
        method: &Method::PUT,
        canonical: &canonical,
        target: b"/a//b?x=1&Page=2",
        headers: &headers,
        route: &Key::new(Kind::Ingress, "shop", "web"),
        response: None,
        set: &[(Variable::Group(1), group.into()), (Variable::named("named"), group.into())],
    })
}

#[test]
fn variables_describe_the_request() {
    for (template, expected) in [
        ("$scheme://$host:$server_port$uri$is_args$args", "https://shop.example:443/a/b?x=1&Page=2"),
        ("$best_http_host $request_method $request_uri", "shop.example:8443 PUT /a//b?x=1&Page=2"),
        ("$escaped_request_uri", "%2Fa%2F%2Fb%3Fx%3D1%26Page%3D2"),
        ("$remote_addr ${namespace}_$ingress_name", "192.0.2.1 shop_web"),
        ("$http_X_Tenant|$cookie_sid|$arg_page|$arg_none|$own", "a, b|7|2||"),
        ("$12 $ ${literal_dollar}host$", "g2 $ $host$"),
    ] {
        let expanded = with_group("g", |variables| Template::parse(template).unwrap().expand(variables));
        assert_eq!(String::from_utf8(expanded.unwrap()).unwrap(), expected);
    }
}

#[test]
fn a_literal_survives_the_wire() {
    let literal = Template::literal("5$ for $host");
    assert_eq!(literal.as_literal(), Some("5$ for $host"));
    assert_eq!(Template::parse(literal.as_str()), Ok(literal));
}

#[test]
fn malformed_templates_are_rejected() {
    for text in ["${host", "${}", "${a b}", "a\r\nb: c", &"a".repeat(MAX_SOURCE + 1)] {
        assert!(Template::parse(text).is_err(), "{text:?}");
    }
}

#[test]
fn a_value_cannot_split_a_header_or_grow_without_bound() {
    let value =
        |template: &str, group: &str| with_group(group, |all| Template::parse(template).unwrap().header_value(all));
    assert_eq!(value("to $1", "a\r\nSet-Cookie: b").unwrap(), "to a%0D%0ASet-Cookie: b");
    assert_eq!(value(&"$1".repeat(100), &"a".repeat(1000)), None);
}

#[test]
fn a_value_cannot_move_a_redirect_to_another_host() {
    for (template, group, expected) in [
        ("https://new.example$1", "/a b", Some("https://new.example/a%20b")),
        ("https://new.example$1", "", Some("https://new.example")),
        ("https://new.example$1", ".evil.example", None),
        ("https://$host$1", "@evil.example", None),
        ("//new.example$1", ".evil.example", None),
        ("https://$1.new.example/", "shop", Some("https://shop.new.example/")),
        ("https://$1.new.example/", "evil.example/", None),
        ("https://$1.new.example/", "evil.example\\", None),
        ("https://${1}app.new.example/", "evil.example/", None),
        ("https://$1$2.new.example/", "evil.example/", None),
        ("https://$1.$host/", "evil.example?", None),
        ("//$1.new.example/", "evil.example/", None),
        ("$named", "https:evil.example", Some("/https:evil.example")),
        ("https://$1$request_uri", "new.example", Some("https://new.example/a//b?x=1&Page=2")),
        ("/$1", "/evil.example", Some("/evil.example")),
        ("/$1", "\\evil.example", Some("/%5Cevil.example")),
        ("$1", "https://evil.example", Some("/https://evil.example")),
        ("https://in.example/?rd=$scheme://$host$1", "x", Some("https://in.example/?rd=https://shop.examplex")),
    ] {
        let location = with_group(group, |variables| Template::parse(template).unwrap().location(variables));
        assert_eq!(location.as_deref(), expected, "{template} with {group}");
    }
}
