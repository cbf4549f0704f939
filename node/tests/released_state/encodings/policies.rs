//! Field 2000 of RoutePolicies, key sets and AuthorizationPolicies.

use std::sync::Arc;

use meshgate_core::snapshot::*;

use super::{assert_resource, list, some};

fn route_policy(filters: Vec<Filter>) -> Resource {
    Resource::RoutePolicy(Arc::new(RoutePolicy {
        generation: 3,
        filters,
        settings: PolicySettings::default(),
        broken: false,
    }))
}

#[track_caller]
fn assert_settings(name: &str, settings: ExtendedSettings) {
    let needs = settings.are_binding().then_some(feature::BINDING_SETTINGS).into_iter().collect();
    assert_resource(
        name,
        Kind::RoutePolicy,
        route_policy(Vec::new()),
        with!(Extensions { needs: needs, settings: settings }),
    );
}

#[test]
fn the_settings_of_a_route_policy_keep_their_bytes() {
    let header = |name: &str, template: &str| vec![HeaderTemplate::new(name.to_owned(), template.to_owned())];
    let settings = with!(ExtendedSettings {
        session_cookie: Some(with!(CookieAttributes {
            path: some("/cart"),
            domain: some("shop.example"),
            same_site: some("Strict"),
            secure: Some(true),
            expires: Some(false),
        })),
        rewrite: Some(with!(UrlChange { regex: some("^/old/(.*)"), to: "/new/$1".into(), drops_query: true })),
        redirect: Some(with!(UrlChange { to: "https://docs.example/".into(), status: Some(308) })),
        request_headers: header("x-client", "$remote_addr"),
        response_headers: header("x-host", "$host"),
        success_headers: Some(header("x-uri", "$uri")),
        response_body: Some(with!(BodyChanges {
            replace: vec![TextReplacement::new("red".into(), "blue".into())],
            only_first: true,
            types: list("text/css text/html"),
        })),
        max_head_size: Some(131_072),
        hidden_errors: Some(HiddenErrors::new(list("403 502"), true)),
    });
    assert_settings("settings", settings);
    assert_settings("request-buffering", with!(ExtendedSettings { request_buffering: Some(true) }));
    assert_settings("refuse-trace", with!(ExtendedSettings { refuses_trace: Some(true) }));
    assert_settings("nginx-cors", with!(ExtendedSettings { has_nginx_cors: Some(true) }));
    assert_settings("unverified-tls", with!(ExtendedSettings { uses_unverified_tls: Some(true) }));
}

#[test]
fn a_setting_that_is_turned_off_keeps_its_bytes() {
    let settings = with!(ExtendedSettings {
        request_buffering: Some(false),
        session_cookie: Some(CookieAttributes::default()),
        success_headers: Some(Vec::new()),
        has_nginx_cors: Some(false),
        uses_unverified_tls: Some(false),
    });
    assert_settings("settings-off", settings);
}

fn claims(name: &str) -> Vec<ClaimRule> {
    vec![with!(ClaimRule {
        claim: name.into(),
        values: list("ann bob"),
        prefixes: list("admin"),
        suffixes: list(".org")
    })]
}

fn login() -> LoginOptions {
    with!(LoginOptions {
        issuer: some("https://id.example/{tenantid}"),
        endpoints: with!(ProviderEndpoints {
            authorization: some("https://id.example/login"),
            token: some("https://id.example/token"),
            user_info: some("https://id.example/user"),
            end_session: some("https://id.example/end"),
            revocation: some("https://id.example/revoke"),
        }),
        parameters: vec![("audience".into(), "shop".into())],
        secret_in_body: Some(true),
        redirect_uri: some("https://shop.example/done"),
        logout_url: some("https://id.example/logout"),
        id_token_header: some("x-id-token"),
        claims: claims("tid"),
    })
}

/// The filters that access rules refine, as the compiler makes them.
fn authentication_filters() -> Vec<Filter> {
    let policy = meshgate_wire::decode(Kind::RoutePolicy, &super::golden("authentication-filters")).unwrap();
    let Resource::RoutePolicy(policy) = policy else { panic!("{policy:?}") };
    policy.filters.clone()
}

#[test]
fn the_access_rules_of_a_route_policy_keep_their_bytes() {
    use AccessMethod::{Addresses, ApiKey, ExternalAuth, Login, Password, Token};
    let access = with!(AccessRules {
        exemptions: vec![with!(Exemption {
            hosts: list("*.shop.example"),
            methods: list("GET HEAD"),
            exact_paths: list("/healthz"),
            path_prefixes: list("/static"),
        })],
        any_of: [Addresses, Password, ApiKey, Token, Login, ExternalAuth].into(),
        claims: claims("email"),
        token_claims: claims("sub"),
        user_header: some("x-user"),
        login: login(),
        plain_providers: list("http://id.login.svc"),
        has_nginx_auth: true,
    });
    let extensions = with!(Extensions { needs: [feature::ACCESS_RULES].into(), access: access });
    assert_resource("access-rules", Kind::RoutePolicy, route_policy(authentication_filters()), extensions);
}

#[test]
fn a_key_set_keeps_its_bytes() {
    let login = LoginEndpoints {
        authorization: "https://id.example/login".into(),
        token: "https://id.example/token".into(),
        end_session: some("https://id.example/end"),
        secret_in_body: true,
    };
    let keys = KeySet { jwks: r#"{"keys":[]}"#.into(), login: Some(login) };
    let endpoints = with!(ProviderEndpoints {
        user_info: some("https://id.example/user"),
        revocation: some("https://id.example/revoke")
    });
    assert_resource(
        "key-set",
        Kind::KeySet,
        Resource::KeySet(Arc::new(keys)),
        with!(Extensions { endpoints: endpoints }),
    );
}

#[track_caller]
fn assert_authorization(name: &str, rules: Vec<AuthorizationRule>, full_rules: Option<AuthorizationRules>) {
    let policy =
        AuthorizationPolicy { target: AuthorizationTarget::Pods(LabelSelector::default()), rules, audit: false };
    let extensions = with!(Extensions { needs: [feature::AUTHORIZATION_RULES].into(), authorization: full_rules });
    assert_resource(name, Kind::AuthorizationPolicy, Resource::AuthorizationPolicy(policy), extensions);
}

#[test]
fn an_authorization_policy_keeps_its_bytes() {
    let http = with!(RequestMatch {
        methods: list("GET POST"),
        not_methods: list("DELETE"),
        paths: vec![PathRange::Prefix("/admin".into())],
        not_paths: vec![PathRange::Exact("/admin/health".into())],
        headers: vec![HeaderCondition::new("x-team".into(), some("blue"))],
        not_headers: vec![HeaderCondition::new("x-debug".into(), None)],
    });
    let account = SourceMatch::new(false, some("shop"), some("cart"));
    let any_gateway = SourceMatch::new(true, None, None);
    let ingress_class = SourceMatch::new(true, some(""), some("nginx"));
    let rule = with!(TrafficRule {
        sources: Some(vec![account, any_gateway]),
        not_sources: vec![ingress_class],
        ports: list("8080 8443"),
        not_ports: list("9090"),
        http: Some(Arc::new(http)),
    });
    assert_authorization("deny", Vec::new(), Some(AuthorizationRules::new(true, vec![rule.clone()])));

    let nobody = with!(TrafficRule { sources: Some(Vec::new()) });
    assert_authorization("allow", Vec::new(), Some(AuthorizationRules::new(false, vec![rule, nobody])));

    let mut invalid = AuthorizationRules::new(true, vec![TrafficRule::default()]);
    invalid.further_gateways = list("api web");
    assert_authorization("invalid-deny", Vec::new(), Some(invalid));

    let plain = AuthorizationRule { sources: None, ports: vec![8080], http: None };
    assert_authorization("allow-beside-deny", vec![plain], None);
}
