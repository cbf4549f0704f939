//! Changes that show only with a query, in a local reply, or on a request that is exempt or has no route.

use super::objects::{INGRESSES, replaced, yaml};
use super::{changes, first_change, policy, report, two_routes};

/// A self-signed CA certificate. `diff` does not check its dates.
const AUTHORITY: &str = "-----BEGIN CERTIFICATE-----
MIIBcDCCARWgAwIBAgIUEWGAnum7IojANRvH56fYo9Ci+iEwCgYIKoZIzj0EAwIw
DTELMAkGA1UEAwwCY2EwHhcNMjcwMTAyMDAxNTMyWhcNMjcwMjAxMDAxNTMyWjAN
MQswCQYDVQQDDAJjYTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABA/4QJsuEQau
N+MFYmsWJz8f+WJ09EVGMSYv0Va1kKYf98yIt9Gcg2AWMDKbz2Bn7CuTyHkVQk7e
2B/dma3y2JajUzBRMB0GA1UdDgQWBBS8GZ92Txu41vDt0jYYg1fvXSK2ZjAfBgNV
HSMEGDAWgBS8GZ92Txu41vDt0jYYg1fvXSK2ZjAPBgNVHRMBAf8EBTADAQH/MAoG
CCqGSM49BAMCA0kAMEYCIQCUYKS8V+aUQUhRpNH3OwCMcAFVSrbbz48WNK8oPqhW
9wIhAOhQ3GyrbVpzG4jLGphAttMVIZlZDyBJKzWA+vN+EF21
-----END CERTIFICATE-----
";

fn routes(spec: &str) -> String {
    two_routes(["p", "p"], &policy("p", spec))
}

#[track_caller]
fn first_change_by(before: &str, from: &str, to: &str) -> [String; 2] {
    first_change(before, &replaced(before, from, to))
}

#[test]
fn a_query_that_starts_to_be_forwarded_is_noticed() {
    let exact = routes("redirect: {to: 'https://partner.example/in', keepQuery: false}")
        .replace("rules: [{", "rules: [{matches: [{path: {type: Exact, value: /old}}], ");
    assert_eq!(first_change_by(&exact, ", keepQuery: false", ""), ["target", "location"]);
    let anchored = routes("rewrite: {regex: '^/item/([0-9]+)$', to: /show/$1, keepQuery: false}");
    assert_eq!(first_change_by(&anchored, ", keepQuery: false", ""), ["target", "path"]);

    let ingress =
        replaced(INGRESSES, "force-ssl-redirect: \"true\"", "permanent-redirect: 'https://partner.example/in'")
            .replace("path: /, pathType: Prefix", "path: /old, pathType: Exact");
    let (_, report) = report(&ingress, &replaced(&ingress, "example/in", "example/in$is_args$args"));
    assert_eq!(changes(&report), [["target", "balanced.example", "location"]], "{report:#}");
}

#[test]
fn the_settings_of_a_direct_response_are_compared() {
    let before = routes(
        "directResponse: {body: closed}, responseBody: {replace: [{text: closed, with: shut}]}, refuseTrace: true, \
         addresses: {deny: [10.0.0.0/8]}, errorPages: [{codes: [403], bodies: [{body: sorry}]}]",
    );
    assert_eq!(first_change_by(&before, "shut", "away"), ["setting", "response body"]);
    assert_eq!(first_change_by(&before, "sorry", "pardon"), ["setting", "error pages"]);
    assert_eq!(first_change_by(&before, "refuseTrace: true, ", ""), ["lost_restriction", "TRACE"]);
}

#[test]
fn a_request_without_a_route_meets_the_policies_of_its_gateway() {
    let guard = "targetRefs: [{kind: Gateway, name: web}], addresses: {allow: [10.0.0.0/8]}, \
        exemptions: [{hosts: [a.example, b.example]}]";
    let before = routes("maxBodySize: 1Mi") + &policy("guard", guard);
    assert_eq!(first_change_by(&before, "/8", "/7"), ["changed_restriction", "allowed addresses"]);
}

#[test]
fn the_identity_headers_of_an_exempt_request_are_compared() {
    let before = routes(
        "basicAuth: {secretRef: {name: users}, userHeader: x-user}, exemptions: [{hosts: [a.example, b.example]}]",
    );
    assert_eq!(first_change_by(&before, ", userHeader: x-user", ""), ["setting", "removed from exempt requests"]);
}

#[test]
fn two_budgets_that_become_one_are_a_changed_restriction() {
    let limits = ["one", "two"].map(|name| policy(name, "rateLimits: [{requests: 5}]")).concat();
    let [separate, shared] = [["one", "two"], ["one", "one"]].map(|names| two_routes(names, &limits));
    assert_eq!(first_change(&separate, &shared), ["changed_restriction", "rate limit"]);
}

#[test]
fn a_backend_whose_trust_bundle_is_removed_fails() {
    let tls = "{apiVersion: gateway.networking.k8s.io/v1, kind: BackendTLSPolicy, metadata: {name: web}, spec: {\
        targetRefs: [{group: '', kind: Service, name: web}], validation: {hostname: web.example, \
        caCertificateRefs: [{group: certificates.k8s.io, kind: ClusterTrustBundle, name: pods}]}}}";
    let bundle = serde_json::json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle", "metadata": {"name": "pods"},
        "spec": {"trustBundle": AUTHORITY},
    });
    let after = routes("maxBodySize: 1Mi") + &yaml(tls);
    assert_eq!(first_change(&(after.clone() + &yaml(&bundle.to_string())), &after), ["status", "response"]);
}

#[test]
fn stand_ins_have_the_keys_and_ports_that_a_policy_names() {
    let login = "oidc: {issuer: 'https://id.corp.example', clientIDRef: {name: login, key: first}, \
        clientSecretRef: {name: login}, backendRef: {name: id, port: 8443}, caCertificateRefs: [{name: ca}]}";
    for (spec, subject) in [
        (login, "login"),
        ("basicAuth: {secretRef: {name: users, key: first}}", "password"),
        ("externalAuth: {backendRef: {name: auth, port: 4180}, path: /first}", "external authorization"),
    ] {
        assert_eq!(first_change_by(&routes(spec), "first", "second"), ["changed_restriction", subject]);
    }
}
