//! Translation of RoutePolicy, including policies that close their targets, and the Secrets that policies use.

use std::collections::BTreeSet;
use std::time::Duration;

use meshgate_api::{Translated, load_directory, translate};
use meshgate_core::intent::{DeclaredKeys, Finding, PortRef, RoutePolicy, Severity, Spec};
use meshgate_core::snapshot::{
    Balancing, Coding, CredentialSource, Filter, HealthCheck, RateLimit, RateLimitKey, RetrySettings, SecretValue,
};
use meshgate_core::template::Variable;
use serde_json::{Value, json};

fn cases() -> Value {
    serde_saphyr::from_str(include_str!("../../../testdata/route_policies.yaml")).unwrap()
}

fn translated(spec: &Value) -> Translated {
    let meta = json!({"name": "p", "namespace": "shop"});
    translate(json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "RoutePolicy", "metadata": meta, "spec": spec}), "")
}

fn policy(translated: &Translated) -> RoutePolicy {
    match translated.object.as_ref().map(|object| &object.spec) {
        Some(Spec::RoutePolicy(policy)) => RoutePolicy::clone(policy),
        _ => panic!("{translated:?}"),
    }
}

fn valid(spec: &Value) -> RoutePolicy {
    let translated = translated(spec);
    assert!(translated.findings.is_empty(), "{:?}", translated.findings);
    policy(&translated)
}

fn targets(policy: &RoutePolicy) -> Vec<String> {
    let section = |section: &Option<String>| section.as_ref().map(|name| format!("#{name}")).unwrap_or_default();
    policy.targets.iter().map(|it| format!("{}/{}/{}{}", it.group, it.kind, it.name, section(&it.section))).collect()
}

/// Reads a policy from a file. `body` follows the metadata.
fn from_file(body: &str) -> (Option<RoutePolicy>, Vec<Finding>) {
    let folder = tempfile::tempdir().unwrap();
    let head = "apiVersion: meshgate.dev/v1alpha1\nkind: RoutePolicy\nmetadata: {name: p, namespace: shop}\n";
    std::fs::write(folder.path().join("policy.yaml"), format!("{head}{body}\n")).unwrap();
    let (objects, findings) = load_directory(folder.path()).unwrap();
    let policy = objects.into_iter().find_map(|object| match object.spec {
        Spec::RoutePolicy(policy) => Some(*policy),
        _ => None,
    });
    (policy, findings)
}

#[test]
fn limits_are_translated_in_the_order_in_which_they_run() {
    let policy = valid(&cases()["complete"]);
    assert_eq!(targets(&policy), ["gateway.networking.k8s.io/HTTPRoute/cart#health", "networking.k8s.io/Ingress/blog"]);
    let [
        Filter::Clients(ranges),
        Filter::RateLimit(by_address),
        Filter::BodySize(10_485_760),
        Filter::RateLimit(by_user),
        Filter::DirectResponse(response),
    ] = &policy.filters[..]
    else {
        panic!("{:?}", policy.filters)
    };
    assert!(ranges.admits("10.1.2.4".parse().unwrap()) && !ranges.admits("10.1.2.3".parse().unwrap()));
    let defaults = RateLimit {
        id: "shop/p/1".into(),
        requests: 5,
        period: Duration::from_secs(1),
        burst: 5,
        key: RateLimitKey::Address,
        per_route: false,
        per_peer: false,
        count_only: false,
    };
    let declared = RateLimit {
        id: "shop/p/users".into(),
        requests: 600,
        period: Duration::from_secs(60),
        burst: 20,
        key: RateLimitKey::Claim("sub".into()),
        per_route: true,
        per_peer: true,
        count_only: true,
    };
    assert_eq!((&**by_address, &**by_user), (&defaults, &declared));
    let headers: Vec<_> =
        response.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
    assert_eq!((response.status, headers), (503, vec![("retry-after", "60"), ("content-type", "text/html")]));
}

#[test]
fn every_variant_is_valid_and_a_new_restriction_needs_a_peer_that_knows_it() {
    for spec in cases()["variants"].as_array().unwrap() {
        valid(spec);
        let needs = translated(spec).object.unwrap().meta.extensions().needs;
        let is_new = spec.get("externalAuth").or_else(|| spec.get("maxConcurrentRequests")).is_some();
        assert_eq!(needs.contains(&meshgate_core::snapshot::feature::ACCESS_RULES), is_new, "{spec}");
    }
}

#[test]
fn a_wildcard_response_header_is_refused_with_the_protocol_of_ingress_nginx() {
    let spec = |protocol: &str| {
        let backend = json!({"name": "auth", "port": 80});
        json!({"externalAuth": {"protocol": protocol, "backendRef": backend, "responseHeaders": ["X-User", "X-Id-*"]}})
    };
    valid(&spec("ForwardAuth"));
    let refused = translated(&spec("IngressNginx"));
    assert!(policy(&refused).broken.is_some(), "{refused:?}");
    assert_eq!(refused.findings[0].field, "spec.externalAuth.responseHeaders[1]");
}

#[test]
fn providers_are_reached_through_their_backend_or_their_cluster_name() {
    let policy = valid(&cases()["complete"]);
    let jwt = policy.jwt.unwrap();
    let keys: Vec<_> = jwt.providers.iter().map(|provider| &provider.keys).collect();
    let [DeclaredKeys::Url(url), DeclaredKeys::Inline(_), DeclaredKeys::Discovery(discovered)] = keys[..] else {
        panic!("{keys:?}")
    };
    for (provider, port) in [(url, 8443), (discovered, 8080)] {
        let backend = provider.backend.clone().unwrap();
        let found = (backend.namespace.as_deref(), backend.name.as_str(), backend.port);
        assert_eq!(found, (Some("login"), "idp", Some(PortRef::Number(port))));
    }
    assert_eq!(url.authorities[0].kind, "Secret");
    assert!(jwt.filter.optional && !jwt.filter.forward_token);
    assert_eq!(jwt.filter.claims.require.iter().map(|rule| rule.values.len()).collect::<Vec<_>>(), [1, 0]);
    let oidc = policy.oidc.unwrap();
    assert_eq!(oidc.issuer.backend.unwrap().kind, "XBackend");
    assert_eq!((oidc.scopes.join(" "), oidc.cookie_domain), ("openid groups".into(), Some("shop.example".into())));
    assert_eq!(oidc.after_logout_path, "/goodbye?from=logout");
}

#[test]
fn authentication_has_defaults() {
    let policy = valid(&json!({
        "apiKeys": {"secretRefs": [{"name": "keys"}]},
        "jwt": {"providers": [{"issuer": "https://a.example"}]},
        "oidc": {"issuer": "https://a.example", "clientID": "shop", "clientSecretRef": {"name": "client"}},
    }));
    let header =
        |name: &str, prefix: &str| [CredentialSource::Header { name: name.parse().unwrap(), prefix: prefix.into() }];
    let (keys, jwt, oidc) = (policy.api_keys.unwrap(), policy.jwt.unwrap().filter, policy.oidc.unwrap());
    assert_eq!(keys.from, header("x-api-key", ""));
    assert_eq!(keys.client_header, "x-api-client");
    assert_eq!(jwt.from, header("authorization", "Bearer "));
    assert!(jwt.forward_token && !jwt.optional && !oidc.forward_access_token);
    assert_eq!(
        [oidc.callback_path, oidc.logout_path, oidc.after_logout_path],
        ["/oauth2/callback", "/oauth2/logout", "/"]
    );
    assert_eq!(oidc.scopes, ["openid", "email", "profile"]);
    assert_eq!((oidc.client_secret.unwrap().1.as_str(), oidc.session_lifetime.as_secs()), ("client-secret", 86_400));
}

#[test]
fn settings_are_translated() {
    let policy = valid(&cases()["complete"]);
    let pages: Vec<_> = policy.error_pages.iter().map(|(page, backend)| (&page.codes[..], backend.is_some())).collect();
    assert_eq!(pages, [(&[404..=404, 500..=599][..], false), (&[403..=403][..], true)]);
    let settings = policy.settings;
    assert_eq!(settings.compression.codings, Some(vec![Coding::Brotli, Coding::Gzip]));
    assert_eq!((settings.compression.min_size, settings.timeouts.idle), (Some(2048), Some(Duration::from_secs(60))));
    let headers: Vec<_> =
        settings.response_headers.iter().map(|(name, value)| (name.as_str(), value.is_some())).collect();
    assert_eq!(headers, [("x-frame-options", true), ("server", false)]);
    let health_check = HealthCheck {
        path: Some("/healthz".into()),
        host: Some("cart".into()),
        statuses: vec![200..=200, 300..=399],
        interval: Duration::from_secs(10),
        timeout: Duration::from_secs(3),
        unhealthy_after: 3,
        healthy_after: 2,
    };
    let backend = settings.backend;
    assert_eq!(backend.health_check, Some(Some(health_check)));
    assert_eq!(
        [backend.eject_after, backend.max_ejected_percent, backend.max_requests_per_endpoint],
        [4, 30, 64].map(Some)
    );
}

#[test]
fn settings_that_are_left_out_stay_open_for_other_policies() {
    assert_eq!(valid(&json!({})), RoutePolicy::default());
    let spec = json!({"retry": {"attempts": 0}, "compression": {}, "backend": {"healthCheck": {"enabled": false}}});
    let settings = valid(&spec).settings;
    assert_eq!(settings.retry, RetrySettings { attempts: Some(0), codes: None, backoff: None });
    assert_eq!((settings.compression.enabled, settings.compression.codings), (Some(true), None));
    assert_eq!((settings.backend.health_check, settings.backend.balancing), (Some(None), None));
}

#[test]
fn every_hash_key_becomes_one_variable() {
    for (key, variable) in [
        (json!({"type": "Header", "name": "X-User-ID"}), Variable::Header("x-user-id".into())),
        (json!({"type": "Cookie", "name": "cart-id"}), Variable::Cookie("cart-id".into())),
        (json!({"type": "Query", "name": "user.id"}), Variable::Argument("user.id".into())),
        (json!({"type": "Address"}), Variable::Client),
    ] {
        let policy = valid(&json!({"backend": {"loadBalancing": {"type": "ConsistentHash", "hashKey": key}}}));
        let Some(Balancing::Hash { key, subset: 1 }) = policy.settings.backend.balancing else {
            panic!("{variable:?}")
        };
        assert_eq!(key.variables().collect::<Vec<_>>(), [&variable]);
    }
}

#[test]
fn an_error_names_the_object_and_the_field_and_closes_a_restricting_policy() {
    let cases = cases();
    for case in ["invalid", "invalidForReader"].iter().flat_map(|list| cases[list].as_array().unwrap()) {
        let mut spec = json!({"targetRefs": [], "maxBodySize": 1});
        spec.as_object_mut().unwrap().extend(case[1].as_object().unwrap().clone());
        spec["targetRefs"].as_array_mut().unwrap().push(json!({"kind": "HTTPRoute", "name": "last"}));
        let translated = translated(&spec);
        let found: Vec<_> = translated.findings.iter().map(|it| it.field.replace('[', ".").replace(']', "")).collect();
        assert_eq!(found, [format!("spec.{}", case[0].as_str().unwrap()), String::new()], "{:?}", translated.findings);
        for finding in &translated.findings {
            assert_eq!(finding.object.as_ref().unwrap().to_string(), "RoutePolicy shop/p");
            assert_eq!(finding.severity, Severity::Error);
        }
        let policy = policy(&translated);
        assert!(policy.broken.as_ref().unwrap().contains(&translated.findings[0].field), "{case}");
        assert_eq!(targets(&policy).pop().unwrap(), "gateway.networking.k8s.io/HTTPRoute/last", "{case}");
    }
}

#[test]
fn an_invalid_policy_with_only_settings_is_rejected_and_closes_nothing() {
    let translated =
        translated(&json!({"targetRefs": [{"kind": "Gateway", "name": "web"}], "timeouts": {"request": 30}}));
    assert!(translated.object.is_none());
    let refusal = translated.refusal.unwrap();
    assert_eq!(refusal.message, "spec.timeouts.request: must be a string: put it in quotes");
    assert!(matches!(refusal.draft.unwrap().spec, Spec::RoutePolicy(draft) if draft.targets.len() == 1));
}

#[test]
fn a_field_of_a_newer_crd_closes_the_targets() {
    let translated = translated(&json!({"targetRefs": [{"kind": "Gateway", "name": "web"}], "firewall": {}}));
    assert!(policy(&translated).broken.unwrap().starts_with("spec.firewall: is not a field here"));
}

#[test]
fn a_mistake_in_a_file_closes_the_intended_target() {
    let (target, auth) = ("{kind: HTTPRoute, name: cart}", "basicAuth: {secretRef: {name: users}}");
    for (body, field) in [
        (format!("spec: {{targetRefs: [{target}], basicauth: {{secretRef: {{name: users}}}}}}"), "spec.basicauth"),
        (format!("spec: {{targetRefs: [{target}], basicAuth: null}}"), "spec.basicAuth"),
        (
            format!("spec: {{targetRefs: [{target}], addresses: {{allow: null, deny: ['::1']}}}}"),
            "spec.addresses.allow",
        ),
        (format!("spec: {{targetRefs: [{target}], compression: {{{auth}}}}}"), "spec.compression.basicAuth"),
        (format!("spec: {{targetRefs: [{target}], timeouts: [{{{auth}}}]}}"), "spec.timeouts"),
        (format!("spec: {{targetRefs: [{target}]}}\n{auth}"), "basicAuth"),
        (format!("spec: {{targetRef: {target}, {auth}}}"), "spec.targetRef"),
        (format!("spec: {{targetRefs: {target}, {auth}}}"), "spec.targetRefs"),
        (format!("spec: {{{auth}}}\ntargetRefs: [{target}]"), "targetRefs"),
        (format!("Spec: {{targetRefs: [{target}], {auth}}}"), "Spec"),
        (format!("spec: {{targetRefs: [{{kind: HttpRoute, name: cart}}], {auth}}}"), "spec.targetRefs[0].kind"),
        (format!("spec: {{targetRefs: [{{Kind: HTTPRoute, Name: cart}}], {auth}}}"), "spec.targetRefs[0].Kind"),
        (
            format!("spec: {{targetRefs: [{{group: '', kind: HTTPRoute, name: cart}}], {auth}}}"),
            "spec.targetRefs[0].group",
        ),
    ] {
        let (policy, findings) = from_file(&body);
        let policy = policy.unwrap_or_else(|| panic!("{body}: {findings:?}"));
        assert!(policy.broken.is_some(), "{body}");
        assert_eq!(targets(&policy), ["gateway.networking.k8s.io/HTTPRoute/cart"], "{body}");
        assert!(findings.iter().any(|finding| finding.field == field), "{body}: {findings:?}");
    }
}

#[test]
fn a_policy_whose_targets_are_lost_is_rejected_so_that_its_previous_version_stays() {
    for (spec, field) in [
        (
            json!({"targetRefs": [{"kind": "Gateway", "name": "web", "namespace": "edge"}], "maxBodySize": 1}),
            "spec.targetRefs[0].namespace",
        ),
        (json!({"targetRefs": [{"name": "cart"}], "maxBodySize": 1}), "spec.targetRefs[0].kind"),
        (Value::Null, "spec"),
    ] {
        let translated = translated(&spec);
        assert!(translated.object.is_none() && translated.refusal.is_some(), "{translated:?}");
        assert_eq!(translated.findings[0].field, field);
    }
    // An `ExtensionRef` filter may name this one.
    assert!(policy(&translated(&json!({"maxBodySize": 0}))).broken.is_some());
}

#[test]
fn a_policy_that_is_too_large_closes_its_targets() {
    let body = "a".repeat(meshgate_api::source::MAX_OBJECT);
    let (policy, _) =
        from_file(&format!("spec: {{targetRefs: [{{kind: Ingress, name: blog}}], directResponse: {{body: {body}}}}}"));
    let policy = policy.unwrap();
    assert_eq!(targets(&policy), ["networking.k8s.io/Ingress/blog"]);
    assert!(policy.broken.unwrap().contains("an object may be at most"));
}

#[test]
fn a_secret_in_a_policy_is_rejected_and_never_repeated() {
    const SECRET: &str = "c2VjcmV0LXZhbHVl";
    let public = json!({"kty": "OKP", "crv": "Ed25519", "x": "A".repeat(43)});
    let mut private = public.clone();
    private["d"] = SECRET.into();
    let provider = |jwks: Value| json!({"jwt": {"providers": [{"issuer": "a", "jwks": jwks}]}});
    let inline = |key: Value| provider(json!({"inline": json!({"keys": [public, key]}).to_string()}));
    for (spec, problem) in [
        (inline(json!({"kty": "oct", "k": SECRET})), "key 1 is symmetric"),
        (inline(private), "key 1 is a private key"),
        (provider(json!({"inline": SECRET})), "is not JSON"),
        (provider(json!(SECRET)), "must be a mapping"),
        (provider(json!({"url": format!("https://user:{SECRET}@a.example/keys")})), "without a user"),
        (json!({"oidc": {"issuer": "https://a.example", "clientID": "a", "clientSecret": SECRET}}), "clientSecretRef"),
    ] {
        let translated = translated(&spec);
        assert!(policy(&translated).broken.unwrap().contains(problem), "{translated:?}");
        assert!(!format!("{translated:?}").contains(SECRET), "{translated:?}");
    }
}

#[test]
fn keys_over_plain_http_get_a_warning() {
    let translated = translated(&json!({"jwt": {"providers": [{"issuer": "http://a.example"}]}}));
    assert!(policy(&translated).broken.is_none());
    assert!(matches!(&translated.findings[..], [it] if it.severity == Severity::Warning), "{translated:?}");
}

#[test]
fn a_body_is_limited_in_bytes() {
    let body = |letters: usize| json!({"directResponse": {"body": "é".repeat(letters)}});
    assert_eq!(valid(&body(32_768)).filters.len(), 1);
    assert_eq!(translated(&body(32_769)).findings[0].field, "spec.directResponse.body");
}

/// With the other tests of the complete example, this shows that the reader and the CRD have the same fields.
#[test]
fn the_complete_example_has_exactly_the_fields_of_the_crd() {
    fn of_value(at: &str, value: &Value, paths: &mut BTreeSet<String>) {
        value.as_array().into_iter().flatten().for_each(|item| of_value(at, item, paths));
        for (name, field) in value.as_object().into_iter().flatten() {
            paths.insert(format!("{at}.{name}"));
            of_value(&format!("{at}.{name}"), field, paths);
        }
    }
    fn of_schema(at: &str, schema: &Value, paths: &mut BTreeSet<String>) {
        for (name, field) in schema.get("items").unwrap_or(schema)["properties"].as_object().into_iter().flatten() {
            paths.insert(format!("{at}.{name}"));
            of_schema(&format!("{at}.{name}"), field, paths);
        }
    }
    let crd: Value = serde_saphyr::from_str(include_str!("../../../../manifests/base/crd-route-policy.yaml")).unwrap();
    let (mut example, mut schema) = (BTreeSet::new(), BTreeSet::new());
    of_value("spec", &cases()["complete"], &mut example);
    of_value("spec", &cases()["variants"], &mut example);
    of_schema("spec", &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"], &mut schema);
    example.retain(|path| !path.contains(".matchLabels.") && !path.contains(".extraParameters."));
    // The example's login uses an XBackend, which has no port.
    assert_eq!(example.symmetric_difference(&schema).collect::<Vec<_>>(), ["spec.oidc.backendRef.port"]);
}

#[test]
fn an_opaque_secret_keeps_its_usable_entries() {
    let mut secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys", "namespace": "shop"},
        "data": {"ann": "b25lCg==", "bob": "b2xk", "cy": "not base64!"},
        "stringData": {"bob": "two", "dee": 12_345},
    });
    let translated = translate(secret.clone(), "");
    let fields: Vec<_> = translated.findings.iter().map(|it| (it.field.as_str(), it.severity)).collect();
    assert_eq!(fields, [("data[\"cy\"]", Severity::Warning), ("stringData[\"dee\"]", Severity::Warning)]);
    let shown = format!("{translated:?}");
    assert!(!shown.contains("base64!") && !shown.contains("12345") && !shown.contains("two"), "{shown}");
    let entries = [("ann", "one"), ("bob", "two")].map(|(name, key)| (name.to_owned(), SecretValue::Plain(key.into())));
    assert_eq!(translated.object.unwrap().spec, Spec::OpaqueSecret(entries.into()));
    secret["type"] = "kubernetes.io/service-account-token".into();
    assert!(translate(secret, "").name.is_none());
}
