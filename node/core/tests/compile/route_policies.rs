//! RoutePolicies, the ExternalAuth filter and listener filters: attachment, references, and closing what cannot be
//! protected.

use std::collections::BTreeMap;

use meshgate_core::intent::*;
use meshgate_core::snapshot::{
    self, BackendTarget, Key, Kind, ListenerFilter, PolicyBinding, SecretValue, TlsHost, feature,
};

use crate::fixtures::*;
use crate::policy_fixtures::*;

const POLICY: ObjectKind = ObjectKind::RoutePolicy;
const ROUTE: ObjectKind = ObjectKind::HttpRoute;

/// The Gateway `shop/g` with two listeners, the route `shop/cart` with the rules `read` and `write`, and `more`.
fn shop(more: impl IntoIterator<Item = Object>) -> World {
    let named = |name: &str| HttpRule { name: Some(name.into()), ..rule(&format!("/{name}"), &["web:80"]) };
    let base = [
        with_parameters(gateway_class("meshgate"), "system/class"),
        parameters("system/class", None, None),
        ingress_class("meshgate", true),
        gateway("shop/g", vec![listener("l HTTP 80"), listener("m HTTP 81")]),
        service("shop/web", &["80"]),
        route("shop/cart", "shop/g", &[], vec![named("read"), named("write")]),
    ];
    World::of(base.into_iter().chain(more))
}

fn bound(bindings: &[PolicyBinding]) -> Vec<String> {
    bindings.iter().map(|binding| format!("{:?} {}", binding.scope, binding.policy.name)).collect()
}

fn settings_only(name: &str, targets: &[&str]) -> Object {
    route_policy(name, targets, |_| {})
}

fn with_password(name: &str, targets: &[&str], secret: &str) -> Object {
    route_policy(name, targets, |policy| policy.basic_auth = Some(basic_auth(secret)))
}

fn with_keys_from(url: ProviderUrl, targets: &[&str]) -> Object {
    route_policy("shop/p", targets, |policy| policy.jwt = Some(jwt(url)))
}

fn resolved(world: &World) -> String {
    world.condition(ROUTE, "shop/cart", "shop/g", "ResolvedRefs")
}

#[test]
fn listeners_bind_policies_from_the_least_to_the_most_specific() {
    let mut own = with_parameters(gateway("shop/g", vec![listener("l HTTP 80"), listener("m HTTP 81")]), "own");
    if let Spec::Gateway(gateway) = &mut own.spec {
        gateway.allowed_listeners = AllowedNamespaces::All;
    }
    let set = ListenerSet { parent: parent("shop/g"), listeners: vec![listener("l HTTP 82")] };
    let world = shop([
        own,
        object(ObjectKind::ListenerSet, "team/set", Spec::ListenerSet(set)),
        parameters("system/class", Some("class"), None),
        parameters("shop/own", Some("own"), None),
        settings_only("system/class", &[]),
        settings_only("shop/own", &[]),
        born(settings_only("shop/old", &["Gateway g"]), 1),
        born(settings_only("shop/new", &["Gateway g", "Gateway g/m"]), 2),
        settings_only("team/set", &["ListenerSet set"]),
        settings_only("team/one", &["ListenerSet set/l"]),
    ]);
    let all: Vec<String> =
        world.gateway("shop/g").listeners.iter().map(|one| bound(&one.policies.bindings).join(", ")).collect();
    let expected = [
        "Default class, Default own, Gateway new, Gateway old",
        "Default class, Default own, Gateway old, Listener new",
        "Default class, Default own, Gateway new, Gateway old, ListenerSet set, Listener one",
    ];
    assert_eq!(all, expected);
    assert_eq!(world.findings(), [""; 0]);
    assert_eq!(world.ancestors(POLICY, "system/class"), ["GatewayParameters system/class: Accepted, ResolvedRefs"]);
    assert!(world.http_route("shop/cart").needs.is_empty(), "older peers may ignore settings");
}

#[test]
fn routes_bind_policies_by_target_and_by_extension_ref() {
    let second =
        HttpRule { name: Some("write".into()), filters: vec![extension_ref("named")], ..rule("/w", &["web:80"]) };
    let world = shop([
        route("shop/cart", "shop/g", &[], vec![rule("/", &["web:80"]), second]),
        settings_only("shop/whole", &["HTTPRoute cart"]),
        settings_only("shop/rule", &["HTTPRoute cart/write"]),
        route_policy("shop/named", &[], |policy| policy.filters.push(address_list())),
        settings_only("other/foreign", &["HTTPRoute cart"]),
    ]);
    let route = world.http_route("shop/cart");
    assert_eq!(bound(&route.policies), ["Route whole", "Rule(1) rule", "Rule(1) named"]);
    assert_eq!(route.needs, [feature::ROUTE_POLICIES]);
    assert_eq!(world.ancestors(POLICY, "shop/named"), ["HTTPRoute shop/cart: Accepted, ResolvedRefs"]);
    assert_eq!(world.findings(), ["MG0382 RoutePolicy other/foreign spec.targetRefs[0].name"]);
}

#[test]
fn each_target_has_its_own_status() {
    let foreign = route("shop/foreign", "shop/theirs", &[], vec![rule("/", &["web:80"])]);
    let targets = ["HTTPRoute cart/read", "HTTPRoute cart/typo", "Gateway gone", "HTTPRoute foreign", "Service web"];
    let world = shop([foreign, settings_only("shop/p", &targets), settings_only("shop/unused", &[])]);
    let expected = [
        "HTTPRoute shop/cart/read: Accepted, ResolvedRefs",
        "HTTPRoute shop/cart/typo: TargetNotFound, ResolvedRefs",
        "Gateway shop/gone: TargetNotFound, ResolvedRefs",
        "HTTPRoute shop/foreign: TargetNotFound, ResolvedRefs",
        "Service shop/web: Invalid, ResolvedRefs",
    ];
    assert_eq!(world.ancestors(POLICY, "shop/p"), expected);
    assert!(world.findings().contains(&"MG0383 RoutePolicy shop/unused spec.targetRefs".to_owned()));
    let why = |name: &str| world.compiler.why_not_served(&ObjectRef::new(POLICY, "shop", name));
    assert!(why("p").is_none() && why("unused").is_some());
}

#[test]
fn a_missing_secret_closes_the_routes_of_a_gateway_until_it_exists() {
    let mut world = shop([with_password("shop/p", &["Gateway g"], "users")]);
    assert!(world.route_policy("shop/p").broken);
    assert_eq!(world.ancestors(POLICY, "shop/p"), ["Gateway shop/g: Invalid, InvalidSecretRef"]);
    assert_eq!(resolved(&world), "False PolicyNotEnforceable");
    let expected = ["MG0381 HTTPRoute shop/cart ", "MG0384 RoutePolicy shop/p spec.basicAuth.secretRef.name"];
    assert_eq!(world.findings(), expected);

    world.apply(vec![put(password_secret("shop/users", "ann"))]);
    let policy = world.route_policy("shop/p");
    assert!(!policy.broken && matches!(policy.filters[..], [snapshot::Filter::BasicAuth(_)]));
    assert_eq!((resolved(&world).as_str(), world.findings().len()), ("True ResolvedRefs", 0));
    assert_eq!(world.http_route("shop/cart").needs, [feature::ROUTE_POLICIES]);
}

#[test]
fn a_broken_listener_policy_leaves_the_other_listeners_routes_alone() {
    let world = shop([
        route("shop/other", "shop/g/m", &["other.com"], vec![rule("/", &["web:80"])]),
        route_policy("shop/p", &["Gateway g/l"], |policy| policy.broken = Some("spec.x: is not allowed".into())),
    ]);
    assert_eq!(world.findings(), ["MG0381 HTTPRoute shop/cart "]);
    assert!(world.http_route("shop/other").needs.is_empty());
}

#[test]
fn references_to_other_namespaces_need_a_grant() {
    let through_service = ProviderUrl { backend: Some(backend("vault/id:80")), ..provider("http://id.example") };
    let bundle_reference = ObjectReference { namespace: Some("vault".into()), ..reference("ConfigMap", "ca") };
    let with_bundle = ProviderUrl { authorities: vec![bundle_reference], ..provider("https://id.example") };
    let to = ["HTTPRoute cart"];
    let login = oidc(provider("https://id.example"), "vault/values");
    let cases = [
        (with_password("shop/p", &to, "vault/users"), "Secret"),
        (route_policy("shop/p", &to, |policy| policy.api_keys = Some(api_keys(&["vault/values"]))), "Secret"),
        (route_policy("shop/p", &to, |policy| policy.oidc = Some(login)), "Secret"),
        (with_keys_from(through_service, &to), "Service"),
        (with_keys_from(with_bundle, &to), "ConfigMap"),
    ];
    for (policy, kind) in cases {
        let values = opaque_secret("vault/values", &[("client-secret", "s3cret")]);
        let vault = [password_secret("vault/users", "ann"), values, service("vault/id", &["80"]), bundle("vault/ca")];
        let mut world = shop(vault.into_iter().chain([policy, kind_grant("vault/routes", "HTTPRoute shop", kind)]));
        let policy = world.route_policy("shop/p");
        assert!(policy.broken && policy.filters.is_empty(), "{kind}: {policy:?}");
        assert_eq!(world.ancestors(POLICY, "shop/p"), ["HTTPRoute shop/cart: Invalid, RefNotPermitted"]);

        world.apply(vec![put(kind_grant("vault/policies", "RoutePolicy shop", kind))]);
        assert!(!world.route_policy("shop/p").broken, "{kind}");
        assert_eq!(world.get(Kind::TrustBundle, "vault/configmap/ca").is_some(), kind == "ConfigMap");
    }
}

#[test]
fn api_keys_are_compiled_to_digests() {
    let secret = opaque_secret("shop/keys", &[("ann", "abc\n"), ("bob", "abc"), ("empty", ""), ("a:b", "other")]);
    let policy = route_policy("shop/p", &["HTTPRoute cart"], |policy| policy.api_keys = Some(api_keys(&["keys"])));
    let world = shop([secret, policy]);
    let [snapshot::Filter::ApiKeys(keys)] = &world.route_policy("shop/p").filters[..] else { panic!("no filter") };
    // The SHA-256 of "abc" (FIPS 180-2).
    let line = "ann:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad\n";
    assert_eq!(keys.digests, SecretValue::Plain(line.into()));
    assert_eq!(world.findings(), ["MG0385 RoutePolicy shop/p spec.apiKeys.secretRefs[0]"; 3]);
    assert!(world.findings.values().flatten().all(|finding| !finding.message.contains("abc")));
}

#[test]
fn too_many_api_keys_close_the_policy() {
    let entries: Vec<String> = (0..10_000).map(|n| format!("client-{n}")).collect();
    let entries: Vec<(&str, &str)> = entries.iter().map(|entry| (entry.as_str(), entry.as_str())).collect();
    let policy = route_policy("shop/p", &["HTTPRoute cart"], |policy| policy.api_keys = Some(api_keys(&["keys"])));
    let world = shop([opaque_secret("shop/keys", &entries), policy]);
    assert!(world.route_policy("shop/p").broken);
    assert!(world.findings().contains(&"MG0384 RoutePolicy shop/p spec.apiKeys.secretRefs".to_owned()));
}

#[test]
fn a_jwt_beside_a_login_handles_its_bearer_tokens() {
    let policy = route_policy("shop/p", &["HTTPRoute cart"], |policy| {
        policy.filters = vec![address_list(), direct_response()];
        policy.jwt = Some(jwt(provider("https://id.example/keys")));
        policy.oidc = Some(oidc(provider("https://id.example"), "client"));
    });
    let mut world = shop([policy, opaque_secret("shop/client", &[("client-secret", "s3cret")])]);
    let filters = &world.route_policy("shop/p").filters;
    let [snapshot::Filter::Clients(_), snapshot::Filter::Oidc(login), snapshot::Filter::DirectResponse(_)] =
        &filters[..]
    else {
        panic!("{filters:?}")
    };
    assert!(login.bearer.is_some() && login.provider.discovery && login.policy == "shop/p");
    assert_eq!(login.client_secret, Some(SecretValue::Plain(b"s3cret".to_vec())));

    world.apply(vec![put(opaque_secret("shop/client", &[("typo", "s3cret")]))]);
    assert!(world.route_policy("shop/p").broken);
    assert!(world.findings().contains(&"MG0384 RoutePolicy shop/p spec.oidc.clientSecretRef.key".to_owned()));
}

#[test]
fn a_provider_address_needs_the_permission_of_all_classes() {
    let levels: [Option<&[&str]>; 3] = [None, Some(&[]), Some(&["127.0.0.0/8", "::1/128", "fe80::/10"])];
    let hosts = [("192.0.2.1", 0), ("10.0.0.1", 1), ("LocalHost.", 2), ("[::1]:8443", 2), ("[fe80::1]", 2)];
    for (host, needed) in hosts {
        for (level, ranges) in levels.into_iter().enumerate() {
            let policy = |targets: &[&str]| with_keys_from(provider(&format!("https://{host}/keys")), targets);
            let mut world = shop([parameters("system/class", None, ranges), policy(&["HTTPRoute cart"])]);
            let compiled = world.route_policy("shop/p");
            assert_eq!(
                (compiled.broken, compiled.key_sources().is_empty()),
                (level < needed, level < needed),
                "{host}"
            );

            // The class of the Ingress allows only public addresses.
            world.apply(vec![
                put(ingress("shop/i", None, &["i.com / web:80"])),
                put(policy(&["HTTPRoute cart", "Ingress i"])),
            ]);
            let finding = "MG0386 RoutePolicy shop/p spec.jwt.providers[0].jwks.url".to_owned();
            assert_eq!(world.findings().contains(&finding), needed > 0, "{host}");
        }
    }
}

#[test]
fn keys_that_were_never_fetched_are_reported_but_stay_wanted() {
    let mut world = shop([with_keys_from(provider("https://id.example/keys"), &["HTTPRoute cart"])]);
    let key = world.route_policy("shop/p").key_sources()[0].key.clone();
    world.compiler.set_key_problems(BTreeMap::from([(key, "the connection was refused".to_owned())]));
    world.apply(Vec::new());
    assert_eq!(world.last.resources, []);
    assert_eq!(world.ancestors(POLICY, "shop/p"), ["HTTPRoute shop/cart: Accepted, KeysUnavailable"]);
    assert_eq!(resolved(&world), "False KeysUnavailable");

    world.compiler.set_key_problems(BTreeMap::new());
    world.apply(Vec::new());
    assert_eq!((resolved(&world).as_str(), world.findings().len()), ("True ResolvedRefs", 0));
}

#[test]
fn an_error_page_without_its_backend_closes_nothing() {
    let pages = vec![error_page(backend("gone:80")), error_page(backend("web:80"))];
    let world = shop([route_policy("shop/p", &["HTTPRoute cart"], |policy| policy.error_pages = pages)]);
    let policy = world.route_policy("shop/p");
    assert_eq!((policy.broken, policy.settings.error_pages.len()), (false, 1));
    assert_eq!(world.findings(), ["MG0106 RoutePolicy shop/p spec.errorPages[0].backendRef.name"]);
}

#[test]
fn a_missing_policy_closes_what_names_it() {
    let named = HttpRule { filters: vec![extension_ref("gone")], ..rule("/named", &["web:80"]) };
    let world = shop([route("shop/cart", "shop/g", &[], vec![rule("/", &["web:80"]), named])]);
    assert_eq!(world.http_route("shop/cart").rules.iter().map(|rule| rule.broken).collect::<Vec<_>>(), [false, true]);
    assert_eq!(resolved(&world), "False PolicyNotFound");
    assert_eq!(world.findings(), ["MG0380 HTTPRoute shop/cart spec.rules[1].filters[0].extensionRef.name"]);

    let world = shop([parameters("system/class", Some("gone"), None)]);
    assert_eq!(bound(&world.gateway("shop/g").listeners[0].policies.bindings), ["Default gone"]);
    assert_eq!(world.http_route("shop/cart").needs, [feature::ROUTE_POLICIES]);
    assert_eq!(world.findings(), ["MG0380 GatewayClass meshgate spec.parametersRef", "MG0381 HTTPRoute shop/cart "]);
}

#[test]
fn lost_parameters_are_not_reported_as_a_missing_default_policy() {
    let default_policy = Some(GatewayParameters::UNKNOWN_POLICY.to_owned());
    let lost = GatewayParameters { default_policy, is_placeholder: true, ..GatewayParameters::default() };
    let world = shop([object(ObjectKind::GatewayParameters, "system/class", Spec::GatewayParameters(lost))]);
    assert_eq!(bound(&world.gateway("shop/g").listeners[0].policies.bindings), ["Default (unknown)"]);
    assert_eq!(world.findings(), ["MG0211 GatewayClass meshgate spec.parametersRef", "MG0381 HTTPRoute shop/cart "]);
}

#[test]
fn a_rule_under_a_direct_response_needs_no_backend() {
    let empty = HttpRule { name: Some("ok".into()), ..rule("/", &[]) };
    let cases = [("HTTPRoute cart/ok", true), ("HTTPRoute cart", true), ("Gateway g", true), ("Gateway g/l", false)];
    for (target, is_covered) in cases {
        let policy = route_policy("shop/p", &[target], |policy| policy.filters.push(direct_response()));
        let world = shop([route("shop/cart", "shop/g", &[], vec![empty.clone()]), policy]);
        assert_eq!(world.findings().is_empty(), is_covered, "{target}: {:?}", world.findings());
    }
}

#[test]
fn authentication_closes_a_tcp_route_and_an_address_list_does_not() {
    let Spec::HttpRoute(spec) = route("shop/db", "shop/tcp", &[], vec![rule("/", &["web:80"])]).spec else { return };
    let base = [
        gateway("shop/tcp", vec![listener("t TCP 5432")]),
        object(ObjectKind::TcpRoute, "shop/db", Spec::TcpRoute(spec)),
        password_secret("shop/users", "ann"),
        route_policy("shop/p", &["TCPRoute db"], |policy| policy.filters.push(address_list())),
    ];
    let mut world = shop(base);
    assert_eq!(world.findings(), [""; 0]);
    world.apply(vec![put(with_password("shop/p", &["TCPRoute db"], "users"))]);
    assert_eq!(world.findings(), ["MG0381 TCPRoute shop/db "]);
    assert_eq!(world.ancestors(POLICY, "shop/p"), ["TCPRoute shop/db: Invalid, ResolvedRefs"]);
    world.apply(vec![put(route_policy("shop/p", &["TCPRoute db"], |policy| policy.filters.push(direct_response())))]);
    assert_eq!(world.findings(), ["MG0381 TCPRoute shop/db "]);
}

#[test]
fn a_policy_covers_the_host_of_an_ingress_that_has_no_paths() {
    let pathless = with_ingress(ingress("shop/i", None, &["i.com / web:80"]), |ingress| {
        ingress.options.pathless_hosts.push(("spec.rules[1]".into(), "b.com".into()));
    });
    let mut world = shop([pathless]);
    let matching = |world: &World| {
        let route = world.route(Kind::Ingress, "shop/i").expect("served");
        route.rules.iter().filter(|rule| !matches!(rule.matches[0].path, snapshot::PathMatch::Regex(_))).count()
    };
    let before = matching(&world);
    world.apply(vec![put(route_policy("shop/p", &["Ingress i"], |policy| policy.filters.push(address_list())))]);
    assert_eq!(matching(&world), before + 1);
}

#[test]
fn external_auth_with_a_bad_reference_closes_its_rule() {
    for (to, reason) in [("gone:80", "BackendNotFound"), ("web:81", "BackendNotFound"), ("a/b:80", "RefNotPermitted")] {
        let with =
            |to: &str| HttpRule { filters: vec![external_auth(backend(to))], ..rule(&format!("/{to}"), &["web:80"]) };
        let world = shop([route("shop/cart", "shop/g", &[], vec![with("web:80"), with(to)])]);
        let route = world.http_route("shop/cart");
        let [snapshot::Filter::ExternalAuth(auth)] = &route.rules[0].filters[..] else { panic!("no filter") };
        let service = Key::new(Kind::Service, "shop", "web");
        assert_eq!(auth.target, Some(BackendTarget::Service { service, port: 80 }));
        assert_eq!((route.rules[0].broken, route.rules[1].broken), (false, true));
        assert_eq!(route.needs, [feature::ROUTE_POLICIES]);
        assert_eq!(resolved(&world), format!("False {reason}"));
    }
}

#[test]
fn external_auth_on_a_backend_resolves_like_that_of_a_rule() {
    let mut filtered = rule("/", &["web:80"]);
    filtered.backends[0].filters.push(external_auth(backend("auth:80")));
    let mut world = shop([route("shop/cart", "shop/g", &[], vec![filtered])]);
    assert!(world.http_route("shop/cart").rules[0].broken);
    let field = "spec.rules[0].backendRefs[0].filters[0].externalAuth.backendRef.name";
    assert_eq!(world.findings(), [format!("MG0106 HTTPRoute shop/cart {field}")]);

    world.apply(vec![put(service("shop/auth", &["80"]))]);
    let route = world.http_route("shop/cart");
    assert_eq!((route.rules[0].broken, &route.needs[..]), (false, &[feature::ROUTE_POLICIES][..]));
}

#[test]
fn listener_filters_keep_their_order_and_a_bad_reference_closes_the_listener() {
    let filters = vec![extension_ref("p"), external_auth(backend("auth:80"))];
    let filtered = gateway("shop/g", vec![Listener { filters, ..listener("l HTTP 80") }, listener("m HTTP 81")]);
    let needed = [settings_only("shop/p", &[]), service("shop/auth", &["80"])];
    let mut world = shop(needed.iter().cloned().chain([filtered]));
    let policies = |world: &World, index: usize| world.gateway("shop/g").listeners[index].policies.clone();
    assert!(matches!(policies(&world, 0).filters[..], [ListenerFilter::Policy(_), ListenerFilter::ExternalAuth(_)]));
    assert_eq!(world.http_route("shop/cart").needs, [feature::ROUTE_POLICIES]);
    for (missing, reason) in needed.into_iter().zip(["PolicyNotFound", "BackendNotFound"]) {
        assert!(!policies(&world, 0).broken && world.findings().is_empty());
        world.apply(vec![gone(&missing)]);
        assert!(policies(&world, 0).broken && policies(&world, 1).is_empty());
        assert_eq!(world.condition(ObjectKind::Gateway, "shop/g", "l", "ResolvedRefs"), format!("False {reason}"));
        assert_eq!(resolved(&world), "False PolicyNotEnforceable");
        world.apply(vec![put(missing)]);
    }
}

#[test]
fn ingresses_get_their_own_policies_and_the_default_of_their_class() {
    let mut world = shop([
        with_parameters(ingress_class("meshgate", true), "system/ingress"),
        parameters("system/ingress", Some("default"), None),
        with_password("system/default", &[], "users"),
        ingress("shop/i", None, &["i.com / web:80"]),
        settings_only("shop/p", &["Ingress i"]),
    ]);
    assert_eq!(bound(&world.gateway("/meshgate").listeners[0].policies.bindings), ["Default default"]);
    let route = world.route(Kind::Ingress, "shop/i").expect("served");
    assert_eq!(
        (bound(&route.policies), &route.needs[..]),
        (vec!["Route p".to_owned()], &[feature::ROUTE_POLICIES][..])
    );
    let condition = |world: &World| world.condition(ObjectKind::Ingress, "shop/i", "", "ResolvedRefs");
    assert_eq!(condition(&world), "False PolicyNotEnforceable");
    world.apply(vec![put(password_secret("system/users", "ann"))]);
    assert_eq!(condition(&world), "True ResolvedRefs");
}

#[test]
fn a_restricted_canary_gets_no_requests() {
    let canary = with_ingress(ingress("shop/next", None, &["i.com / web:80"]), |ingress| {
        ingress.options.canary = Some(Canary { weight: 20, total: 100, ..Canary::default() });
    });
    let mut world = shop([ingress("shop/i", None, &["i.com / web:80"]), canary]);
    let backends = |world: &World| world.route(Kind::Ingress, "shop/i").expect("served").rules[0].backends.len();
    assert_eq!(backends(&world), 2);
    world.apply(vec![put(route_policy("shop/p", &["Ingress next"], |policy| policy.filters.push(address_list())))]);
    assert_eq!(backends(&world), 1);
    assert_eq!(world.ancestors(POLICY, "shop/p"), ["Ingress shop/next: Invalid, ResolvedRefs"]);
}

#[test]
fn passthrough_does_not_bypass_the_policy_of_another_ingress() {
    let passing = with_ingress(ingress("shop/i", None, &["i.com / web:80"]), |it| it.options.tls.passthrough = true);
    let mut world = shop([passing, ingress("shop/admin", None, &["i.com /admin web:80"])]);
    let passes = |world: &World| {
        world.attachments(Kind::Ingress, "shop/i").iter().any(|line| line.starts_with(TlsHost::PASSTHROUGH))
    };
    assert!(passes(&world));
    world.apply(vec![put(route_policy("shop/p", &["Ingress admin"], |policy| policy.filters.push(address_list())))]);
    assert!(!passes(&world));
}

#[test]
fn a_restriction_for_a_missing_section_closes_its_object() {
    let restriction = |target: &str| route_policy("shop/p", &[target], |policy| policy.filters.push(address_list()));
    let world = shop([restriction("HTTPRoute cart/typo")]);
    assert_eq!(world.ancestors(POLICY, "shop/p"), ["HTTPRoute shop/cart/typo: TargetNotFound, ResolvedRefs"]);
    assert_eq!(bound(&world.http_route("shop/cart").policies), ["Route p(unattached)"]);
    assert_eq!(world.http_route("shop/cart").needs, [feature::ROUTE_POLICIES]);
    assert_eq!(resolved(&world), "False PolicyNotFound");

    let world = shop([restriction("Gateway g/typo")]);
    for listener in &world.gateway("shop/g").listeners {
        assert_eq!(bound(&listener.policies.bindings), ["Gateway p(unattached)"]);
    }
    assert_eq!(bound(&shop([restriction("HTTPRoute cart/read")]).http_route("shop/cart").policies), ["Rule(0) p"]);
    assert!(shop([settings_only("shop/p", &["HTTPRoute cart/typo"])]).http_route("shop/cart").policies.is_empty());
}
