//! An example of the filters for backends.

use super::*;

/// An Ingress with a backend outside the cluster, and the filters that an older peer skips.
pub(crate) fn upstream() -> Resource {
    let access = ExternalAccess { enabled: true, allowed_ranges: "127.0.0.0/8".parse().into_iter().collect() };
    let outside = BackendTarget::external("api.example", 443, true, &access);
    let errors = BackendTarget::Service { service: Key::new(Kind::Service, "shop", "errors"), port: 80 };
    let backend = |target| ErrorBackend { target, service_name: "cart".to_owned(), service_port: "80".to_owned() };
    let text = meshgate_core::template::Template::literal;
    let on = FailoverConditions { codes: vec![503], ..FailoverConditions::default() };
    let request = Some(Box::new(MirrorRequest { host: text("copy.example"), target: text("/copy"), body: true }));
    let filters = vec![
        Filter::BodySize(1),
        Filter::Fallback(Box::new(backend(errors))),
        Filter::ErrorPages(Box::new(ErrorPages {
            codes: vec![404],
            intercept: true,
            pages: backend(ErrorBackend::no_target()),
        })),
        Filter::Mirror(Mirror { target: outside.clone(), denominator: 1, numerator: 1, request }),
        Filter::Balancing(Balancing::Hash { key: text("key"), subset: 3 }),
        Filter::Failover(Failover { on, tries: 2, within: Duration::from_secs(9) }),
        Filter::ResponseRewrite(Box::new(ResponseRewrite {
            redirect: Some((text("/a"), text("/b"))),
            cookie_domain: Some(pair("a.example", "b.example")),
            cookie_path: Some(pair("/c", "/d")),
        })),
    ];
    let mut route = route();
    route.rules.truncate(1);
    for rule in &mut route.rules {
        rule.backends = vec![Backend { target: outside.clone(), weight: 1, filters: Vec::new() }];
        (rule.filters, rule.timeouts.send) = (filters.clone(), Some(Duration::from_secs(5)));
    }
    Resource::Route(route)
}
