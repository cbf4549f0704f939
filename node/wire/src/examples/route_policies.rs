//! RoutePolicies, and the resources that refer to them.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use meshgate_core::snapshot::*;
use meshgate_core::template::Template;

/// The examples by key. `secret` is used for each of their five secrets.
pub(crate) fn route_policies(secret: &SecretValue) -> Vec<(Key, Resource)> {
    let policy = |policy| Resource::RoutePolicy(Arc::new(policy));
    let mut off = PolicySettings::default();
    (off.backend.health_check, off.retry.codes, off.compression.enabled) = (Some(None), Some(Vec::new()), Some(false));
    let login = LoginEndpoints {
        authorization: "https://id.example/authorize".into(),
        token: "https://id.example/token".into(),
        end_session: Some("https://id.example/logout".into()),
        secret_in_body: true,
    };
    let keys = KeySet { jwks: r#"{"keys":[]}"#.into(), login: Some(login) };
    vec![
        (
            key("all"),
            policy(RoutePolicy { generation: 4, filters: filters(secret), settings: settings(), broken: false }),
        ),
        (key("off"), policy(RoutePolicy { settings: off, broken: true, ..RoutePolicy::default() })),
        (source().key, Resource::KeySet(Arc::new(keys))),
        (Key::new(Kind::Gateway, "shop", "covered"), gateway(secret)),
        (Key::new(Kind::HttpRoute, "shop", "covered"), route(secret)),
        (Key::new(Kind::Service, "shop", "budgeted"), service()),
        (Key::new(Kind::Endpoints, "shop", "warming"), endpoints()),
    ]
}

fn key(name: &str) -> Key {
    Key::new(Kind::RoutePolicy, "shop", name)
}

fn name(name: &'static str) -> HeaderName {
    HeaderName::from_static(name)
}

fn target() -> BackendTarget {
    BackendTarget::Service { service: Key::new(Kind::Service, "auth", "id"), port: 8443 }
}

fn source() -> KeySource {
    KeySource {
        key: Key::new(Kind::KeySet, "shop", "id.example"),
        url: "https://id.example".into(),
        discovery: true,
        backend: Some(target()),
        authorities: Authorities::Bundles(vec![Key::new(Kind::TrustBundle, "shop", "configmap/id")]),
        access: ExternalAccess { enabled: true, allowed_ranges: vec!["127.0.0.0/8".parse().unwrap()] },
    }
}

fn filters(secret: &SecretValue) -> Vec<Filter> {
    let from = vec![
        CredentialSource::Header { name: name("authorization"), prefix: "Bearer ".into() },
        CredentialSource::Cookie("token".into()),
        CredentialSource::Query("t".into()),
    ];
    let claims = ClaimRules {
        require: vec![ClaimRequirement { claim: "groups".into(), values: vec!["admin".into()] }],
        to_headers: vec![("sub".into(), name("x-user"))],
    };
    let provider = |keys| JwtProvider { issuer: "https://id.example".into(), audiences: vec!["shop".into()], keys };
    let public = KeySource { backend: None, authorities: Authorities::System, discovery: false, ..source() };
    let providers = [JwtKeys::Inline("{}".into()), JwtKeys::Remote(public)].map(provider).into();
    let jwt =
        Arc::new(Jwt { providers, from: from.clone(), optional: true, forward_token: true, claims: claims.clone() });
    let login = Oidc {
        policy: "shop/all".into(),
        provider: source(),
        client_id: "shop".into(),
        client_secret: Some(secret.clone()),
        scopes: vec!["openid".into()],
        callback_path: "/callback".into(),
        logout_path: "/logout".into(),
        after_logout_path: "/bye".into(),
        cookie_domain: Some("example".into()),
        session_lifetime: Duration::from_secs(3600),
        forward_access_token: true,
        claims,
        bearer: Some(Arc::clone(&jwt)),
    };
    let headers = vec![(name("content-type"), HeaderValue::from_static("text/plain"))];
    let mut filters = vec![
        Filter::BasicAuth(BasicAuth { realm: "shop".into(), users: secret.clone(), any_of: None }),
        Filter::Jwt(jwt),
        Filter::Oidc(Arc::new(login)),
        Filter::ApiKeys(Arc::new(ApiKeys { from, digests: secret.clone(), client_header: name("x-client") })),
        Filter::DirectResponse(Arc::new(DirectResponse { status: 503, headers, body: "later".into() })),
    ];
    let (header, claim) = (RateLimitKey::Header(name("x-team")), RateLimitKey::Claim("sub".into()));
    let keys = [RateLimitKey::Global, RateLimitKey::Address, header, claim, RateLimitKey::ApiKey];
    filters.extend(keys.into_iter().zip(0..).map(|(key, index)| {
        let (id, period) = (format!("shop/all/{index}"), Duration::from_secs(60));
        let (per_route, per_peer, count_only) = (index == 0, index == 1, index == 2);
        Filter::RateLimit(Arc::new(RateLimit {
            id,
            requests: 5,
            period,
            burst: 7,
            key,
            per_route,
            per_peer,
            count_only,
        }))
    }));
    filters
}

fn settings() -> PolicySettings {
    let seconds = |seconds| Some(Duration::from_secs(seconds));
    let inline = PageContent::Inline(vec![(HeaderValue::from_static("text/html"), "<p>Sorry".into())]);
    let check = HealthCheck {
        path: Some("/healthz".into()),
        host: Some("cart".into()),
        statuses: vec![200..=299],
        interval: Duration::from_secs(5),
        timeout: Duration::from_secs(2),
        unhealthy_after: 3,
        healthy_after: 1,
    };
    PolicySettings {
        timeouts: Timeouts { request: seconds(0), backend_request: seconds(1), idle: seconds(2), send: seconds(3) },
        retry: RetrySettings { attempts: Some(0), codes: Some(vec![503]), backoff: seconds(4) },
        compression: CompressionSettings {
            enabled: Some(true),
            codings: Some(vec![Coding::Zstd, Coding::Brotli, Coding::Gzip]),
            min_size: Some(0),
            types: Some(vec!["*".into()]),
        },
        response_headers: vec![(name("x-a"), Some(HeaderValue::from_static("1"))), (name("server"), None)],
        error_pages: vec![
            ErrorPage { codes: vec![404..=404], intercept: false, content: inline },
            ErrorPage { codes: vec![500..=599], intercept: true, content: PageContent::Backend(target()) },
        ],
        backend: BackendSettings {
            balancing: Some(Balancing::Hash { key: Template::parse("${cookie_cart-id}").unwrap(), subset: 1 }),
            slow_start: seconds(30),
            health_check: Some(Some(check)),
            eject_after: Some(5),
            eject_for: seconds(10),
            max_ejected_percent: Some(50),
            max_requests_per_endpoint: Some(100),
        },
    }
}

/// The Gateway API's `ExternalAuth` filter.
pub(crate) fn standard_auth(protocol: AuthProtocol) -> ExternalAuth {
    let standard = StandardAuth { protocol, request_headers: vec!["cookie".into()], max_body: 512 };
    ExternalAuth {
        target: Some(target()),
        host: String::new(),
        path: "/check".into(),
        method: None,
        headers: vec!["x-user".into()],
        sign_in: None,
        options: Box::new(AuthOptions { standard: Some(standard), ..AuthOptions::default() }),
    }
}

fn bindings(scopes: &[PolicyScope]) -> Vec<PolicyBinding> {
    scopes.iter().map(|&scope| PolicyBinding { policy: key("all"), scope }).collect()
}

fn gateway(secret: &SecretValue) -> Resource {
    let Resource::Gateway(mut gateway) = super::gateway(GatewayAddress::Loopback(7)) else { unreachable!("it is one") };
    let auth = ListenerFilter::ExternalAuth(Box::new(standard_auth(AuthProtocol::Grpc)));
    gateway.listeners.truncate(2);
    gateway.listeners[0].policies = ListenerPolicies {
        filters: vec![auth, ListenerFilter::Policy(key("off"))],
        bindings: bindings(&[
            PolicyScope::Default,
            PolicyScope::Gateway,
            PolicyScope::ListenerSet,
            PolicyScope::Listener,
        ]),
        broken: false,
    };
    gateway.listeners[1].policies.broken = true;
    gateway.parameters.tracing = Some(Arc::new(Tracing {
        enabled: Some(true),
        collector: Some(target()),
        collector_headers: Some(secret.clone()),
        sampling: Some((1, 100)),
        parent_based: Some(false),
        parent_sampling: Some((0, 1)),
        service_name: Some("edge".into()),
        span_name: Some("request".into()),
        attributes: vec![
            ("a".into(), AttributeSource::Header(name("x-a"))),
            ("b".into(), AttributeSource::Literal("text".into())),
            ("c".into(), AttributeSource::Attribute("url.path".into())),
        ],
    }));
    Resource::Gateway(gateway)
}

fn route(secret: &SecretValue) -> Resource {
    let basic = BasicAuth { realm: "shop".into(), users: secret.clone(), any_of: None };
    let filters = vec![Filter::ExternalAuth(standard_auth(AuthProtocol::Http)), Filter::BasicAuth(basic)];
    let rule = Rule { filters, backends: Vec::new(), broken: false, ..super::rule(PathMatch::Prefix("/".into())) };
    let policies = bindings(&[PolicyScope::Route, PolicyScope::Rule(0), PolicyScope::Rule(3)]);
    Resource::Route(Route { rules: vec![rule], needs: vec![feature::ROUTE_POLICIES], policies, ..super::route() })
}

fn service() -> Resource {
    let Resource::Service(mut service) = super::service() else { unreachable!("it is one") };
    let (interval, min_interval) = (Duration::from_secs(10), Duration::from_secs(1));
    service.retry = Some(RetryConstraint { percent: 20, interval, min_retries: 3, min_interval });
    for tls in service.ports.iter_mut().filter_map(|port| port.tls.as_mut()) {
        (tls.client_certificate, tls.any_gateway) = (Some(Key::new(Kind::Certificate, "shop", "client")), true);
    }
    Resource::Service(service)
}

fn endpoints() -> Resource {
    let Resource::Endpoints(mut slice) = super::endpoints() else { unreachable!("it is one") };
    slice.endpoints[0].ready_since = Some(1_800_000_000);
    Resource::Endpoints(slice)
}
