//! One resource of each kind with every field set, for tests.

mod route_policies;
mod upstream;
mod verified;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::*;

pub(crate) use route_policies::{route_policies, standard_auth};
pub(crate) use upstream::upstream;
pub(crate) use verified::{client_certificate_check, verified};

fn pair(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

/// The examples by key.
pub(crate) fn resources() -> Vec<(Key, Resource)> {
    vec![
        (Key::new(Kind::Gateway, "shop", "fixed"), gateway(GatewayAddress::Fixed(addresses()))),
        (Key::new(Kind::Gateway, "shop", "node"), gateway(GatewayAddress::Node(targets()))),
        (Key::new(Kind::Gateway, "shop", "web"), gateway(GatewayAddress::Loopback(7))),
        (Key::new(Kind::HttpRoute, "shop", "cart"), Resource::Route(route())),
        (Key::new(Kind::GrpcRoute, "shop", "calls"), Resource::Route(grpc_route())),
        (Key::new(Kind::Gateway, "shop", "streams"), streams()),
        (Key::new(Kind::TlsRoute, "shop", "db"), Resource::Route(route())),
        (Key::new(Kind::TcpRoute, "shop", "db"), Resource::Route(route())),
        (Key::new(Kind::UdpRoute, "shop", "dns"), Resource::Route(route())),
        (Key::new(Kind::Ingress, "shop", "old"), Resource::Route(Route { created: None, ..route() })),
        (Key::new(Kind::Service, "shop", "cart"), service()),
        (Key::new(Kind::Certificate, "shop", "tls"), certificate()),
        (Key::new(Kind::Endpoints, "shop", "cart-1"), endpoints()),
        (Key::new(Kind::TrustBundle, "shop", "configmap/clients"), trust_bundle()),
        (Key::new(Kind::Service, "shop", "addressed"), addressed()),
        (Key::new(Kind::Frontend, "web", "shop/cart"), gateway(GatewayAddress::Captured)),
        (Key::new(Kind::Workload, "shop", "cart-1"), workload()),
    ]
}

fn addresses() -> Vec<IpAddr> {
    vec!["192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap()]
}

fn targets() -> Vec<TargetPort> {
    let target = |transport, target| TargetPort { port: 443, transport, target };
    vec![target(Transport::Tcp, 20_443), target(Transport::Udp, 20_444)]
}

fn gateway(address: GatewayAddress) -> Resource {
    let listener = |name: &str, protocol, hostname| Listener {
        name: name.to_owned(),
        port: 443,
        protocol,
        hostname,
        certificates: vec![Key::new(Kind::Certificate, "shop", "tls")],
        versions: TlsVersions { min: Some(TlsVersion::V12), max: Some(TlsVersion::V13) },
        clients: (protocol == Protocol::Https).then(|| ClientValidation {
            trust: vec![Key::new(Kind::TrustBundle, "shop", "configmap/clients")],
            mode: ClientValidationMode::AllowInsecureFallback,
        }),
        policies: Default::default(),
    };
    Resource::Gateway(Gateway {
        generation: 3,
        address,
        listeners: vec![
            listener("a", Protocol::Https, HostPattern::Exact("a.example".to_owned())),
            listener("b", Protocol::Https, HostPattern::Wildcard("example".to_owned())),
            listener("c", Protocol::Http, HostPattern::WildcardOneLabel("example".to_owned())),
            listener("d", Protocol::Http, HostPattern::Any),
        ],
        tls_hosts: false,
        client_certificate: Some(Key::new(Kind::Certificate, "shop", "client")),
        parameters: Parameters::default(),
    })
}

/// An IngressClass with TLS: its Gateway, and a host.
pub(crate) fn tls_hosts() -> [(Key, Resource); 2] {
    let class = Key::new(Kind::Gateway, "", "class");
    let Resource::Gateway(gateway) = streams() else { unreachable!("it makes a Gateway") };
    let gateway = Gateway { listeners: vec![TlsHost::listener()], tls_hosts: true, ..gateway };
    let host = TlsHost { certificates: vec![Key::new(Kind::Certificate, "shop", "tls")] };
    [
        (class.clone(), Resource::Gateway(gateway)),
        (TlsHost::key(&class, "shop", &HostPattern::of_ingress("a.example")), Resource::TlsHost(host)),
    ]
}

/// A Gateway with parameters. It is not in [`resources`], so that the golden root digests do not change.
pub(crate) fn tuned() -> Resource {
    let Resource::Gateway(gateway) = streams() else { return Resource::Unknown };
    let parameters = Parameters {
        trusted_proxies: Some(vec!["10.0.0.0/8".parse().unwrap(), "fd00::/8".parse().unwrap()].into()),
        header_timeout: Some(Duration::from_secs(5)),
        idle_timeout: Some(Duration::from_secs(600)),
        access_log: Some(false),
        ..Parameters::default()
    };
    Resource::Gateway(Gateway { parameters, ..gateway })
}

/// A Gateway with traffic settings. Like [`tuned`], it is not in [`resources`].
pub(crate) fn configured() -> Resource {
    use meshgate_core::snapshot as it;
    let Resource::Gateway(mut gateway) = streams() else { return Resource::Unknown };
    let user_agents = it::ValuePatterns::new(vec!["Crawler".into()], vec!["(?i)bot".into()]).unwrap();
    let blocklist = it::Blocklist { clients: vec!["192.0.2.0/24".parse().unwrap()], user_agents, ..Default::default() };
    let coding = it::CodingSettings { coding: it::Coding::Brotli, level: 4, min_length: 20, types: vec!["*".into()] };
    let set = vec![("x-host".parse().unwrap(), meshgate_core::template::Template::parse("at $host").unwrap())];
    let defaults = it::ResponseDefaults {
        hide: vec!["server".parse().unwrap()],
        hsts: "max-age=1".parse().ok(),
        set: set.clone(),
    };
    let traffic = it::TrafficSettings {
        filters: vec![
            it::Filter::Block(Box::new(blocklist)),
            it::Filter::Compress(it::Compression { codings: vec![coding] }),
            it::Filter::ResponseDefaults(Box::new(defaults)),
            it::Filter::RequestDefaults(set),
        ],
        forwarding: Some(it::Forwarding {
            client_header: "x-client".parse().ok(),
            address_only: true,
            hide_chain: true,
        }),
        keep_underscores: true,
        head_size: 131_072,
        client_body_timeout: Some(Duration::from_secs(7)),
        omit_request_id: true,
        rate_limit_status: Some(429),
        concurrency_limit_status: Some(420),
        ports: vec![it::PortSettings { port: 22, reads_proxy_header: true, sends_proxy_header: false }],
    };
    gateway.parameters.traffic = Some(traffic.into());
    Resource::Gateway(gateway)
}

/// A Gateway whose listeners older peers don't know.
fn streams() -> Resource {
    let listener = |name: &str, protocol| Listener {
        name: name.to_owned(),
        port: 443,
        protocol,
        hostname: HostPattern::Any,
        certificates: vec![],
        versions: TlsVersions::default(),
        clients: None,
        policies: Default::default(),
    };
    let listeners = vec![
        listener("tls", Protocol::Tls),
        listener("passthrough", Protocol::TlsPassthrough),
        listener("tcp", Protocol::Tcp),
        listener("udp", Protocol::Udp),
    ];
    let address = GatewayAddress::Loopback(7);
    let (client_certificate, parameters) = Default::default();
    Resource::Gateway(Gateway { generation: 3, address, listeners, tls_hosts: false, client_certificate, parameters })
}

fn grpc_route() -> Route {
    let rpc = |service: Option<&str>, method: Option<&str>| {
        let service = service.map(|name| StringMatch::Exact(name.to_owned()));
        rule(PathMatch::Rpc(Box::new(RpcMatch {
            service,
            method: method.map(|name| StringMatch::Regex(name.to_owned())),
        })))
    };
    let rules = vec![rpc(Some("a.B"), Some("C|D")), rpc(Some("a.B"), None), rpc(None, Some("C"))];
    Route { rules, ..route() }
}

fn route() -> Route {
    Route {
        generation: 9,
        created: Some(-1),
        attachments: vec![Attachment {
            gateway: Key::new(Kind::Gateway, "shop", "web"),
            listener: "a".to_owned(),
            hosts: vec![
                RouteHost::named(HostPattern::Exact("a.example".to_owned())),
                RouteHost {
                    served: HostPattern::Exact("b.example".to_owned()),
                    declared: HostPattern::Wildcard("example".to_owned()),
                },
            ],
        }],
        rules: vec![
            rule(PathMatch::Exact("/a".to_owned())),
            rule(PathMatch::Prefix("/".to_owned())),
            rule(PathMatch::RegexPrefix("/b".to_owned())),
        ],
        needs: vec![1, 300],
        policies: Vec::new(),
    }
}

/// A route with session persistence. It is not in [`resources`], so that the golden root digests do not change.
pub(crate) fn sticky() -> Resource {
    let cookie = SessionCookie { path: "/a".to_owned(), permanent: true, ..SessionCookie::default() };
    let session = |name: &str, cookie| SessionPersistence {
        name: name.to_owned(),
        cookie,
        absolute_timeout: Some(Duration::from_secs(3600)),
        idle_timeout: Some(Duration::from_secs(60)),
    };
    let sticky = |session| Rule { session: Some(session), ..rule(PathMatch::Prefix("/".to_owned())) };
    let rules = vec![sticky(session("a", Some(cookie))), sticky(session("x-b", None))];
    Resource::Route(Route { rules, needs: vec![17], ..route() })
}

/// A route with request rules of every kind. It is not in [`resources`], so that the golden root digests do not change.
pub(crate) fn with_rules() -> Resource {
    use meshgate_core::snippet::{Scope, Variables, read};
    let text = "set $a 1; if ($a) { break; } if ($a != b) { return 200 'a\\nb'; } if ($a ~* c) { return 301 /$1; } \
        location = /a { expires off; } location /b { expires max; } location ^~ /c { expires epoch; } location ~ d { expires -1; } \
        rewrite a /b?c last; rewrite a /b? break; rewrite a /b; rewrite a /b permanent; allow 10.0.0.0/8; deny all; \
        add_header A b; more_set_headers -t c/d A:b; more_set_input_headers A:b; proxy_set_header A b; proxy_hide_header A; \
        default_type a/b; absolute_redirect off; limit_except GET { deny all; }
        sub_filter a $host; sub_filter_once off; sub_filter_types a/b; sub_filter_last_modified on;";
    let path = read(text, Scope::Location, &Variables::of(&[text])).statements;
    assert_eq!(path.len(), 26);
    let host = [path.clone(), vec![meshgate_core::snapshot::rules::Statement::HeadSize(131_072)]].concat();
    let rules = meshgate_core::snapshot::rules::RequestRules { host, path, is_optional: false };
    let rule = Rule { filters: vec![Filter::Rules(rules.into())], ..rule(PathMatch::Prefix("/".to_owned())) };
    Resource::Route(Route { rules: vec![rule], ..route() })
}

/// A route with access filters. It is not in [`resources`], so that the golden root digests do not change.
pub(crate) fn guarded() -> Resource {
    let range = |text: &str| text.parse().unwrap();
    let clients =
        ClientRanges { allow: vec![range("10.0.0.0/8"), range("fd00::/8")], deny: vec![range("10.1.0.0/16")] };
    let auth = BasicAuth { realm: "shop".to_owned(), users: Passwords::Sealed(vec![1, 2, 3]), any_of: None };
    let external = |target| {
        Filter::ExternalAuth(ExternalAuth {
            target,
            host: "auth.example".to_owned(),
            path: "/auth?a".to_owned(),
            method: Some("HEAD".to_owned()),
            headers: vec!["x-user".to_owned()],
            sign_in: Some("https://auth.example/?rd=$request_uri".to_owned()),
            options: Box::default(),
        })
    };
    let auth_service = BackendTarget::Service { service: Key::new(Kind::Service, "auth", "proxy"), port: 4180 };
    let exempt = vec![range("10.0.0.0/8")];
    let limits = ClientLimits { per_second: 1, per_minute: 2, burst: 3, concurrent: 4, exempt };
    let filters = vec![
        Filter::Clients(clients),
        Filter::BodySize(8 << 20),
        Filter::BasicAuth(auth),
        Filter::Limits(limits),
        external(Some(auth_service)),
        external(None),
    ];
    let cookie = SessionCookie {
        path: "/".to_owned(),
        permanent: false,
        same_site: SameSite::None,
        secure: Some(false),
        domain: Some("example".to_owned()),
    };
    let session = SessionPersistence { name: "a".to_owned(), cookie: Some(cookie), ..SessionPersistence::default() };
    let rule = Rule { filters, session: Some(session), ..rule(PathMatch::Prefix("/".to_owned())) };
    Resource::Route(Route { rules: vec![rule], needs: vec![17], ..route() })
}

fn rule(path: PathMatch) -> Rule {
    let value = |value| ValueMatch { name: "x".to_owned(), value };
    Rule {
        name: Some("first".to_owned()),
        matches: vec![
            HttpMatch { path, method: Some("GET".to_owned()), headers: vec![], query: vec![] },
            HttpMatch {
                path: PathMatch::Regex("/v[0-9]+".to_owned()),
                method: None,
                headers: vec![value(StringMatch::Exact("1".to_owned()))],
                query: vec![value(StringMatch::Regex("^a".to_owned()))],
            },
        ],
        host: Some(HostPattern::Any),
        filters: filters(),
        backends: vec![
            Backend {
                target: BackendTarget::Service { service: Key::new(Kind::Service, "shop", "cart"), port: 80 },
                weight: 9,
                filters: filters(),
            },
            Backend {
                target: BackendTarget::Invalid { reason: "BackendNotFound".to_owned() },
                weight: 0,
                filters: vec![],
            },
        ],
        timeouts: Timeouts {
            request: Some(Duration::ZERO),
            backend_request: Some(Duration::from_millis(1500)),
            idle: Some(Duration::from_secs(60)),
            send: None,
        },
        retry: Some(Retry { codes: vec![500, 503], attempts: 2, backoff: Some(Duration::from_millis(100)) }),
        session: None,
        broken: true,
    }
}

fn filters() -> Vec<Filter> {
    let modifier = HeaderModifier {
        set: vec![pair("x-set", "1")],
        add: vec![pair("x-add", "2")],
        remove: vec!["x-gone".to_owned()],
    };
    vec![
        Filter::RequestHeaders(modifier.clone()),
        Filter::ResponseHeaders(modifier),
        Filter::Redirect(Redirect {
            scheme: Some("https".to_owned()),
            hostname: Some("b.example".to_owned()),
            path: Some(PathRewrite::Full("/".to_owned())),
            port: Some(8443),
            status: 308,
            location: Some("https://c.example/".to_owned()),
            unless_tls: true,
        }),
        Filter::Rewrite(Rewrite { hostname: None, path: Some(PathRewrite::Prefix("/new".to_owned())) }),
        Filter::Rewrite(Rewrite { hostname: None, path: Some(PathRewrite::Template("/$1".to_owned())) }),
        Filter::Mirror(Mirror {
            target: BackendTarget::Service { service: Key::new(Kind::Service, "shop", "copy"), port: 80 },
            denominator: 100,
            numerator: 35,
            request: None,
        }),
        Filter::Cors(Cors {
            allow_origins: vec!["https://*.example".to_owned()],
            allow_credentials: true,
            allow_methods: vec!["GET".to_owned(), "PUT".to_owned()],
            allow_headers: vec!["x-a".to_owned()],
            expose_headers: vec!["x-b".to_owned()],
            max_age: 5,
            narrow_wildcards: false,
        }),
    ]
}

fn service() -> Resource {
    let bundles = Authorities::Bundles(vec![Key::new(Kind::TrustBundle, "shop", "configmap/pods")]);
    let names = vec![SubjectName::Dns("*.example".to_owned()), SubjectName::Uri("spiffe://mesh/cart".to_owned())];
    let tls = |names, authorities| {
        Some(BackendTls {
            hostname: "cart.example".to_owned(),
            names,
            authorities,
            client_certificate: None,
            any_gateway: false,
        })
    };
    let port =
        |name: &str, port, app, tls| ServicePort { name: name.to_owned(), port, app, tls, proxy_protocol: false };
    Resource::Service(Service {
        ports: vec![
            port("http", 80, AppProtocol::Http1, None),
            port("https", 443, AppProtocol::Http1, tls(Vec::new(), Authorities::System)),
            port("grpc", 9000, AppProtocol::H2c, tls(names, bundles)),
        ],
        udp: vec![port("dns", 53, AppProtocol::Http1, None)],
        affinity: SessionAffinity::ClientIp { timeout: Duration::from_secs(10_800) },
        distribution: TrafficDistribution::PreferSameZone,
        internal_local: true,
        cluster_ips: vec![],
        retry: None,
    })
}

fn addressed() -> Resource {
    let Resource::Service(service) = service() else { unreachable!("it is one") };
    Resource::Service(Service { cluster_ips: addresses(), ..service })
}

fn workload() -> Resource {
    let (node, service_account) = ("node-a".to_owned(), "cart".to_owned());
    let created = Some(1_700_000_000);
    Resource::Workload(Workload { addresses: addresses(), node, service_account, created, ..Workload::default() })
}

/// Policies and the labels that they select. They are not in [`resources`], so that the golden root digests do not
/// change.
pub(crate) fn policies() -> Vec<(Key, Resource)> {
    let text = str::to_owned;
    let labels = Labels::from_iter([("app", "cart"), ("team", "red")]);
    let selector = LabelSelector {
        requirements: vec![
            LabelRequirement::In(text("app"), vec![text("cart"), text("web")]),
            LabelRequirement::NotIn(text("team"), vec![text("blue")]),
            LabelRequirement::Exists(text("team")),
            LabelRequirement::DoesNotExist(text("old")),
        ],
    };
    let everything = LabelSelector::default;
    let range = |text: &str| text.parse().unwrap();
    let peers = vec![
        NetworkPeer::Pods { namespaces: None, pods: selector.clone() },
        NetworkPeer::Pods { namespaces: Some(everything()), pods: everything() },
        NetworkPeer::Addresses { range: range("10.0.0.0/8"), except: vec![range("10.1.0.0/16")] },
        NetworkPeer::Unknown,
    ];
    let ports = vec![
        NetworkPort::Numbers(Transport::Tcp, 80, 90),
        NetworkPort::Named(Transport::Udp, text("dns")),
        NetworkPort::Unknown,
    ];
    let network = NetworkPolicy {
        pods: selector.clone(),
        ingress: Some(vec![NetworkRule { peers, ports }, NetworkRule::default()]),
        egress: Some(Vec::new()),
        audit: false,
    };
    let paths = vec![PathRange::Exact(text("/a")), PathRange::Prefix(text("/b")), PathRange::Unknown];
    let sources = vec![
        AuthorizationSource::ServiceAccount(text("web"), Some(text("frontend"))),
        AuthorizationSource::ServiceAccount(text("web"), None),
        AuthorizationSource::Gateway(text("edge"), Some(text("web"))),
        AuthorizationSource::Unknown,
    ];
    let http = Some(Arc::new(HttpAttributes { methods: vec![text("GET")], paths }));
    let rules = vec![AuthorizationRule { sources: Some(sources), ports: vec![80], http }, AuthorizationRule::default()];
    let authorization =
        |target| Resource::AuthorizationPolicy(AuthorizationPolicy { target, rules: rules.clone(), audit: false });
    let Resource::Workload(pod) = workload() else { return Vec::new() };
    let ports = vec![NamedPort { name: text("http"), port: 8080, transport: Transport::Tcp }];
    vec![
        (
            Key::new(Kind::Workload, "shop", "labelled"),
            Resource::Workload(Workload { labels: labels.clone(), ports, ..pod }),
        ),
        (Key::new(Kind::Namespace, "", "shop"), Resource::Namespace(labels)),
        (Key::new(Kind::NetworkPolicy, "shop", "cart"), Resource::NetworkPolicy(network)),
        (Key::new(Kind::AuthorizationPolicy, "shop", "cart"), authorization(AuthorizationTarget::Pods(selector))),
        (
            Key::new(Kind::AuthorizationPolicy, "shop", "edge"),
            authorization(AuthorizationTarget::Gateways(vec![text("web")])),
        ),
    ]
}

fn certificate() -> Resource {
    Resource::Certificate(Certificate {
        chain: vec![vec![1, 2, 3], vec![4]],
        key_hash: [7; 32],
        dns_names: vec!["a.example".to_owned(), "*.example".to_owned()],
        not_after: 1_800_000_000,
    })
}

fn endpoints() -> Resource {
    let endpoint = |address: IpAddr, node: Option<&str>| Endpoint {
        address,
        node: node.map(str::to_owned),
        zone: node.map(|node| format!("zone of {node}")),
        pod: node.map(|node| format!("pod on {node}")),
        ready: node.is_some(),
        serving: true,
        terminating: node.is_none(),
        for_zones: vec!["zone-1".to_owned()],
        for_nodes: vec!["node-a".to_owned()],
        ready_since: None,
    };
    Resource::Endpoints(EndpointSlice {
        service: Key::new(Kind::Service, "shop", "cart"),
        ports: vec![("http".to_owned(), 8080)],
        udp: vec![("dns".to_owned(), 5353)],
        endpoints: vec![
            endpoint("10.0.0.1".parse().unwrap(), Some("node-a")),
            endpoint("2001:db8::2".parse().unwrap(), None),
        ],
    })
}

fn trust_bundle() -> Resource {
    Resource::TrustBundle(TrustBundle { certificates: vec![vec![1, 2, 3], vec![4]], revocations: Vec::new() })
}
