//! Host-wide annotations: which other Ingresses are recompiled. The effect on requests is tested with the annotations,
//! in the `api` crate.

use std::collections::BTreeMap;

use meshgate_core::compile::ObjectChange;
use meshgate_core::intent::*;
use proptest::prelude::*;
use proptest::sample::select;

use crate::fixtures::*;

const HOSTS: &[&str] = &["a.com", "b.com", "c.com"];

/// Nothing of it has all objects compiled again, which would hide whom a change forgets.
fn change() -> impl Strategy<Value = ObjectChange> {
    let name = select(&["ns/a", "ns/b", "ns/c", "other/a"][..]);
    let path = (select(HOSTS), select(&["/", "/p"][..]));
    let kinds = (0..8_u32, 0..9_u32);
    let ingresses =
        (name, path, prop::option::of(select(HOSTS)), kinds).prop_map(|(name, (host, path), alias, (what, tls))| {
            let object = with_ingress(ingress(name, None, &[&format!("{host} {path} web:80")]), |ingress| {
                ingress.options.closes_hosts = what == 1;
                ingress.options.regex = what == 2;
                ingress.default_backend = (what == 3).then(|| backend("web:80"));
                // A canary has no TLS settings of its own.
                if what < 6 {
                    with_some_tls(ingress, tls);
                }
                if what >= 6 {
                    ingress.options.canary = Some(Canary { weight: what, total: 100, ..Canary::default() });
                } else if let Some(alias) = alias {
                    ingress.options.aliases.push(alias.into());
                    let further = IngressPath { host: Some(alias.into()), alias: true, ..ingress.paths[0].clone() };
                    ingress.paths.extend((alias != host).then_some(further));
                }
            });
            if what == 0 { gone(&object) } else { put(object) }
        });
    let secrets = (select(&["ns/ca", "other/ca"][..]), prop::option::of(select(HOSTS))).prop_map(|(name, host)| {
        let mut object = secret(name);
        if let Spec::Certificate(certificate) = &mut object.spec {
            (certificate.authorities, certificate.dns_names) =
                (vec![vec![1]], host.into_iter().map(Into::into).collect());
        }
        if host.is_some() { put(object) } else { gone(&object) }
    });
    prop_oneof![5 => ingresses, 1 => secrets]
}

fn with_some_tls(ingress: &mut Ingress, what: u32) {
    let secret = ObjectReference { group: String::new(), kind: "Secret".into(), namespace: None, name: "ca".into() };
    let rules = meshgate_core::snapshot::ClientCertificateRules { depth: what, ..Default::default() };
    let entry = |secret: Option<&str>| IngressTls {
        hosts: vec!["a.com".into()],
        aliases: vec![],
        secret: secret.map(Into::into),
    };
    match what {
        0 | 1 => ingress.options.tls.clients = Some(Box::new(ClientCertificateOptions { secret, rules })),
        2 => ingress.options.tls.passthrough = true,
        3 => ingress.tls.push(entry(None)),
        4 => ingress.tls.push(entry(Some("ca"))),
        5 => ingress.options.pathless_hosts.push(("spec.rules[1]".into(), "b.com".into())),
        6 => ingress.options.https = HttpsRedirect::Always,
        7 => ingress.options.broken = true,
        _ => {}
    }
}

/// A class that always has its HTTPS port, because of an Ingress that no change touches.
fn base(has_default: bool) -> World {
    let mut class = ingress_class("meshgate", true);
    if let Spec::IngressClass(class) = &mut class.spec {
        let (group, kind) = ("meshgate.dev".into(), "GatewayParameters".into());
        class.parameters = Some(ObjectReference { group, kind, namespace: Some("ns".into()), name: "p".into() });
    }
    let mut parameters = GatewayParameters::default();
    parameters.ingress.default_certificate = has_default.then(|| ObjectRef::new(ObjectKind::Secret, "ns", "default"));
    let parameters = object(ObjectKind::GatewayParameters, "ns/p", Spec::GatewayParameters(parameters));
    let fixed = with_ingress(ingress("ns/z", None, &["z.com / web:80"]), |ingress| {
        ingress.options.tls.passthrough = true;
        ingress.tls.push(IngressTls { hosts: vec!["z.com".into()], aliases: vec![], secret: Some("default".into()) });
    });
    World::of([class, parameters, secret("ns/default"), fixed, service("ns/web", &["80"])])
}

proptest! {
    #[test]
    fn a_change_reaches_all_whom_it_concerns(changes in prop::collection::vec(change(), 1..30), has_default: bool) {
        let base = || base(has_default);
        let (mut world, mut objects) = (base(), BTreeMap::new());
        for change in changes {
            objects.extend([change.clone()]);
            world.apply(vec![change]);
            let mut scratch = base();
            scratch.apply(objects.clone().into_iter().collect());
            prop_assert_eq!(scratch.compiler.resources(), world.compiler.resources());
            prop_assert_eq!(&scratch.findings, &world.findings);
        }
    }
}
