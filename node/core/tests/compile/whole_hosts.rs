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
    (name, path, prop::option::of(select(HOSTS)), 0..8_u32).prop_map(|(name, (host, path), alias, what)| {
        let object = with_ingress(ingress(name, None, &[&format!("{host} {path} web:80")]), |ingress| {
            ingress.options.closes_hosts = what == 1;
            ingress.options.regex = what == 2;
            ingress.default_backend = (what == 3).then(|| backend("web:80"));
            if what >= 6 {
                ingress.options.canary = Some(Canary { weight: what, total: 100, ..Canary::default() });
            } else if let Some(alias) = alias {
                ingress.options.aliases.push(alias.into());
                let further = IngressPath { host: Some(alias.into()), alias: true, ..ingress.paths[0].clone() };
                ingress.paths.extend((alias != host).then_some(further));
            }
        });
        if what == 0 { gone(&object) } else { put(object) }
    })
}

proptest! {
    #[test]
    fn a_change_reaches_all_whom_it_concerns(changes in prop::collection::vec(change(), 1..30)) {
        let base = || World::of([ingress_class("meshgate", true), service("ns/web", &["80"])]);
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
