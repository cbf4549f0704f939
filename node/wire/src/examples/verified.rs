//! An example of client certificates and of the options of authentication.

use meshgate_core::snapshot::rules::Statement;
use meshgate_core::template::Template;

use super::*;

/// A client certificate filter with every field set.
pub(crate) fn client_certificate_check() -> Filter {
    let rules = ClientCertificateRules {
        mode: ClientCertificateMode::OptionalAnyIssuer,
        depth: 2,
        subject: Some("CN=caller".to_owned()),
        error_page: Some("https://a.example/denied".to_owned()),
        forward: true,
    };
    let trust = Key::new(Kind::TrustBundle, "shop", "secret/ca");
    Filter::ClientCertificate(Box::new(ClientCertificateCheck { trust, rules, allow_plain: true }))
}

/// An Ingress that checks client certificates and passwords, and asks an auth service outside the cluster.
pub(crate) fn verified() -> Resource {
    let text = Template::literal;
    let any_of = || Some("10.0.0.0/8".parse().into_iter().collect());
    let options = AuthOptions {
        path: Some(text("/check")),
        tls: true,
        local: Some(LocalHost { namespaces: vec!["auth".into()] }),
        redirect: Some(text("/back")),
        set_headers: vec![("x-team".into(), text("shop"))],
        variables: vec![("user".into(), text("anyone"))],
        always_set_cookie: true,
        cache: Some(AuthCache { key: text("key"), lifetimes: vec![(200, Duration::from_secs(5))] }),
        any_of: any_of(),
        rules: Vec::new(),
        standard: None,
    };
    let external = ExternalAuth {
        target: Some(BackendTarget::external("auth.example", 443, true, &ExternalAccess::default())),
        host: "auth.example".to_owned(),
        path: "/check".to_owned(),
        method: None,
        headers: Vec::new(),
        sign_in: None,
        options: options.into(),
    };
    let basic = BasicAuth { realm: "shop".to_owned(), users: Passwords::Sealed(vec![1, 2, 3]), any_of: any_of() };
    let client_certificate = Some(Key::new(Kind::Certificate, "shop", "client"));
    let mut target = ExternalTarget::new("auth.example", 443, &ExternalAccess::default()).with_tls(Authorities::System);
    target.tls = target.tls.map(|tls| BackendTls { client_certificate, ..tls });
    let options = AuthOptions { rules: vec![Statement::Respond(403, Vec::new())], ..AuthOptions::default() };
    let with_rules = ExternalAuth {
        target: Some(BackendTarget::External(target.into())),
        options: options.into(),
        ..external.clone()
    };
    let mut filters = vec![client_certificate_check(), Filter::BasicAuth(basic)];
    filters.extend([external, with_rules].map(Filter::ExternalAuth));
    let rule = Rule { filters, ..rule(PathMatch::Prefix("/".to_owned())) };
    Resource::Route(Route { rules: vec![rule], ..route() })
}
